//! Lists what a policy image's rules admit from outside.
//!
//! A packet filter does not know the zone of a socket. So the perimeter counts the grants of all zones, and leaves the rest to
//! the module. Without the module, every socket is in `default`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use dsi_engine::broad;
use dsi_engine::image::{NetworkEntry, OutsideEntry, SetId};
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsi_engine::permission::{ASSOCIATE, REQUEST};
use dsi_engine::protocols::WITH_OUTSIDE;
use dsi_engine::{Image, Moment, NetworkPermission, ScId, SnId};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// A range of ports. Port 0 stands for packets without ports.
pub(super) type Ports = (u16, u16);

pub(super) const ANY_PORT: Ports = (0, u16::MAX);

/// A kind of packet that a rule admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    /// TCP to these ports.
    Tcp(Ports),
    /// SCTP to these ports.
    SctpTo(Ports),
    /// SCTP from these ports that opens no association.
    SctpFrom(Ports),
    /// Datagrams to these ports.
    DatagramsTo(Ports),
    /// Datagrams from these ports.
    DatagramsFrom(Ports),
    /// Multicast and broadcast to these ports.
    Multicast(Ports),
    /// Packets of these IP protocols.
    Protocols(Ports),
}

/// The source networks from which the perimeter admits each kind of packet.
pub(super) type Openings = BTreeMap<Traffic, Vec<IpNet>>;

/// The traffic from outside that the policy admits to a node at a given moment.
pub(super) fn of(image: &Image<'_>, node: SnId, moment: Moment) -> Openings {
    collect(image, node, moment, |rule| rule.allow)
}

/// The traffic from outside that the policy admits to `default`, and the traffic that it denies to it.
pub(super) fn of_default(image: &Image<'_>, node: SnId, moment: Moment) -> [Openings; 2] {
    let granted = |rule: &Rule| if rule.is_of_default { rule.allow } else { 0 };
    let denied = |rule: &Rule| {
        let is_enforced = rule.is_of_default && !rule.is_staged;
        if is_enforced { rule.deny } else { 0 }
    };
    [
        collect(image, node, moment, granted),
        collect(image, node, moment, denied),
    ]
}

/// What a rule says between a zone and `outside`.
struct Rule {
    is_of_default: bool,
    is_staged: bool,
    allow: u16,
    deny: u16,
}

/// The traffic from outside that some permissions of each rule cover.
fn collect(
    image: &Image<'_>,
    node: SnId,
    moment: Moment,
    select: impl Fn(&Rule) -> u16,
) -> Openings {
    let policy = image.policy().on(node);
    let permissions = |on: SnId, rule: u32, ends: [ScId; 2], [allow, deny]: [u16; 2]| {
        let condition = policy.condition(rule).unwrap_or_default();
        if !(on.is_none() || on == node) || !policy.applies_here(rule) || !condition.holds(&moment)
        {
            return 0;
        }
        select(&Rule {
            is_of_default: ends.contains(&ScId::DEFAULT),
            is_staged: condition.staged,
            allow,
            deny,
        })
    };
    let all = [IpNet::V4(Ipv4Net::default()), IpNet::V6(Ipv6Net::default())];
    let mut openings = Openings::new();
    for e in image.entries::<NetworkEntry>() {
        let on = match (e.source, e.target) {
            (ScId::OUTSIDE, ScId::OUTSIDE) => continue,
            (ScId::OUTSIDE, _) => e.target_node,
            (_, ScId::OUTSIDE) => e.source_node,
            _ => continue,
        };
        let bits = permissions(on, e.rule, [e.source, e.target], [e.allow, e.deny]);
        for traffic in admitted(e.source, bits, ANY_PORT) {
            openings.entry(traffic).or_default().extend(all);
        }
    }
    for e in image.entries::<OutsideEntry>() {
        let bits = permissions(e.node, e.rule, [e.source, e.target], [e.allow, e.deny]);
        for traffic in admitted(e.source, bits, (e.first, e.last)) {
            openings
                .entry(traffic)
                .or_default()
                .extend(network(e.address, e.prefix));
        }
    }
    for permission in
        broad::permissions(policy).filter(|permission| permission.entry.lane.has_outside())
    {
        let entry = permission.entry;
        let numbers = |set| policy.spans(set).map(|span| span.numbers());
        let has_node = |set| {
            set == SetId::ANY
                || numbers(set).any(|(first, last)| (first..=last).contains(&node.get()))
        };
        if !has_node(entry.source_nodes) || !has_node(entry.target_nodes) {
            continue;
        }
        // Among the zones, only `default` makes a difference.
        let zone = if permission.names(ScId::DEFAULT) {
            ScId::DEFAULT
        } else {
            ScId::KERNEL
        };
        let source = if entry.lane.is_of_source() {
            zone
        } else {
            ScId::OUTSIDE
        };
        let bits = permissions(
            SnId::NONE,
            entry.rule,
            [source, zone],
            [entry.allow, entry.deny],
        );
        let ports = numbers(entry.ports).map(|(first, last)| (first as u16, last as u16));
        let ports = ports.chain((entry.ports == SetId::ANY).then_some(ANY_PORT));
        for traffic in ports.flat_map(|ports| admitted(source, bits, ports)) {
            let networks = openings.entry(traffic).or_default();
            match entry.far {
                SetId::ANY => networks.extend(all),
                set => networks.extend(
                    policy
                        .spans(set)
                        .filter_map(|span| network(span.first, span.prefix())),
                ),
            }
        }
    }
    openings
}

/// The kinds of packet that an allow rule to or from `outside` admits. `ports` are the ports of the rule's target.
fn admitted(source: ScId, grant: u16, ports: Ports) -> impl Iterator<Item = Traffic> {
    use NetworkPermission::{Connect, Multicast, Receive, Send};
    let (inbound, outbound) = match source {
        ScId::OUTSIDE => (grant, 0),
        _ => (0, grant),
    };
    let datagrams = inbound & (Send.bit() | REQUEST) != 0;
    let kinds = [
        (inbound & Connect.bit() != 0, Traffic::Tcp(ports)),
        (inbound & ASSOCIATE != 0, Traffic::SctpTo(ports)),
        // A server with several addresses sends from those to which connection tracking has seen no packet.
        (outbound & ASSOCIATE != 0, Traffic::SctpFrom(ports)),
        (datagrams, Traffic::DatagramsTo(ports)),
        (
            !datagrams && inbound & Multicast.bit() != 0,
            Traffic::Multicast(ports),
        ),
        (outbound & Receive.bit() != 0, Traffic::DatagramsFrom(ports)),
        // Such a rule covers both directions.
        (grant & WITH_OUTSIDE != 0, Traffic::Protocols(ports)),
    ];
    kinds
        .into_iter()
        .filter_map(|(is_granted, traffic)| is_granted.then_some(traffic))
}

/// Validation has checked the prefix length.
fn network(Address(high, low): Address, prefix: u8) -> Option<IpNet> {
    let bits = u128::from(high) << 64 | u128::from(low);
    match Ipv6Addr::from_bits(bits).to_canonical() {
        address @ IpAddr::V4(_) => IpNet::new(address, prefix.checked_sub(IPV4_PREFIX)?).ok(),
        address => IpNet::new(address, prefix).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_opens_only_the_nodes_that_it_names() {
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <allow from="outside" to="default" tcp="443" to_nodes="5-9"/></DSP>"#;
        let document = dsp_schema::Policy::parse("policy", source.as_bytes()).unwrap();
        let input = dsp_schema::CompileInput {
            cluster_uuid: [7; 16],
            version: 1,
        };
        let image = document.compile(&input).unwrap();
        let image = Image::validate(&image).unwrap();
        let is_open = |node| {
            let openings = of(&image, SnId::from_u16(node), Moment::FIRST);
            openings.contains_key(&Traffic::Tcp((443, 443)))
        };
        assert_eq!([5, 4].map(is_open), [true, false]);
    }

    #[test]
    fn a_broad_rule_opens_and_closes_what_its_expansion_does() {
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <contexts><context ScID="100-399" name="many"/></contexts>
            <allow from="192.0.2.0/24 192.0.2.7 2001:db8::/32" to="many default" tcp="80 443" udp="53" to_nodes="5"/>
            <allow from="outside" to="many" tcp="22"/>
            <allow from="many" to="198.51.100.0/24" sctp="3868" protocols="gre"/>
            <deny from="203.0.113.0/24" to="many default"/></DSP>"#;
        let broad = dsp_schema::Policy::parse("policy", source.as_bytes()).unwrap();
        let mut expanded = broad.clone();
        for rule in &mut expanded.rules {
            let dsp_schema::policy::Body::Access(access) = &mut rule.body else {
                panic!("{rule:?}");
            };
            assert!(std::mem::take(&mut access.is_broad));
        }
        let openings = |document: &dsp_schema::Policy, node| {
            let image = document.compile_for_boot([7; 16]).unwrap();
            let image = Image::validate_for_boot(&image).unwrap();
            let node = SnId::from_u16(node);
            let [granted, denied] = of_default(&image, node, Moment::FIRST);
            let mut all = [of(&image, node, Moment::FIRST), granted, denied];
            for networks in all.iter_mut().flat_map(Openings::values_mut) {
                networks.sort_unstable();
                networks.dedup();
            }
            all
        };
        for node in [4, 5] {
            assert_eq!(openings(&broad, node), openings(&expanded, node));
        }
        assert_ne!(openings(&broad, 4), openings(&broad, 5));
    }
}
