// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the zones that have container selectors. Only user space matches the selectors themselves.

use super::super::ids::ScId;
use super::super::image::ContainerEntry;
use super::Policy;

impl Policy<'_> {
    /// Whether a zone has a container selector, or is the one for unselected containers.
    pub fn is_container_zone(&self, zone: ScId) -> bool {
        self.meta().unselected_zone() == Some(zone) || self.find_container(zone, 0).is_some()
    }

    /// The selector at a position among those of a zone.
    pub(in super::super) fn find_container(
        &self,
        zone: ScId,
        position: u32,
    ) -> Option<ContainerEntry> {
        let mut found = None;
        let words = ContainerEntry::words(zone, position);
        self.scan(&self.meta().containers, words, |e: &ContainerEntry| {
            found = (e.zone == zone && e.position == position).then_some(*e);
            found.is_some()
        });
        found
    }
}
