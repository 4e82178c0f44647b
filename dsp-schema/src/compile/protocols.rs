// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the image entries for the attribute `protocols`. [`dsi_engine::protocols`] defines them.

use super::image::Broad;
use crate::check::Sides;
use crate::check::protocols::{Peer, effects};
use crate::policy::{
    Ends, Network, Permissions, Place, Policy, Zones,
    expand::{Merged, Placed},
};
use dsi_engine::ScId;
use dsi_engine::image::OutsideEntry;
use dsi_engine::protocols::{GRANTED, WITH_NODES, WITH_OUTSIDE};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// The network of the entries that are about no address.
const NO_NETWORK: &[Network] = &[(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0)];

/// The entries, and the permissions for the networks of broad rules; none for a policy without the attribute.
pub(super) fn entries<'p>(
    policy: &'p Policy,
    sides: &Sides<'_>,
) -> (Vec<OutsideEntry>, Vec<Broad<'p>>) {
    let mut placed = Merged::<Placed>::default();
    // A rule has one list of networks for each direction.
    let mut lists = BTreeMap::new();
    for effect in effects(policy, sides) {
        let rule = effect.rule.number();
        let mut add = |is_client, networks, bit: u16| {
            let ends = with_outside(&Zones::one(effect.zone), is_client);
            let ports = Some(effect.protocols);
            let permissions = Permissions::of(effect.allow, bit);
            placed.add_placed(&ends, &Place { networks, ports }, permissions, rule);
        };
        match effect.peer {
            Peer::Nodes => add(effect.is_client, NO_NETWORK, WITH_NODES),
            Peer::Outside(networks @ [_, ..]) if effect.rule.body.is_broad() => {
                let key = (rule, effect.allow, effect.is_client, effect.protocols);
                let (_, zones) = lists.entry(key).or_insert((networks, Vec::new()));
                zones.push(effect.zone);
            }
            Peer::Outside(networks) => add(effect.is_client, networks, WITH_OUTSIDE),
        }
        if effect.allow {
            add(true, NO_NETWORK, GRANTED);
        }
    }
    let broad = lists.into_iter().map(
        |((rule, allow, is_client, (first, last)), (networks, zones))| Broad {
            is_of_processes: false,
            ends: with_outside(&Zones::from_iter(zones), is_client),
            networks,
            ports: vec![(first.into(), last.into())],
            permissions: Permissions::of(allow, WITH_OUTSIDE),
            rule,
        },
    );
    (placed.split().1, broad.collect())
}

fn with_outside(zones: &Zones, is_client: bool) -> Ends {
    let outside = Zones::one(ScId::OUTSIDE);
    if is_client {
        Ends::between(zones, &outside)
    } else {
        Ends::between(&outside, zones)
    }
}
