//! The routes that send traffic into the tunnel (docs/operate/network.md lists them).

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use dsi_node::routes::{Channel, family, ignore};
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage as Rtnl;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteType,
};
use rustix::io::Errno;

use crate::network::mesh::rules::flush_ipv6_caches;

/// The routing table for the peers' prefixes, and the one for probes inside the tunnel.
pub(super) const TABLE: u32 = 1051;
pub(super) const PROBE_TABLE: u32 = 1052;

/// systemd-networkd removes foreign routes and rules of every other protocol.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Kernel;

/// The target of a route in one of DSI's routing tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The route leads into the device of this index, with this source address, and an MTU if that is below the device's.
    Device(u32, Option<IpAddr>, Option<u32>),
    /// The lookup continues at the next routing rule: the prefix lies inside a tunnelled one, but is not tunnelled
    /// itself.
    Throw,
}

pub(super) type Routes = HashMap<IpNet, Route>;

fn address(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some((*address).into()),
        RouteAddress::Inet6(address) => Some((*address).into()),
        _ => None,
    }
}

/// The unspecified address of a family.
pub(super) fn any(ipv4: bool) -> IpAddr {
    match ipv4 {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv6Addr::UNSPECIFIED.into(),
    }
}

fn table_message(table: u32, ipv4: bool) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family(ipv4);
    message.header.protocol = PROTOCOL;
    message.attributes.push(RouteAttribute::Table(table));
    message
}

fn route_message(table: u32, prefix: IpNet, route: Route) -> RouteMessage {
    let mut message = table_message(table, prefix.addr().is_ipv4());
    message.header.destination_prefix_length = prefix.prefix_len();
    let attributes = &mut message.attributes;
    attributes.push(RouteAttribute::Destination(prefix.addr().into()));
    message.header.kind = match route {
        Route::Device(index, source, mtu) => {
            attributes.extend(mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)])));
            attributes.push(RouteAttribute::Oif(index));
            attributes.extend(source.map(|source| RouteAttribute::PrefSource(source.into())));
            RouteType::Unicast
        }
        Route::Throw => RouteType::Throw,
    };
    message
}

/// The routes of one of DSI's tables.
pub(super) fn routes(channel: &mut Channel, table: u32) -> io::Result<Routes> {
    let mut routes = Routes::new();
    for ipv4 in [true, false] {
        let dumped = channel.dump(Rtnl::GetRoute(table_message(table, ipv4)), |reply| {
            // Without IPv6, the kernel answers with the other families.
            if let Rtnl::NewRoute(route) = reply
                && route.header.address_family == family(ipv4)
            {
                routes.extend(read_route(&route, ipv4));
            }
        });
        ignore(Errno::NOENT, dumped)?;
    }
    Ok(routes)
}

fn read_route(message: &RouteMessage, ipv4: bool) -> Option<(IpNet, Route)> {
    let (mut destination, mut device, mut source) = (any(ipv4), 0, None);
    let mut mtu = None;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(it) => destination = address(it)?,
            RouteAttribute::PrefSource(it) => source = address(it),
            RouteAttribute::Oif(index) => device = *index,
            RouteAttribute::Metrics(metrics) => {
                mtu = metrics.iter().find_map(|metric| match metric {
                    RouteMetric::Mtu(mtu) => Some(*mtu),
                    _ => None,
                });
            }
            _ => {}
        }
    }
    let prefix = IpNet::new(destination, message.header.destination_prefix_length).ok()?;
    // A learned path MTU is dumped as a cached route.
    let cached = message
        .header
        .flags
        .contains(netlink_packet_route::route::RouteFlags::Cloned);
    (!cached).then_some(match message.header.kind {
        RouteType::Throw => (prefix, Route::Throw),
        _ => (prefix, Route::Device(device, source, mtu)),
    })
}

/// Adds or replaces a route.
pub(super) fn add_route(
    channel: &mut Channel,
    table: u32,
    prefix: IpNet,
    route: Route,
) -> io::Result<()> {
    let request = Rtnl::NewRoute(route_message(table, prefix, route));
    channel.change(request, NLM_F_CREATE | NLM_F_REPLACE)
}

/// Deletes a route if it exists.
pub(super) fn delete_route(
    channel: &mut Channel,
    table: u32,
    prefix: IpNet,
    route: Route,
) -> io::Result<()> {
    let request = Rtnl::DelRoute(route_message(table, prefix, route));
    ignore(Errno::SRCH, channel.change(request, 0))
}

/// Makes a table hold exactly these routes. One route that fails does not block the others.
pub(super) fn set_routes(channel: &mut Channel, table: u32, wanted: &Routes) -> io::Result<()> {
    let present = routes(channel, table)?;
    let (mut result, mut added_ipv6) = (Ok(()), false);
    for (prefix, route) in wanted.iter().filter(|it| present.get(it.0) != Some(it.1)) {
        result = result.and(add_route(channel, table, *prefix, *route));
        added_ipv6 |= prefix.addr().is_ipv6();
    }
    for (prefix, route) in present.iter().filter(|it| !wanted.contains_key(it.0)) {
        result = result.and(delete_route(channel, table, *prefix, *route));
    }
    if added_ipv6 {
        flush_ipv6_caches(channel)?;
    }
    result
}

/// Adds a [`Route::Throw`] for each of these prefixes that lies inside a route's.
pub(super) fn exclude(routes: &mut Routes, others: impl Iterator<Item = IpNet>) {
    let lengths: HashSet<u8> = routes.keys().map(IpNet::prefix_len).collect();
    for other in others {
        let shorter = lengths
            .iter()
            .filter(|length| **length < other.prefix_len());
        let mut around = shorter.filter_map(|length| IpNet::new(other.addr(), *length).ok());
        if around.any(|network| routes.contains_key(&network.trunc())) {
            routes.entry(other).or_insert(Route::Throw);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_inside_a_tunnelled_network_are_excluded() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let tunnel = Route::Device(7, None, None);
        let mut routes = Routes::from([(net("10.1.0.0/16"), tunnel), (net("10.1.0.9/32"), tunnel)]);
        let others = [
            "10.1.2.0/24",
            "10.1.0.9/32",
            "10.2.0.1/32",
            "10.0.0.0/8",
            "a01::/64",
        ];
        exclude(&mut routes, others.into_iter().map(net));
        assert_eq!(routes.len(), 3);
        assert_eq!(routes[&net("10.1.2.0/24")], Route::Throw);
        assert_eq!(routes[&net("10.1.0.9/32")], tunnel);
    }
}
