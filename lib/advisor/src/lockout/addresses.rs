// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds rules whose addresses cover a node. An address matches only `outside`, so such a rule neither allows nor denies
//! that node's traffic, although it seems to.

use std::net::IpAddr;

use dsi_api::v1;
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsp_schema::policy::Body;

use super::Warning;
use crate::policy::NamedPolicy;

/// The maximum number of rules covering a node's address that are reported individually; the rest are counted.
const SHOWN: usize = 10;

type Network = (IpAddr, u8);

fn networks(rule: &Body) -> Vec<Network> {
    match rule {
        Body::Access(rule) if rule.has_names() => Vec::new(),
        Body::Access(rule) => [&rule.from.networks[..], &rule.to.networks].concat(),
        Body::Permission(rule) => rule.networks.to_vec(),
        _ => Vec::new(),
    }
}

fn contains((first, bits): Network, address: IpAddr) -> bool {
    let prefix = if first.is_ipv4() {
        IPV4_PREFIX.saturating_add(bits)
    } else {
        bits
    };
    address.is_ipv4() == first.is_ipv4() && Address::of(address).first(prefix) == Address::of(first)
}

/// Names the first node with a routed network that overlaps `network`, for a warning.
fn overlapped(network: Network, routed: &[(Network, &str)]) -> Option<String> {
    let overlaps = |own: Network| contains(own, network.0) || contains(network, own.0);
    let ((first, bits), name) = routed.iter().find(|(own, _)| overlaps(*own))?;
    Some(format!("node {name} ({first}/{bits})"))
}

/// Names the first node with an address in a network, for a warning. `nodes` is sorted by address.
fn covered((first, bits): Network, nodes: &[(IpAddr, &str)]) -> Option<String> {
    if first.is_loopback() {
        return Some("the loopback address of every node".to_owned());
    }
    let (address, name) = nodes.get(nodes.partition_point(|(address, _)| *address < first))?;
    contains((first, bits), *address).then(|| format!("node {name} ({address})"))
}

/// A warning for each rule with an address that covers a node.
pub fn warnings(asked: &NamedPolicy, nodes: &[v1::Node]) -> Vec<Warning> {
    let (mut addresses, mut routed) = (Vec::new(), Vec::new());
    for node in nodes {
        let own = node.addresses.iter().filter_map(|text| text.parse().ok());
        addresses.extend(own.map(|address: IpAddr| (address, node.name.as_str())));
        routed.extend(node.networks.iter().filter_map(|text| {
            let (first, bits) = text.split_once('/')?;
            Some((
                (first.parse().ok()?, bits.parse().ok()?),
                node.name.as_str(),
            ))
        }));
    }
    addresses.sort_unstable();
    let mut found = asked.policy.model().rules.iter().filter_map(|rule| {
        networks(&rule.body).into_iter().find_map(|network| {
            let node = covered(network, &addresses).or_else(|| overlapped(network, &routed))?;
            Some((rule.id, network, node))
        })
    });
    let warning = |message| {
        Warning {
        code: "address-covers-node",
        message,
        help: "addresses match only `outside`; for traffic within the cluster, name the zone, such as `default`".to_owned(),
    }
    };
    let shown = found
        .by_ref()
        .take(SHOWN)
        .map(|(rule, (first, bits), node)| {
            warning(format!(
                "{first}/{bits} covers {node}, where it matches only smd and ssd, in {}",
                asked.policy.rule_in_words(rule, &asked.name)
            ))
        });
    let mut warnings: Vec<Warning> = shown.collect();
    match found.count() {
        0 => {}
        more => warnings.push(warning(format!(
            "{more} more rules have an address that covers a node"
        ))),
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_covers_the_nodes_of_its_family_within_it() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let nodes = [(ip("192.0.2.9"), "a"), (ip("2001:db8::2"), "b")];
        let covered = |first, bits| covered((ip(first), bits), &nodes);
        assert_eq!(covered("192.0.2.0", 24).unwrap(), "node a (192.0.2.9)");
        assert_eq!(covered("192.0.2.9", 32).unwrap(), "node a (192.0.2.9)");
        assert_eq!(covered("::", 0).unwrap(), "node b (2001:db8::2)");
        assert!(covered("127.0.0.1", 32).unwrap().contains("loopback"));
        for (first, bits) in [("192.0.2.0", 29), ("192.0.2.10", 32), ("2001:db8:1::", 48)] {
            assert_eq!(covered(first, bits), None, "{first}");
        }
    }
}
