//! Writes the table in the syntax of `nft`. Only numbers and addresses go into the text.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use dsi_engine::network::TUNNEL_PREFIX;
use ipnet::IpNet;

use crate::network::nft::{by_family, list};
use crate::network::perimeter::openings::{ANY_PORT, Openings, Ports, Traffic};
use crate::peers::NodeMap;

/// The family and name of the table.
pub(super) const TABLE: &str = "inet dsi";

/// What every host needs, whatever the policy says. A hop limit of 255 proves that the sender is on the link.
const BASICS: &str = "\
icmp type destination-unreachable icmp code frag-needed accept
icmpv6 type packet-too-big accept
icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept
icmpv6 type { mld-listener-query, mld-listener-report, mld2-listener-report } ip6 saddr { ::, fe80::/10 } accept
ip protocol igmp ip ttl 1 accept
ip protocol 112 ip ttl 255 accept comment \"VRRP\"
meta l4proto 112 ip6 hoplimit 255 accept comment \"VRRP\"
meta nfproto ipv4 udp sport 67 udp dport 68 accept
meta nfproto ipv6 udp dport 546 accept";

/// The data from which the nftables table is generated. `Display` writes the table's definition.
pub(super) struct Ruleset<'a> {
    /// The family and name of the table.
    pub(super) table: &'a str,
    /// Whether packets are dropped; otherwise they are only counted and logged.
    pub(super) enforcing: bool,
    /// This node's SnID.
    pub(super) snid: u32,
    pub(super) map: Option<&'a NodeMap>,
    /// This node's private networks.
    pub(super) private: &'a [IpNet],
    /// The management and fail-safe ports.
    pub(super) tcp_ports: &'a BTreeSet<u16>,
    pub(super) openings: &'a Openings,
    /// The traffic that is dropped although an opening covers it.
    pub(super) denied: &'a Openings,
}

impl Display for Ruleset<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let members = self
            .map
            .iter()
            .flat_map(|map| map.nodes.keys().flat_map(|snid| map.prefixes(*snid)));
        let routed = self.map.and_then(|map| map.networks.get(&self.snid));
        let behind = self.private.iter().chain(routed.into_iter().flatten());

        writeln!(f, "table {} {{", self.table)?;
        writeln!(f, "counter refused {{\n}}")?;
        sets(f, "members", members)?;
        sets(f, "private", self.private.iter().copied())?;
        sets(f, "behind", behind.copied())?;
        for version in [4, 6] {
            writeln!(f, "set pods{version} {{\ntype ipv{version}_addr;\n}}")?;
        }
        self.input(f)?;
        // The perimeter does not filter traffic that the node merely routes.
        writeln!(
            f,
            "chain forward {{\n\
             type filter hook forward priority filter; policy accept;\n\
             ct status dnat goto check\n\
             ip daddr @behind4 goto check\n\
             ip6 daddr @behind6 goto check\n\
             ip daddr @pods4 goto check\n\
             ip6 daddr @pods6 goto check\n\
             }}"
        )?;
        self.check(f)?;
        writeln!(f, "}}")
    }
}

impl Ruleset<'_> {
    fn input(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "chain input {{")?;
        writeln!(f, "type filter hook input priority filter; policy accept;")?;
        writeln!(f, "iif lo accept")?;
        for (protocol, ports) in [("tcp", self.tcp_ports), ("udp", &self.udp_ports())] {
            if !ports.is_empty() {
                writeln!(f, "{protocol} dport {} accept", list(ports))?;
            }
        }
        writeln!(f, "goto check\n}}")
    }

    /// The ports of the tunnel and of probes. A peer behind NAT sends to them from an address that is not in the map.
    fn udp_ports(&self) -> BTreeSet<u16> {
        let Some(settings) = self.map.and_then(|map| map.network.as_ref()) else {
            return BTreeSet::new();
        };
        let port = |number: u32| u16::try_from(number).ok().filter(|port| *port != 0);
        let tunnel = port(settings.tunnel_port);
        let second = tunnel.and_then(|port| port.checked_add(1));
        [tunnel, second, port(settings.probe_port)]
            .into_iter()
            .flatten()
            .collect()
    }

    fn check(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // The reverse path check keeps a neighbour from posing as a container.
        writeln!(
            f,
            "chain check {{\n\
             ct state established,related accept\n\
             ip saddr @members4 accept\n\
             ip6 saddr @members6 accept\n\
             ip saddr @pods4 accept\n\
             ip6 saddr @pods6 accept\n\
             iifname \"{TUNNEL_PREFIX}*\" meta iifkind \"wireguard\" accept\n\
             ip saddr @private4 fib saddr . iif oif exists accept\n\
             ip6 saddr @private6 fib saddr . iif oif exists accept\n\
             {BASICS}"
        )?;
        let denied = self
            .denied
            .iter()
            .map(|entry| (entry, "counter name refused drop"));
        let admitted = self.openings.iter().map(|entry| (entry, "accept"));
        for ((traffic, sources), verdict) in denied.chain(admitted) {
            for (family, sources) in ["ip", "ip6"]
                .into_iter()
                .zip(by_family(sources.iter().copied()))
            {
                if !sources.is_empty() {
                    let matched = matches(*traffic, family);
                    writeln!(f, "{family} saddr {} {matched} {verdict}", list(&sources))?;
                }
            }
        }
        let (prefix, verdict) = match self.enforcing {
            true => ("dropped", "drop"),
            false => ("would drop", "accept"),
        };
        writeln!(
            f,
            "limit rate 6/minute burst 20 packets log prefix \"dsi perimeter {prefix}: \" level info\n\
             counter name refused {verdict}\n\
             }}"
        )
    }
}

/// The commands that add each pod's address to the table's sets, or remove it if it no longer `exists`.
pub(super) fn pods(addresses: impl Iterator<Item = (IpAddr, bool)>) -> String {
    let mut commands = String::new();
    for (address, exists) in addresses {
        let version = if address.is_ipv4() { 4 } else { 6 };
        // Only an element that is there can be deleted.
        for verb in &["add", "delete"][..2 - usize::from(exists)] {
            commands += &format!("{verb} element {TABLE} pods{version} {{ {address} }}\n");
        }
    }
    commands
}

/// The expression that matches a kind of packet in a family, `ip` or `ip6`.
fn matches(traffic: Traffic, family: &str) -> String {
    let range = |(first, last): Ports| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    match traffic {
        Traffic::Tcp(ports) => format!("tcp dport {}", range(ports)),
        Traffic::SctpTo(ports) => format!("sctp dport {}", range(ports)),
        // The 13th byte is the type of the first chunk. An INIT, type 1, is alone in its packet.
        Traffic::SctpFrom(ports) => format!("sctp sport {} @th,96,8 != 1", range(ports)),
        Traffic::DatagramsTo(ANY_PORT) | Traffic::DatagramsFrom(ANY_PORT) => {
            "meta l4proto != tcp".to_owned()
        }
        Traffic::DatagramsTo((0, 0)) if family == "ip" => "icmp type echo-request".to_owned(),
        Traffic::DatagramsTo((0, 0)) => "icmpv6 type echo-request".to_owned(),
        Traffic::DatagramsTo(ports) => format!("udp dport {}", range(ports)),
        Traffic::DatagramsFrom(ports) => format!("udp sport {}", range(ports)),
        Traffic::Protocols(numbers) => format!("meta l4proto {}", range(numbers)),
        Traffic::Multicast(ports) => {
            format!(
                "meta pkttype {{ broadcast, multicast }} udp dport {}",
                range(ports)
            )
        }
    }
}

/// Defines the sets `NAME4` and `NAME6`.
fn sets(f: &mut Formatter<'_>, name: &str, networks: impl Iterator<Item = IpNet>) -> fmt::Result {
    for (version, networks) in [4, 6].into_iter().zip(by_family(networks)) {
        writeln!(
            f,
            "set {name}{version} {{\ntype ipv{version}_addr; flags interval;"
        )?;
        if !networks.is_empty() {
            writeln!(f, "elements = {}", list(&networks))?;
        }
        writeln!(f, "}}")?;
    }
    Ok(())
}
