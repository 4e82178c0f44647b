// SPDX-License-Identifier: GPL-2.0

//! A set of nodes that any context can read and change without a lock.

use crate::engine::SnId;
use core::sync::atomic::{AtomicU64, Ordering};

/// A set of nodes, stored as a bitmap with one bit for each node ID.
pub(crate) struct SnIdSet(pub(super) [AtomicU64; 1 << 10]);

impl SnIdSet {
    pub(crate) const fn empty() -> Self {
        Self([const { AtomicU64::new(0) }; 1 << 10])
    }

    #[inline]
    fn bit(&self, snid: SnId) -> Option<(&AtomicU64, u64)> {
        Some((
            self.0.get(snid.get() as usize / 64)?,
            1 << (snid.get() % 64),
        ))
    }

    #[inline]
    pub(crate) fn contains(&self, snid: SnId) -> bool {
        self.bit(snid)
            .is_some_and(|(word, bit)| word.load(Ordering::Acquire) & bit != 0)
    }

    /// Adds a node to the set, or removes it.
    pub(crate) fn set(&self, snid: SnId, is_member: bool) {
        match self.bit(snid) {
            Some((word, bit)) if is_member => word.fetch_or(bit, Ordering::Release),
            Some((word, bit)) => word.fetch_and(!bit, Ordering::Release),
            None => 0,
        };
    }

    /// Iterates over the IDs of the nodes in the set, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = SnId> + '_ {
        let words = (0..)
            .zip(&self.0)
            .filter(|(_, word)| word.load(Ordering::Relaxed) != 0);
        let candidates = words.flat_map(|(index, _)| (0..64).map(move |bit| index * 64 + bit));
        candidates
            .filter_map(SnId::node)
            .filter(|snid| self.contains(*snid))
    }
}
