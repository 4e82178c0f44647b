//! Reads links, addresses and routes from the kernel, and waits for them to change (rtnetlink(7)).

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use dsi_engine::network::is_link_local;
use ipnet::IpNet;
use netlink_packet_core::{
    DecodeError, DoneBuffer, ErrorBuffer, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NLMSG_DONE,
    NLMSG_ERROR, NetlinkBuffer, NetlinkMessage, NlasIterator, Parseable as _, parse_u32,
};
use netlink_packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope,
};
use netlink_packet_route::link::{
    LinkAttribute, LinkExtentMask, LinkFlags, LinkHeader, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::protocols::NETLINK_ROUTE;
use netlink_sys::{Socket, SocketAddr};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

// From linux/rtnetlink.h and linux/if_link.h.
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTNLGRP_LINK: u32 = 1;
const RTNLGRP_IPV4_IFADDR: u32 = 5;
const RTNLGRP_IPV4_ROUTE: u32 = 7;
const RTNLGRP_IPV6_IFADDR: u32 = 9;
const RTNLGRP_IPV6_ROUTE: u32 = 11;
const IFINFOMSG_LEN: usize = 16;
const IFLA_IFNAME: u16 = 3;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_INFO_KIND: u16 = 1;

/// Up to this many devices, the routes of each device are requested separately. The kernel walks all routing tables for
/// each request, so with more devices one request fetches all routes.
const FILTERED_DEVICES: usize = 16;

/// A number of rtnetlink notifications that exceeds what a socket's queue holds.
const MAX_QUEUED: usize = 10_000;

/// A network device.
#[derive(Clone, Debug, Default)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// The device's kind, as in `ip link add type KIND`; empty for hardware.
    pub(crate) kind: String,
    /// Whether the device is administratively up, with or without a carrier.
    pub(crate) is_up: bool,
    /// The bridge, bond or VRF that the device is a port of.
    pub(crate) controller: Option<u32>,
    /// Whether the device's peer or lower device is in another network namespace.
    pub(crate) leaves_namespace: bool,
}

/// An address of a device.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub(crate) interface: u32,
    /// The address, with the length of its prefix.
    pub(crate) address: IpNet,
    pub(crate) flags: AddressHeaderFlags,
    /// The address has `scope host`, so it is not meant for other machines.
    pub(crate) is_host_scope: bool,
}

impl Address {
    /// Whether duplicate address detection is still running.
    pub(crate) fn is_tentative(&self) -> bool {
        self.flags.contains(AddressHeaderFlags::Tentative)
    }

    /// Whether it is an IPv6 privacy address. In IPv4 the same flag marks a secondary address.
    pub(crate) fn is_temporary(&self) -> bool {
        self.address.addr().is_ipv6() && self.flags.contains(AddressHeaderFlags::Secondary)
    }
}

/// One next hop of a unicast route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    pub(crate) interface: u32,
    pub(crate) destination: IpNet,
    pub(crate) has_gateway: bool,
    pub(crate) is_main_table: bool,
}

/// All network devices.
pub(crate) fn links() -> io::Result<Vec<Link>> {
    let mut request = LinkMessage::default();
    request.attributes = vec![LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats])];
    dump(RouteNetlinkMessage::GetLink(request), |payload| {
        parse_link(payload).map(Some)
    })
}

/// All addresses, except loopback and link-local ones and those that failed duplicate address detection.
pub(crate) fn addresses() -> io::Result<Vec<Address>> {
    let mut addresses = addresses_with_link_local()?;
    addresses.retain(|it| is_global(it.address.addr()));
    Ok(addresses)
}

/// Like [`addresses`], and also the link-local ones.
pub(super) fn addresses_with_link_local() -> io::Result<Vec<Address>> {
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    dump(request, |payload| {
        Ok(to_address(&AddressMessage::parse(payload)?))
    })
}

/// The routes over these devices, in all tables.
pub(crate) fn routes(devices: &BTreeSet<u32>) -> io::Result<Vec<Route>> {
    let filters = match devices.len() {
        ..=FILTERED_DEVICES => devices.iter().copied().map(Some).collect(),
        _ => vec![None],
    };
    let mut routes = Vec::new();
    for filter in filters {
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            request.header.address_family = family;
            request.attributes.extend(filter.map(RouteAttribute::Oif));
            let request = RouteNetlinkMessage::GetRoute(request);
            match dump(request, |payload| Ok(parse_route(payload, devices))) {
                // The device was deleted meanwhile.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::NODEV) => {}
                found => routes.extend(found?),
            }
        }
    }
    Ok(routes)
}

/// A subscription to changes of network devices and addresses.
pub(crate) struct Changes(AsyncFd<Socket>);

impl Changes {
    pub(crate) fn subscribe() -> io::Result<Self> {
        let socket = open()?;
        socket.set_non_blocking(true)?;
        for group in [RTNLGRP_LINK, RTNLGRP_IPV4_IFADDR, RTNLGRP_IPV6_IFADDR] {
            socket.add_membership(group)?;
        }
        #[allow(
            deprecated,
            reason = "the socket owns its descriptor, and the replacement is unsafe"
        )]
        AsyncFd::new(socket).map(Self)
    }

    /// Subscribes to route changes too. A host without containers never needs them.
    pub(crate) fn include_routes(&self) -> io::Result<()> {
        let socket = self.0.get_ref();
        socket.add_membership(RTNLGRP_IPV4_ROUTE)?;
        socket.add_membership(RTNLGRP_IPV6_ROUTE)
    }

    /// Waits until a link, an address or a route over one of `devices` may have changed. Cancel-safe.
    pub(crate) async fn next(&self, devices: &BTreeSet<u32>) -> io::Result<()> {
        let matters = |message: NetlinkBuffer<&[u8]>| match message.message_type() {
            RTM_NEWROUTE | RTM_DELROUTE => !parse_route(message.payload(), devices).is_empty(),
            _ => true,
        };
        loop {
            let interest = Interest::READABLE | Interest::ERROR;
            match self.0.async_io(interest, receive).await {
                Ok(datagram) if messages(&datagram).any(matters) => return Ok(()),
                Ok(_) => {}
                Err(error) if Errno::from_io_error(&error) == Some(Errno::NOBUFS) => {
                    // After an overrun the kernel drops notifications silently until the socket's queue is empty, so
                    // drain the queue before the interfaces are read again.
                    (0..MAX_QUEUED).find(|_| receive(self.0.get_ref()).is_err());
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn open() -> io::Result<Socket> {
    let mut socket = Socket::new(NETLINK_ROUTE)?;
    socket.bind_auto()?;
    Ok(socket)
}

/// The next datagram; empty if it is not from the kernel.
fn receive(socket: &Socket) -> io::Result<Vec<u8>> {
    let (datagram, sender) = socket.recv_from_full()?;
    Ok(match sender.port_number() {
        0 => datagram,
        _ => Vec::new(),
    })
}

fn messages(mut rest: &[u8]) -> impl Iterator<Item = NetlinkBuffer<&[u8]>> {
    std::iter::from_fn(move || {
        let message = NetlinkBuffer::new_checked(rest).ok()?;
        let length = (message.length() as usize).next_multiple_of(4);
        rest = rest.get(length..).unwrap_or_default();
        Some(message)
    })
}

/// Requests a dump, and parses each entry. A dump that a change interrupts may lack entries, so it is repeated.
fn dump<T, I: IntoIterator<Item = T>>(
    request: RouteNetlinkMessage,
    parse: impl Fn(&[u8]) -> Result<I, DecodeError>,
) -> io::Result<Vec<T>> {
    let socket = open()?;
    // Without strict checking, the kernel ignores filters.
    socket.set_netlink_get_strict_chk(true)?;
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    for _ in 0..10 {
        socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
        let (mut entries, mut interrupted) = (Vec::new(), false);
        let code = 'dump: loop {
            for message in messages(&receive(&socket)?) {
                interrupted |= message.flags() & NLM_F_DUMP_INTR != 0;
                let payload = message.payload();
                match message.message_type() {
                    NLMSG_DONE => break 'dump DoneBuffer::new_checked(payload).map(|it| it.code()),
                    NLMSG_ERROR => {
                        let error = ErrorBuffer::new_checked(payload);
                        break 'dump error.map(|it| it.code().map_or(0, i32::from));
                    }
                    _ => entries.extend(parse(payload).map_err(io::Error::other)?),
                }
            }
        };
        match code.map_err(io::Error::other)? {
            0 if interrupted => {}
            0 => return Ok(entries),
            code => return Err(io::Error::from_raw_os_error(-code)),
        }
    }
    Err(io::ErrorKind::Interrupted.into())
}

/// Reads only the needed attributes, so that one that a newer kernel has extended cannot hide the device.
fn parse_link(payload: &[u8]) -> Result<Link, DecodeError> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace('\0', "");
    let header = LinkHeader::parse(payload)?;
    let mut link = Link {
        index: header.index,
        is_up: header.flags.contains(LinkFlags::Up),
        ..Link::default()
    };
    for attribute in NlasIterator::new(payload.get(IFINFOMSG_LEN..).unwrap_or_default()) {
        let attribute = attribute?;
        match attribute.kind() {
            IFLA_IFNAME => link.name = text(attribute.value()),
            IFLA_MASTER => link.controller = Some(parse_u32(attribute.value())?),
            IFLA_LINK_NETNSID => link.leaves_namespace = true,
            IFLA_LINKINFO => {
                let mut nested = NlasIterator::new(attribute.value()).flatten();
                let kind = nested.find(|info| info.kind() == IFLA_INFO_KIND);
                link.kind = kind.map(|kind| text(kind.value())).unwrap_or_default();
            }
            _ => {}
        }
    }
    Ok(link)
}

fn to_address(message: &AddressMessage) -> Option<Address> {
    let mut address = None;
    for attribute in &message.attributes {
        match attribute {
            // On a point-to-point link, `Address` is the other end.
            AddressAttribute::Local(local) => address = Some(*local),
            AddressAttribute::Address(any) => address = address.or(Some(*any)),
            _ => {}
        }
    }
    let header = &message.header;
    let is_duplicate = header.flags.contains(AddressHeaderFlags::Dadfailed);
    let is_usable = |address: &IpAddr| is_global(*address) || is_link_local(*address);
    let address = address.filter(|address| is_usable(address) && !is_duplicate)?;
    Some(Address {
        interface: header.index,
        address: IpNet::new(address, header.prefix_len).ok()?,
        flags: header.flags,
        is_host_scope: header.scope == AddressScope::Host,
    })
}

/// Whether an address is unicast and valid beyond one link.
pub(super) fn is_global(address: IpAddr) -> bool {
    !(is_link_local(address)
        || address.is_loopback()
        || address.is_multicast()
        || address.is_unspecified())
}

/// Whether a routing daemon has learned the route from another machine, and it is not a default route. There may be a
/// million of these, and none leads to a private network.
fn is_learned(header: &RouteHeader) -> bool {
    use RouteProtocol::{Babel, Bgp, Bird, Isis, Ospf, Rip, Zebra};
    header.destination_prefix_length > 0
        && matches!(
            header.protocol,
            Babel | Bgp | Bird | Isis | Ospf | Rip | Zebra
        )
}

/// A route's next hops over `devices`. Returns none for a route that cannot be parsed, which is one with an exotic
/// encapsulation.
fn parse_route(payload: &[u8], devices: &BTreeSet<u32>) -> Vec<Route> {
    if RouteHeader::parse(payload).is_ok_and(|header| is_learned(&header)) {
        return Vec::new();
    }
    let Ok(RouteMessage {
        header, attributes, ..
    }) = RouteMessage::parse(payload)
    else {
        return Vec::new();
    };
    let mut destination: IpAddr = match (header.kind, header.address_family) {
        (RouteType::Unicast, AddressFamily::Inet) => Ipv4Addr::UNSPECIFIED.into(),
        (RouteType::Unicast, AddressFamily::Inet6) => Ipv6Addr::UNSPECIFIED.into(),
        _ => return Vec::new(),
    };
    let has_gateway = |attributes: &[RouteAttribute]| {
        let mut all = attributes.iter();
        all.any(|it| matches!(it, RouteAttribute::Gateway(_) | RouteAttribute::Via(_)))
    };
    let mut hops = Vec::new();
    for attribute in &attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(to)) => destination = (*to).into(),
            RouteAttribute::Destination(RouteAddress::Inet6(to)) => destination = (*to).into(),
            RouteAttribute::Oif(interface) => hops.push((*interface, has_gateway(&attributes))),
            RouteAttribute::MultiPath(all) => {
                let all = all.iter();
                hops.extend(all.map(|hop| (hop.interface_index, has_gateway(&hop.attributes))));
            }
            _ => {}
        }
    }
    let route = |(interface, has_gateway)| {
        Some(Route {
            interface,
            destination: IpNet::new(destination, header.destination_prefix_length).ok()?,
            has_gateway,
            is_main_table: header.table == RouteHeader::RT_TABLE_MAIN,
        })
    };
    hops.retain(|(interface, _)| devices.contains(interface));
    hops.into_iter().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(attributes: Vec<AddressAttribute>, flags: AddressHeaderFlags) -> Option<String> {
        let mut message = AddressMessage::default();
        message.header.flags = flags;
        message.header.prefix_len = 24;
        message.attributes = attributes;
        to_address(&message).map(|found| found.address.to_string())
    }

    #[test]
    fn only_usable_addresses_are_read() {
        let one = |text: &str, flags| {
            read(
                vec![AddressAttribute::Address(text.parse().unwrap())],
                flags,
            )
        };
        let none = AddressHeaderFlags::empty();
        assert_eq!(one("10.77.0.1", none).unwrap(), "10.77.0.1/24");
        assert!(one("fd77::1", AddressHeaderFlags::Deprecated).is_some());
        assert_eq!(one("fd77::1", AddressHeaderFlags::Dadfailed), None);
        assert!(one("169.254.20.10", none).is_some());
        assert!(one("fe80::1", none).is_some());
        for text in ["127.0.0.1", "::1", "239.1.1.1"] {
            assert_eq!(one(text, none), None, "{text}");
        }
    }

    #[test]
    fn point_to_point_link_gives_the_local_end() {
        let ends = vec![
            AddressAttribute::Address([10, 77, 0, 2].into()),
            AddressAttribute::Local([10, 77, 0, 1].into()),
        ];
        let found = read(ends, AddressHeaderFlags::empty());
        assert_eq!(found.unwrap(), "10.77.0.1/24");
    }

    #[test]
    fn running_kernel_is_read() {
        let links = links().unwrap();
        assert!(links.iter().any(|link| link.name == "lo" && link.is_up));
        let known: BTreeSet<u32> = links.iter().map(|link| link.index).collect();
        let addresses = addresses().unwrap();
        assert!(addresses.iter().all(|it| known.contains(&it.interface)));
        assert!(
            routes(&BTreeSet::from([i32::MAX as u32]))
                .unwrap()
                .is_empty()
        );
    }
}
