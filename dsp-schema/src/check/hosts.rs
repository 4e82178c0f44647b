// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors and warnings about rules with `names`.

use crate::diagnostics::{Collector, Problem};
use crate::policy::{Access, Body, Class, Policy, Rule, Zones, expand::stored_network};
use dsi_engine::host::{DNS_PORT, required_prefix};
use dsi_engine::image::{HostGrant, MAX_LEN};
use dsi_engine::outside::Address;
use dsi_engine::permission::REQUEST;
use dsi_engine::{NetworkPermission, ScId};
use std::collections::HashMap;
use std::net::IpAddr;

/// The sockets through which a machine resolves names for its programs.
const LOOKUP_SOCKETS: [&str; 2] = [
    "/run/systemd/resolve/io.systemd.Resolve",
    "/run/nscd/socket",
];

/// Reports the first rule that gives a zone, or the image, more grants by name than it has room for.
pub(crate) fn errors(policy: &Policy, faults: &mut Collector) {
    let (mut counts, mut all) = (HashMap::<ScId, u64>::new(), 0_u64);
    for (rule, access) in policy.host_rules() {
        let zones = access.from.zones.as_ref().map_or(0, Zones::count);
        let services = access.traffic.services().len() as u64;
        let each = [access.names.len(), access.to.remotes().count()].into_iter();
        let each = each.fold(services, |product, it| product.saturating_mul(it as u64));
        all = all.saturating_add(each.saturating_mul(zones));
        let is_full = |zone: &ScId| {
            let count = counts.entry(*zone).or_default();
            *count += each;
            *count > HostGrant::MAX_COUNT as u64
        };
        let message = if all > (MAX_LEN / HostGrant::LEN) as u64 {
            "the rules with names do not fit in the compiled policy".to_owned()
        } else if let Some(zone) = clients(access).find(is_full) {
            format!(
                "{} has more than {} combinations of a name, a network and a range of ports",
                policy.names().spell_context(zone.0),
                HostGrant::MAX_COUNT
            )
        } else {
            continue;
        };
        let help = "replace names with a wildcard, or ports with a range";
        let report = Problem::new("too-many-names", message, help).at(rule.span.clone());
        return faults.push(report);
    }
}

fn clients(access: &Access) -> impl Iterator<Item = ScId> {
    access.from.zones.iter().flat_map(Zones::iter)
}

/// Warns of names that open more than they seem to, or nothing.
pub(super) fn warnings(policy: &Policy, found: &mut Collector) {
    for (rule, access) in policy.host_rules() {
        public_suffixes(rule, access, found);
        closed_networks(rule, access, found);
    }
    if policy.host_rules().next().is_some() {
        unresolved(policy, found);
    }
}

/// This is only a warning because the list changes, and a stored policy must stay valid.
fn public_suffixes(rule: &Rule, access: &Access, found: &mut Collector) {
    for name in access.names.iter().filter_map(|it| it.strip_prefix("*.")) {
        let is_public = |name: &str| {
            let suffix = psl::suffix(name.as_bytes());
            suffix.is_some_and(|it| it.is_known() && it.as_bytes() == name.as_bytes())
        };
        if (is_public(name) || is_public(&format!("a.{name}"))) && !rule.accepts("public-suffix") {
            let message = format!(
                "anyone can get a name under {name}, so *.{name} lets data leave to anyone"
            );
            let help =
                format!("name your own part of it, such as example.{name} or *.example.{name}");
            found.push(Problem::new("public-suffix", message, help).at(rule.span.clone()));
        }
    }
}

fn closed_networks(rule: &Rule, access: &Access, found: &mut Collector) {
    let is_closed = |network: &&(IpAddr, u8)| {
        let (Address(high, low), bits) = stored_network(**network);
        let rest = u128::MAX.checked_shr(bits.into()).unwrap_or(0);
        let last = Address(high | (rest >> 64) as u64, low | rest as u64);
        network.1 != 0 && [Address(high, low), last].map(required_prefix) == [None; 2]
    };
    if let Some((address, bits)) = access.to.networks.iter().find(is_closed) {
        let message = format!(
            "no name opens {address}/{bits}: it is a loopback, link-local or multicast range"
        );
        let help = "allow it in a rule without names";
        found.push(Problem::new("idle-names", message, help).at(rule.span.clone()));
    }
}

/// Warns once of each zone that has names, and no rule to reach a resolver whose answers count.
fn unresolved(policy: &Policy, found: &mut Collector) {
    let mut served = Vec::from_iter(policy.default_allow.then_some((0, u32::MAX)));
    // The clients and the zone of each resolver whose answers do not count.
    let mut unlisted = Vec::new();
    for rule in &policy.rules {
        if matches!(rule.body, Body::Zone { .. }) {
            continue;
        }
        rule.body.pieces(|piece| {
            let (ends, grant, ports) = (&piece.ends, piece.permissions.grant, piece.ports());
            if grant != 0 && piece.path.is_some_and(|it| LOOKUP_SOCKETS.contains(&it)) {
                served.extend_from_slice(ends.source.runs());
            }
            let asks = REQUEST | NetworkPermission::Send.bit() | NetworkPermission::Connect.bit();
            let has_port = ports.is_none_or(|(first, last)| (first..=last).contains(&DNS_PORT));
            if piece.class != Class::Network || grant & asks == 0 || !has_port {
                return;
            }
            if counts(policy, &ends.target, piece.networks()) {
                served.extend_from_slice(ends.source.runs());
            } else if ports.is_some() {
                unlisted.extend(ends.target.first().map(|it| (ends.source.clone(), it)));
            }
        });
    }
    let (mut served, names) = (Zones::of(served), policy.names());
    for (rule, access) in policy.host_rules() {
        let zones = access.from.zones.as_ref().map(|it| it.minus(&served));
        let Some((zone, zones)) = zones.and_then(|it| Some((it.first()?, it))) else {
            continue;
        };
        served = Zones::of([served.runs(), zones.runs()].concat());
        let name = names.spell_context(zone.0);
        let help = match unlisted.iter().find(|(clients, _)| clients.contains(zone)) {
            Some((_, ScId::OUTSIDE)) => {
                "add its name server's address to resolvers on <DSP>".to_owned()
            }
            Some((_, resolver)) => format!(
                "add {} to resolvers on <DSP>, which must list every resolver that counts",
                names.spell_context(resolver.0)
            ),
            None => format!(
                "add <allow from=\"{name}\" to=\"default\" udp=\"53\" tcp=\"53\"/>, with the name server's address in to \
                 unless it runs on the node"
            ),
        };
        let message = format!("{name} has names, but may reach no resolver whose answers count");
        found.push(Problem::new("no-resolver", message, help).at(rule.span.clone()));
    }
}

/// Whether the answers of a server among these can count. `networks` limit those outside, unless there are none.
fn counts(policy: &Policy, servers: &Zones, networks: &[(IpAddr, u8)]) -> bool {
    let Some(listed) = &policy.resolvers else {
        return servers.is_outside() || servers.contains(ScId::DEFAULT);
    };
    let mut zones = listed.zones.iter();
    let overlaps = |listed: &(IpAddr, u8)| {
        networks.is_empty()
            || networks.iter().any(|network| {
                let [(a, m), (b, n)] = [*listed, *network].map(stored_network);
                a.first(m.min(n)) == b.first(m.min(n))
            })
    };
    (servers.is_outside() && listed.networks.iter().any(overlaps))
        || zones.any(|it| !it.intersection(servers).is_empty())
}
