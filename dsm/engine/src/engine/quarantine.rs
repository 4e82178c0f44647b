// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The zones in quarantine (docs/internals/quarantine.md). The set is not signed, so it may only deny.

use super::decide::{Decision, Peer};
use super::ids::{ScId, SnId};
use super::policy::Policy;
use super::reason::Reason;

/// The most entries of a [`Quarantine`].
pub const MAX_ENTRIES: usize = 4096;

/// The decision on all that a quarantined zone takes part in, in every mode.
pub const REFUSAL: Decision = Decision::refused(Reason::Quarantined, 0);

/// A set of zones, each on one node or on all.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quarantine<'a>(&'a [u64]);

impl<'a> Quarantine<'a> {
    /// The empty set.
    pub const NONE: Self = Self(&[]);

    /// The entry for a zone on a node, or with [`SnId::NONE`] on all. `None` for a ScID that cannot be quarantined.
    pub const fn entry(zone: ScId, node: SnId) -> Option<u64> {
        if zone.is_zone() && zone.0 != ScId::DEFAULT.0 {
            Some(key(zone, node))
        } else {
            None
        }
    }

    /// The set of these entries, which must be in ascending order.
    #[inline(always)]
    pub const fn new(entries: &'a [u64]) -> Self {
        Self(entries)
    }

    /// Whether no zone is in quarantine.
    #[inline(always)]
    pub const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has this very ScID, on any node.
    #[inline(always)]
    pub fn names(self, zone: ScId) -> bool {
        !self.is_empty() && self.0.binary_search_by_key(&zone.0, zone_of).is_ok()
    }

    fn has(self, zone: ScId, node: SnId) -> bool {
        let has = |node| self.0.binary_search(&key(zone, node)).is_ok();
        has(SnId::NONE) || has(node)
    }
}

const fn key(zone: ScId, node: SnId) -> u64 {
    (zone.0 as u64) << 32 | node.get() as u64
}

fn zone_of(entry: &u64) -> u32 {
    (entry >> 32) as u32
}

impl Policy<'_> {
    /// Whether a zone is in quarantine on a node. An account also is if its class is.
    #[inline(always)]
    pub fn is_quarantined(&self, zone: ScId, node: SnId) -> bool {
        !self.quarantine().is_empty() && self.is_listed(zone, node)
    }

    #[cold]
    #[inline(never)]
    fn is_listed(&self, zone: ScId, node: SnId) -> bool {
        let set = self.quarantine();
        set.has(zone, node) || set.has(self.class_of(zone), node)
    }

    /// Whether either end of a packet is in quarantine.
    #[inline(always)]
    pub fn cuts_off(&self, one: Peer, other: Peer) -> bool {
        self.is_quarantined(one.scid, one.snid) || self.is_quarantined(other.scid, other.snid)
    }
}
