// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the attribute `names` of `<allow>`, and `resolvers` of `<DSP>`.

use super::elements::Value;
use super::reader::Reader;
use crate::diagnostics::{Problem, shown};
use crate::policy::{Access, Peers, Zones, host_pattern};
use roxmltree::Node;
use std::net::IpAddr;

/// The most zones and networks in `resolvers`.
pub(crate) const MAX_RESOLVERS: usize = 1024;

impl Reader<'_> {
    /// The `names` of a rule; none if it lacks the attribute.
    pub(super) fn hosts(&mut self, node: Node<'_, '_>, access: &Access) -> Option<Vec<String>> {
        let Some(list) = self.attribute(node, "names") else {
            return Some(Vec::new());
        };
        let patterns = self.items("names", &list, Self::host);
        let problem = match access {
            Access { allow: false, .. } => Some((
                "a <deny> cannot have names, because a program can reach the address without looking the name up",
                "deny the addresses, or allow only the names that the zone needs",
            )),
            Access { from, to, .. } if from.has_outside() || to.zones.is_some() => Some((
                "names selects servers outside the cluster, for the zones in from",
                "write to=\"outside\", and move the other peers to a rule of their own",
            )),
            _ if node.has_attribute("protocols") => Some((
                "a rule with names cannot have protocols",
                "move protocols to a rule with addresses",
            )),
            _ if node.has_attribute("sctp") => Some((
                "a rule with names cannot have sctp, because an association also uses addresses that no lookup returned",
                "move sctp to a rule with addresses",
            )),
            _ => None,
        };
        if let Some((message, help)) = problem {
            let report = Problem::new("misplaced-names", message, help).at(list.span);
            self.faults.push(report);
            return None;
        }
        let mut patterns = patterns?;
        patterns.sort_unstable();
        patterns.dedup();
        Some(patterns)
    }

    /// Reads a host name or a wildcard.
    pub(crate) fn host(&mut self, value: &Value) -> Option<String> {
        let pattern = host_pattern(&value.text);
        if pattern.is_none() {
            let message = format!("invalid host name '{}'", shown(&value.text));
            let report = Problem::new("bad-name", message, fix(&value.text)).at(value.span.clone());
            self.faults.push(report);
        }
        pattern
    }

    pub(super) fn resolvers(&mut self, root: Node<'_, '_>) -> Option<Peers> {
        let list = self.attribute(root, "resolvers")?;
        let peers = self.peers("resolvers", &list)?;
        let count = peers.zones.as_ref().map_or(0, Zones::count) + peers.networks.len() as u64;
        let (message, help) = match count {
            _ if peers.outside || peers.networks.iter().any(|(_, bits)| *bits == 0) => (
                "resolvers cannot have all of outside, because any server could then open any address"
                    .to_owned(),
                "list the addresses of the name servers",
            ),
            count if count > MAX_RESOLVERS as u64 => (
                format!("resolvers has more than {MAX_RESOLVERS} zones and networks"),
                "list only the name servers",
            ),
            _ => return Some(peers),
        };
        self.fault(Problem::new("bad-resolvers", message, help), list.span);
        None
    }
}

/// What to write instead of an invalid name.
fn fix(text: &str) -> String {
    let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
    let server = text.split_once("://").map_or(text, |(_, rest)| rest);
    let server = server.split('/').next().unwrap_or(server);
    let host = server.split(':').next().unwrap_or(server);
    let wildcard = format!("*.{}", host.trim_start_matches(['*', '.']));
    match (host_pattern(host), host_pattern(&wildcard)) {
        _ if is_address(server) || is_address(host) => {
            "list addresses in to, in a rule without names".to_owned()
        }
        (Some(name), _) => format!("write only the name, {name}; ports belong in tcp or udp"),
        (_, Some(wildcard)) => format!("did you mean {wildcard}?"),
        _ if text == "*" => "to allow every server, remove names".to_owned(),
        _ if text.contains('*') => {
            "`*` can only be the whole first label, as in *.example.com".to_owned()
        }
        _ => "a name has at most 253 characters, in labels of 1 to 63 letters, digits, `-` or `_`"
            .to_owned(),
    }
}
