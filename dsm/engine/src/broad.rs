// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lists the entries of broad rules with the zones of both ends, for tools that read a whole image.
//!
//! This is no part of dsm.ko, so it may allocate.

use alloc::vec;
use alloc::vec::Vec;

use crate::image::BroadEntry;
use crate::{Policy, ScId};

/// A [`BroadEntry`] with its zones, as ascending ranges of ScIDs.
#[derive(Clone, Debug)]
pub struct BroadPermission {
    /// The entry.
    pub entry: BroadEntry,
    /// The source zones, or `outside` alone.
    pub sources: Vec<(u32, u32)>,
    /// The target zones, or `outside` alone.
    pub targets: Vec<(u32, u32)>,
}

impl BroadPermission {
    /// Whether either end has this zone.
    pub fn names(&self, zone: ScId) -> bool {
        [&self.sources, &self.targets].into_iter().any(|ranges| {
            let at = ranges.partition_point(|(_, last)| *last < zone.0);
            ranges.get(at).is_some_and(|(first, _)| *first <= zone.0)
        })
    }
}

/// The permissions of all broad rules of a policy.
pub fn permissions<'a>(policy: Policy<'a>) -> impl Iterator<Item = BroadPermission> + 'a {
    let mut near_ends = vec![Vec::new(); policy.broad_entries().count()];
    for anchor in policy.anchors() {
        if let Some(zones) = near_ends.get_mut(anchor.entry as usize) {
            zones.push((anchor.first.0, anchor.last.0));
        }
    }
    let entries = policy.broad_entries().zip(near_ends);
    entries.map(move |(entry, near)| {
        let far = if entry.lane.has_outside() {
            vec![(ScId::OUTSIDE.0, ScId::OUTSIDE.0)]
        } else {
            policy.spans(entry.far).map(|span| span.numbers()).collect()
        };
        let [sources, targets] = if entry.lane.is_of_source() {
            [near, far]
        } else {
            [far, near]
        };
        BroadPermission {
            entry,
            sources,
            targets,
        }
    })
}
