// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the image entries for the attribute `protocols`. [`dsi_engine::protocols`] defines them.

use crate::check::Sides;
use crate::check::protocols::{Peer, effects};
use crate::policy::{
    Ends, Permissions, Place, Policy, Zones,
    expand::{Merged, Placed},
};
use dsi_engine::ScId;
use dsi_engine::image::OutsideEntry;
use dsi_engine::protocols::{GRANTED, WITH_NODES, WITH_OUTSIDE};
use std::net::{IpAddr, Ipv6Addr};

/// The network of the entries that are about no address.
const NO_NETWORK: Option<(IpAddr, u8)> = Some((IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0));

/// The entries; none for a policy without the attribute.
pub(super) fn entries(policy: &Policy, sides: &Sides<'_>) -> Vec<OutsideEntry> {
    let mut placed = Merged::<Placed>::default();
    for effect in effects(policy, sides) {
        let mut add = |is_client, network, bit: u16| {
            let [source, target] = match is_client {
                true => [effect.zone, ScId::OUTSIDE],
                false => [ScId::OUTSIDE, effect.zone],
            };
            let ends = Ends::between(&Zones::one(source), &Zones::one(target));
            let ports = Some(effect.protocols);
            let (grant, deny) = if effect.allow { (bit, 0) } else { (0, bit) };
            let (place, permissions) = (Place { network, ports }, Permissions { grant, deny });
            placed.add_placed(&ends, &place, permissions, effect.rule.number());
        };
        match effect.peer {
            Peer::Nodes => add(effect.is_client, NO_NETWORK, WITH_NODES),
            Peer::Outside(network) => add(effect.is_client, network, WITH_OUTSIDE),
        }
        if effect.allow {
            add(true, NO_NETWORK, GRANTED);
        }
    }
    placed.split().1
}
