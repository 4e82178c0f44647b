// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Network permissions between two zones that are limited to a range of the target's ports.

use super::bytes::{array_at, u16_at, u32_at};
use super::condition::CONDITIONAL;
use super::ids::{ScId, SnId};
use super::image::{mask_fault, zone_fault, Entry, Kind, NetworkEntry};
use super::policy::{NetworkPermission, Tuple, REQUEST};

/// Network permission between two zones, for some ports of the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortEntry {
    /// Source zone.
    pub source: ScId,
    /// Target zone.
    pub target: ScId,
    /// Node of the source, or none for any.
    pub source_node: SnId,
    /// Node of the target, or none for any.
    pub target_node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// First port of the target. Port 0 stands for packets without ports.
    pub first: u16,
    /// Last port of the target.
    pub last: u16,
    /// Rule id.
    pub rule: u32,
}

impl PortEntry {
    /// The zones and nodes that it is about.
    #[inline(always)]
    pub const fn tuple(&self) -> Tuple {
        Tuple {
            source: self.source,
            source_node: self.source_node,
            target: self.target,
            target_node: self.target_node,
        }
    }
}

impl Entry for PortEntry {
    const LEN: usize = 24;
    const KIND: Kind = Kind::PortPermission;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 24] = array_at(bytes, at);
        Self {
            source: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            source_node: SnId::from_u16(u16_at(&e, 8)),
            target_node: SnId::from_u16(u16_at(&e, 10)),
            allow: u16_at(&e, 12),
            deny: u16_at(&e, 14),
            first: u16_at(&e, 16),
            last: u16_at(&e, 18),
            rule: u32_at(&e, 20),
        }
    }

    fn key(&self) -> (u64, u64) {
        NetworkEntry::words(&self.tuple())
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    /// A rule with a list of ports has several entries of one key, in any order.
    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, self.rule & !CONDITIONAL)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.source)
            .or_else(|| zone_fault(4, self.target))
            .or_else(|| mask_fault(12, self.allow, self.deny, NetworkPermission::MASK | REQUEST))
            .or_else(|| {
                (self.first > self.last).then_some((
                    16,
                    "a first port not above the last one",
                    self.first as u64,
                ))
            })
    }
}
