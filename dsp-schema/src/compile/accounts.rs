// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the ports that accounts may not bind, because a rule gives them to another zone.

use crate::check::Sides;
use crate::policy::{Class, Policy};
use dsi_engine::image::ReservedPorts;
use dsi_engine::packet::{TCP, UDP};
use dsi_engine::permission::REQUEST;
use dsi_engine::{NetworkPermission, ScId};

/// The permissions that lead to a port of each protocol.
const SERVICES: [(u8, u16); 2] = [
    (TCP, NetworkPermission::Connect.bit()),
    (UDP, NetworkPermission::Send.bit() | REQUEST),
];

/// The records in the image's order. A rule counts whatever its conditions and nodes are.
pub(super) fn reserved_ports(policy: &Policy, sides: &Sides<'_>) -> Vec<ReservedPorts> {
    let classes = Vec::from_iter(policy.account_ranges().map(|it| it.class()));
    let mut all = Vec::new();
    for rule in policy.rules.iter().take_while(|_| !classes.is_empty()) {
        sides.effects(rule, |piece| {
            let ports = piece.ports().filter(|_| piece.class == Class::Network);
            let Some((first @ 1.., last)) = ports else {
                return;
            };
            let is_granted = |(_, bits): &(u8, u16)| piece.permissions.grant & bits != 0;
            for (protocol, _) in SERVICES.into_iter().filter(is_granted) {
                let has_other = |class: &&ScId| {
                    let mut servers = piece.ends.target.iter();
                    servers.any(|it| it != **class && it != ScId::OUTSIDE)
                };
                all.extend(classes.iter().filter(has_other).map(|class| ReservedPorts {
                    class: *class,
                    protocol: protocol.into(),
                    first,
                    last,
                    rule: rule.id,
                }));
            }
        });
    }
    all.sort_unstable();
    // Each record keeps the ports that no earlier one has.
    all.dedup_by(|it, before| {
        let overlaps =
            (it.class, it.protocol) == (before.class, before.protocol) && it.first <= before.last;
        if overlaps {
            it.first = before.last.saturating_add(1);
        }
        overlaps && it.last <= before.last
    });
    all
}
