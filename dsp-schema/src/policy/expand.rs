// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Expands permissions into one entry for each combination of zones and nodes, and drops what later rules repeat.

use super::members::{Nodes, Zones};
use super::permission::{Ends, Permissions, Place};
use crate::bloom;
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::NetworkEntry;
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsi_engine::permission::Tuple;
use dsi_engine::{ScId, SnId};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Calls `each` with every combination of a process's zone, its node and a target zone.
#[inline]
pub(crate) fn accesses(
    source: &Zones,
    nodes: &Nodes,
    target: &Zones,
    mut each: impl FnMut((ScId, SnId, ScId)),
) {
    source.each(|source| nodes.each(|node| target.each(|target| each((source, node, target)))));
}

/// Calls `each` with every combination of a source zone, its node, a target zone and its node.
#[inline]
pub(crate) fn tuples(ends: &Ends, mut each: impl FnMut(Tuple)) {
    accesses(
        &ends.source,
        &ends.source_nodes,
        &ends.target,
        |(source, source_node, target)| {
            ends.target_nodes.each(|target_node| {
                each(Tuple {
                    source,
                    source_node,
                    target,
                    target_node,
                })
            });
        },
    );
}

/// The permissions for each combination of zones and nodes, each attributed to the first rule that states it. What
/// later rules repeat takes no space and no lookup time. A conditional rule does not make a later rule redundant.
pub(crate) struct Merged<K>(Vec<(K, Permissions, u32)>);

impl<K> Default for Merged<K> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Ord + Copy> Merged<K> {
    /// Adds a rule's permissions for a key. `rule` has the conditional bit if the rule has conditions. Add all entries
    /// of a rule before those of the next.
    pub(crate) fn add(&mut self, key: K, permissions: Permissions, rule: u32) {
        self.0.push((key, permissions, rule));
    }

    /// The added entries in their order, without repeated permissions. `words` should distinguish most keys.
    pub(crate) fn entries(self, words: impl Fn(&K) -> (u64, u64)) -> Vec<(K, Permissions, u32)> {
        const NOTHING: Permissions = Permissions { grant: 0, deny: 0 };
        let mut entries = self.0;
        let alike = bloom::alike(&entries, |(key, ..)| *key, words);
        for same in alike.chunk_by(|(key, _), (other, _)| key == other) {
            // An image has one entry for each key and rule, and two pieces of a rule may overlap.
            for pair in same.windows(2).rev() {
                let [earlier, later] = [pair[0].1 as usize, pair[1].1 as usize];
                if entries[earlier].2 == entries[later].2 {
                    let moved = std::mem::replace(&mut entries[later].1, NOTHING);
                    entries[earlier].1.grant |= moved.grant;
                    entries[earlier].1.deny |= moved.deny;
                }
            }
            // `always` holds the permissions that rules without conditions have stated. `conditionally` adds those of
            // the latest conditional rule.
            let mut always = NOTHING;
            let mut conditionally = (0, NOTHING);
            for (_, n) in same {
                let (_, permissions, rule) = &mut entries[*n as usize];
                let said = if *rule & CONDITIONAL == 0 {
                    &mut always
                } else {
                    if conditionally.0 != *rule {
                        conditionally = (*rule, always);
                    }
                    &mut conditionally.1
                };
                permissions.grant &= !said.grant;
                permissions.deny &= !said.deny;
                said.grant |= permissions.grant;
                said.deny |= permissions.deny;
            }
        }
        entries.retain(|(_, permissions, _)| *permissions != NOTHING);
        entries
    }
}

/// The key of an entry with ports. The kernel scans all entries of one tuple and network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placed {
    pub(crate) tuple: Tuple,
    /// The addresses outside and their prefix length; [`Placed::INSIDE`] between two zones.
    pub(crate) network: (Address, u8),
    pub(crate) ports: (u16, u16),
}

impl Placed {
    /// The marker for traffic between zones. No real network has so long a prefix.
    pub(crate) const INSIDE: (Address, u8) = (Address(0, 0), u8::MAX);

    pub(crate) fn words(&self) -> (u64, u64) {
        let ((a, b), (address, _)) = (NetworkEntry::words(&self.tuple), self.network);
        (
            a ^ address.0,
            b ^ address.1.rotate_left(16) ^ u64::from(self.ports.0).rotate_left(48),
        )
    }
}

impl Merged<Placed> {
    /// Adds a network permission that is limited to addresses or ports.
    pub(crate) fn add_placed(
        &mut self,
        ends: &Ends,
        place: &Place<'_>,
        permissions: Permissions,
        rule: u32,
    ) {
        let ports = place.ports.unwrap_or((0, u16::MAX));
        let networks = match ends.has_outside() {
            true => networks_of(place),
            false => vec![Placed::INSIDE],
        };
        tuples(ends, |tuple| {
            for &network in &networks {
                self.add(
                    Placed {
                        tuple,
                        network,
                        ports,
                    },
                    permissions,
                    rule,
                );
            }
        });
    }
}

/// A network as the image stores it.
pub(crate) fn stored_network((address, bits): (IpAddr, u8)) -> (Address, u8) {
    let offset = if address.is_ipv4() { IPV4_PREFIX } else { 0 };
    (Address::of(address), offset + bits)
}

/// A rule's networks as the image stores them. A rule that names no network gets two: all IPv4 and all IPv6 addresses.
fn networks_of(place: &Place<'_>) -> Vec<(Address, u8)> {
    match place.networks {
        [] => vec![
            (Address::of(Ipv4Addr::UNSPECIFIED.into()), IPV4_PREFIX),
            (Address::of(Ipv6Addr::UNSPECIFIED.into()), 0),
        ],
        networks => networks.iter().copied().map(stored_network).collect(),
    }
}
