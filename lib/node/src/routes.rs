//! A blocking netlink socket for the routing and WireGuard families, and the look-up of a route.

use std::io;
use std::net::IpAddr;
use std::os::unix::net::UnixDatagram;

use ipnet::IpNet;
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer, NetlinkDeserializable, NetlinkHeader,
    NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Rtnl};
use netlink_sys::protocols::NETLINK_ROUTE;
use netlink_sys::{Socket, SocketAddr};
use rustix::io::Errno;
use zeroize::Zeroizing;

/// The name of the tunnel's device.
pub const DEVICE: &str = "dsi0";

/// The kernel fills the datagrams of a dump up to this size.
const DATAGRAM: usize = 32 << 10;

/// A netlink socket that sends one request at a time.
pub struct Channel {
    socket: Socket,
    sequence: u32,
    /// The receive buffer. It is wiped, because WireGuard's replies hold the private key.
    buffer: Zeroizing<Vec<u8>>,
}

impl Channel {
    /// Opens a socket of this netlink protocol.
    pub fn open(protocol: isize) -> io::Result<Self> {
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        // Only the kernel can send to a socket that is connected to it.
        socket.connect(&SocketAddr::new(0, 0))?;
        socket.set_cap_ack(true)?;
        // Makes the kernel filter a dump of routes by table.
        socket.set_netlink_get_strict_chk(true)?;
        Ok(Self {
            socket,
            sequence: 0,
            buffer: Zeroizing::new(Vec::with_capacity(DATAGRAM)),
        })
    }

    /// Sends a request and waits for its acknowledgement.
    pub fn change<T>(&mut self, message: T, flags: u16) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.request(message, flags | NLM_F_ACK, drop)
    }

    /// Requests a dump, and passes on each entry that can be parsed.
    pub fn dump<T>(&mut self, message: T, each: impl FnMut(T)) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.request(message, NLM_F_DUMP, each)
    }

    /// Sends a request, and passes on each reply until the kernel ends them.
    pub fn request<T>(&mut self, message: T, flags: u16, mut each: impl FnMut(T)) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.sequence = self.sequence.wrapping_add(1);
        let mut header = NetlinkHeader::default();
        (header.flags, header.sequence_number) = (flags | NLM_F_REQUEST, self.sequence);
        let mut request = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
        request.finalize();
        let mut bytes = Zeroizing::new(vec![0; request.buffer_len()]);
        request.serialize(&mut bytes);
        self.socket.send(&bytes, 0)?;
        loop {
            self.buffer.clear();
            self.socket.recv(&mut *self.buffer, 0)?;
            let mut rest = self.buffer.as_slice();
            while !rest.is_empty() {
                let frame = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                let reply = (frame.sequence_number() == self.sequence)
                    .then(|| NetlinkMessage::<T>::deserialize(rest).ok());
                match reply.flatten().map(|reply| reply.payload) {
                    Some(NetlinkPayload::InnerMessage(inner)) => each(inner),
                    Some(NetlinkPayload::Done(done)) => return result(done.code),
                    Some(NetlinkPayload::Error(error)) => return result(error.raw_code()),
                    _ => {}
                }
                let length = (frame.length() as usize).next_multiple_of(4);
                rest = rest.get(length..).unwrap_or_default();
            }
        }
    }
}

fn result(code: i32) -> io::Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(io::Error::from_raw_os_error(code.saturating_abs())),
    }
}

/// Treats the error `errno` as success.
pub fn ignore(errno: Errno, result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if Errno::from_io_error(&error) == Some(errno) => Ok(()),
        other => other,
    }
}

/// The address family of IPv4, or else of IPv6.
pub fn family(ipv4: bool) -> AddressFamily {
    match ipv4 {
        true => AddressFamily::Inet,
        false => AddressFamily::Inet6,
    }
}

/// Whether this machine would send to an address through `device`, or `None` if the address is not another machine's.
pub fn uses_device(channel: &mut Channel, to: IpAddr, device: u32) -> io::Result<Option<bool>> {
    let mut message = RouteMessage::default();
    message.header.address_family = family(to.is_ipv4());
    message.header.destination_prefix_length = IpNet::from(to).prefix_len();
    message
        .attributes
        .push(RouteAttribute::Destination(to.into()));
    let mut uses = None;
    channel.request(Rtnl::GetRoute(message), NLM_F_ACK, |reply| {
        if let Rtnl::NewRoute(route) = reply
            && route.header.kind == RouteType::Unicast
        {
            uses = Some(route.attributes.contains(&RouteAttribute::Oif(device)));
        }
    })?;
    Ok(uses)
}

/// Whether this machine sends to an address through DSI's tunnel. It needs no privilege.
///
/// # Errors
/// The kernel cannot be asked, or has no route.
pub fn is_tunnelled(to: IpAddr) -> io::Result<bool> {
    match rustix::net::netdevice::name_to_index(UnixDatagram::unbound()?, DEVICE) {
        Err(Errno::NODEV) => Ok(false),
        device => Ok(uses_device(&mut Channel::open(NETLINK_ROUTE)?, to, device?)? == Some(true)),
    }
}
