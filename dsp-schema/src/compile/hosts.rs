// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the image's grants by host name, and its resolvers.

use crate::policy::{Policy, Zones, expand::stored_network};
use dsi_engine::ScId;
use dsi_engine::host::HostId;
use dsi_engine::image::{HostGrant, Resolver, Text};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashSet};

/// The grants in the image's order, each with its pattern, whose place in the image is not set yet.
pub(super) fn grants(policy: &Policy) -> Vec<(HostGrant, &str)> {
    let mut rules: BTreeMap<(ScId, &str), Vec<_>> = BTreeMap::new();
    for (rule, access) in policy.host_rules() {
        for zone in access.from.zones.iter().flat_map(Zones::iter) {
            for pattern in &access.names {
                let alike = rules.entry((zone, pattern)).or_default();
                alike.push((rule.number(), access));
            }
        }
    }
    let (mut grants, mut taken) = (Vec::new(), HashSet::new());
    for ((zone, pattern), rules) in rules {
        // The id depends on no other rule, unless two patterns of the zone collide.
        let [a, b, c, d, ..]: [u8; 32] = Sha256::digest(pattern).into();
        let mut id = HostId::new(u32::from_le_bytes([a, b, c, d]));
        while !id.is_pattern() || !taken.insert((zone, id)) {
            id = HostId::new(id.get().wrapping_add(1));
        }
        for (rule, access) in rules {
            for (ports, allow) in access.traffic.services() {
                grants.extend(access.to.remotes().map(|remote| {
                    let grant = HostGrant {
                        zone,
                        host: id,
                        pattern: Text::default(),
                        network: remote.map(stored_network),
                        ports: ports.unwrap_or((0, u16::MAX)),
                        allow,
                        rule,
                    };
                    (grant, pattern)
                }));
            }
        }
    }
    grants.sort_unstable_by_key(|(grant, _)| grant.order());
    grants
}

/// The resolvers in the image's order.
pub(super) fn resolvers(policy: &Policy) -> Vec<Resolver> {
    let mut all = Vec::new();
    if let Some(listed) = &policy.resolvers {
        let zones = listed.zones.iter().flat_map(Zones::iter);
        all.extend(zones.map(Resolver::of_zone));
        let networks = listed.networks.iter().copied().map(stored_network);
        all.extend(networks.map(Resolver::of_network));
    }
    all.sort_unstable();
    all.dedup();
    all
}
