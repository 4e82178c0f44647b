//! The routes and rules that send traffic into the tunnel (docs/operate/network.md lists them).

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fs, io};

use dsi_engine::network::{MARK_DIRECT, MARK_PROBE};
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType,
};
use netlink_packet_route::rule::{
    RuleAction, RuleAttribute, RuleFlags, RuleMessage, RulePortRange,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Rtnl};
use rustix::io::Errno;

use super::message::Via;
use super::netlink::{Channel, ignore};
use super::settings::Settings;

/// The routing table for the peers' prefixes, and the one for probes inside the tunnel. `dsi.postrm` repeats the
/// priorities of the routing rules.
pub(super) const TABLE: u32 = 1051;
pub(super) const PROBE_TABLE: u32 = 1052;
const BYPASS: u32 = 1051;
const LOOKUP: u32 = 1052;
const END: u32 = 1053;

/// systemd-networkd removes foreign routes and rules of every other protocol.
const PROTOCOL: RouteProtocol = RouteProtocol::Kernel;

const TCP: u8 = 6;
const UDP: u8 = 17;
/// ICMP, IP in IP, TCP, UDP, IPv6 in IP, GRE, ESP, AH, SCTP, and raw sockets that write their own header.
const PROTOCOLS: [u8; 10] = [1, 4, TCP, UDP, 41, 47, 50, 51, 132, 255];

/// The target of a route in one of DSI's routing tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The route leads into the device of this index, with this source address.
    Device(u32, Option<IpAddr>),
    /// The lookup continues at the next routing rule: the prefix lies inside a tunnelled one, but is not tunnelled
    /// itself.
    Throw,
}

pub(super) type Routes = HashMap<IpNet, Route>;

fn family(ipv4: bool) -> AddressFamily {
    match ipv4 {
        true => AddressFamily::Inet,
        false => AddressFamily::Inet6,
    }
}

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
        Route::Device(index, source) => {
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
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(it) => destination = address(it)?,
            RouteAttribute::PrefSource(it) => source = address(it),
            RouteAttribute::Oif(index) => device = *index,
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
        _ => (prefix, Route::Device(device, source)),
    })
}

/// Makes a table hold exactly these routes. One route that fails does not block the others.
pub(super) fn set_routes(channel: &mut Channel, table: u32, wanted: &Routes) -> io::Result<()> {
    let present = routes(channel, table)?;
    let (mut result, mut added_ipv6) = (Ok(()), false);
    for (prefix, route) in wanted.iter().filter(|it| present.get(it.0) != Some(it.1)) {
        let request = Rtnl::NewRoute(route_message(table, *prefix, *route));
        result = result.and(channel.change(request, NLM_F_CREATE | NLM_F_REPLACE));
        added_ipv6 |= prefix.addr().is_ipv6();
    }
    for (prefix, route) in present.iter().filter(|it| !wanted.contains_key(it.0)) {
        let request = Rtnl::DelRoute(route_message(table, *prefix, *route));
        result = result.and(ignore(Errno::SRCH, channel.change(request, 0)));
    }
    if added_ipv6 {
        // IPv6 sockets keep a cached route of another table until the rules change.
        let rule = Rule::new(false, END, Action::None).message();
        channel.change(Rtnl::NewRule(rule.clone()), NLM_F_CREATE)?;
        channel.change(Rtnl::DelRule(rule), 0)?;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Lookup(u32),
    /// A routing rule that skips DSI's other routing rules.
    Bypass,
    None,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    ipv4: bool,
    priority: u32,
    action: Action,
    inverted: bool,
    selectors: Vec<RuleAttribute>,
}

impl Rule {
    fn new(ipv4: bool, priority: u32, action: Action) -> Self {
        Self {
            ipv4,
            priority,
            action,
            inverted: false,
            selectors: Vec::new(),
        }
    }

    fn with(&self, selectors: &[RuleAttribute]) -> Self {
        Self {
            selectors: selectors.to_vec(),
            ..self.clone()
        }
    }

    fn message(&self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = family(self.ipv4);
        message.header.flags.set(RuleFlags::Invert, self.inverted);
        if self
            .selectors
            .iter()
            .any(|it| matches!(it, RuleAttribute::Source(_)))
        {
            message.header.src_len = 32;
        }
        let (action, target) = match self.action {
            Action::Lookup(table) => (RuleAction::ToTable, Some(RuleAttribute::Table(table))),
            Action::Bypass => (RuleAction::Goto, Some(RuleAttribute::Goto(END))),
            Action::None => (RuleAction::Nop, None),
        };
        message.header.action = action;
        message.attributes = self.selectors.clone();
        message.attributes.extend(target);
        message
            .attributes
            .push(RuleAttribute::Priority(self.priority));
        message.attributes.push(RuleAttribute::Protocol(PROTOCOL));
        message
    }

    /// Whether a routing rule that the kernel has listed equals this one. The kernel adds attributes with default
    /// values.
    fn is(&self, dumped: &RuleMessage) -> bool {
        let own = self.message();
        let has_protocol = |rule: &RuleMessage| {
            (rule.attributes.iter()).any(|it| matches!(it, RuleAttribute::IpProtocol(_)))
        };
        let shape = |rule: &RuleMessage| {
            let header = &rule.header;
            let inverted = header.flags.contains(RuleFlags::Invert);
            (
                header.family,
                header.action,
                header.src_len,
                inverted,
                has_protocol(rule),
            )
        };
        shape(&own) == shape(dumped)
            && own
                .attributes
                .iter()
                .all(|it| dumped.attributes.contains(it))
    }
}

/// The routing rules of one address family, in an order in which they can be added without diverting management
/// traffic.
///
/// The rules that bypass the tunnel select by port, because the reverse path filter sees an arriving packet's ports but
/// no mark.
pub(super) fn rules(ipv4: bool, settings: Settings, management: &[u16], strict: bool) -> Vec<Rule> {
    let range = |port| RulePortRange {
        start: port,
        end: port,
    };
    let protocol = |number: u8| RuleAttribute::IpProtocol(number.into());
    let from = |number, port| {
        [
            protocol(number),
            RuleAttribute::SourcePortRange(range(port)),
        ]
    };
    let to = |number, port| {
        [
            protocol(number),
            RuleAttribute::DestinationPortRange(range(port)),
        ]
    };
    let bypass = Rule::new(ipv4, BYPASS, Action::Bypass);
    let probes = Rule::new(ipv4, BYPASS, Action::Lookup(PROBE_TABLE));
    let lookup = Rule::new(ipv4, LOOKUP, Action::Lookup(TABLE));
    let either_mark = RuleAttribute::FwMask(!(MARK_DIRECT ^ MARK_PROBE));
    let mut rules = vec![
        Rule::new(ipv4, END, Action::None),
        bypass.with(&[RuleAttribute::FwMark(MARK_DIRECT), either_mark]),
        bypass.with(&from(UDP, settings.tunnel_port)),
        bypass.with(&from(UDP, settings.probe_port)),
        probes.with(&from(UDP, settings.port(Via::Tunnel))),
    ];
    for port in management {
        rules.extend([bypass.with(&from(TCP, *port)), bypass.with(&to(TCP, *port))]);
    }
    if ipv4 && strict {
        // The reverse path filter also checks ARP requests, with a local route lookup that has a source address and no
        // protocol. These routing rules match every other kind of lookup.
        let local = lookup.with(&[RuleAttribute::Iifname("lo".to_owned())]);
        rules.push(Rule {
            inverted: true,
            ..local
        });
        rules.push(lookup.with(&[RuleAttribute::Source(any(true))]));
        rules.extend(PROTOCOLS.map(|number| lookup.with(&[protocol(number)])));
    } else {
        rules.push(lookup);
    }
    rules
}

/// Adds and deletes routing rules until DSI's rules in the kernel are exactly `wanted`.
pub(super) fn set_rules(channel: &mut Channel, wanted: &[Rule]) -> io::Result<()> {
    let has_priority =
        |rule: &RuleMessage, it| rule.attributes.contains(&RuleAttribute::Priority(it));
    let mut present = Vec::new();
    channel.dump(Rtnl::GetRule(RuleMessage::default()), |reply| {
        if let Rtnl::NewRule(rule) = reply
            && rule.attributes.contains(&RuleAttribute::Protocol(PROTOCOL))
            && (BYPASS..=END).any(|priority| has_priority(&rule, priority))
        {
            present.push(rule);
        }
    })?;
    let missing: Vec<_> = wanted
        .iter()
        .filter(|rule| !present.iter().any(|it| rule.is(it)))
        .collect();
    present.retain(|it| !wanted.iter().any(|rule| rule.is(it)));
    // Delete the routing rules that lead into the tunnel before the rules that bypass it.
    present.sort_by_key(|rule| !has_priority(rule, LOOKUP));
    for rule in present {
        ignore(Errno::NOENT, channel.change(Rtnl::DelRule(rule), 0))?;
    }
    let mut missing = missing.into_iter();
    missing.try_for_each(|rule| channel.change(Rtnl::NewRule(rule.message()), NLM_F_CREATE))
}

/// The `rp_filter` setting of a device, or of `all`.
pub(super) fn rp_filter(device: &str) -> Option<u8> {
    let text = fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{device}/rp_filter"));
    text.ok()?.trim().parse().ok()
}

/// Whether any device has a strict reverse path filter. The larger of a device's own `rp_filter` and that of `all`
/// applies.
pub(super) fn is_rp_filter_strict() -> bool {
    let all = rp_filter("all");
    let devices = fs::read_dir("/proc/sys/net/ipv4/conf")
        .into_iter()
        .flatten()
        .flatten();
    let mut settings = devices.map(|device| rp_filter(&device.file_name().to_string_lossy()));
    settings.any(|own| own.max(all) == Some(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_inside_a_tunnelled_network_are_excluded() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let tunnel = Route::Device(7, None);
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
