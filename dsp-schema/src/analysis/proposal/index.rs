// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds those of many sets that intersect another, without visiting the rest.

use crate::analysis::partition::slices;
use crate::analysis::set::Set;

/// An index of a list of sets.
pub(super) struct SetIndex {
    /// The positions of the sets that contain each slice of the numbers.
    slices: Vec<Vec<usize>>,
    /// The first and last number of each range of a slice, and the slice, in ascending order.
    ranges: Vec<(u128, u128, usize)>,
}

impl SetIndex {
    pub(super) fn of<'s>(sets: impl Iterator<Item = &'s Set>) -> Self {
        let (slices, ranges): (Vec<_>, Vec<_>) = slices(sets).into_iter().unzip();
        let ranges = ranges.into_iter().enumerate().flat_map(|(slice, ranges)| {
            let ranges = ranges.into_iter();
            ranges.map(move |(first, last)| (first, last, slice))
        });
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable();
        Self { slices, ranges }
    }

    /// The positions of the sets that intersect `set`, in ascending order.
    pub(super) fn intersecting(&self, set: &Set) -> Vec<usize> {
        let mut found = Vec::new();
        for &(first, last) in set.ranges() {
            let later = &self.ranges[self.ranges.partition_point(|range| range.1 < first)..];
            for (.., slice) in later.iter().take_while(|range| range.0 <= last) {
                found.extend(&self.slices[*slice]);
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn set() -> impl Strategy<Value = Set> {
        let number = prop_oneof![0_u128..12, (u128::MAX - 11)..=u128::MAX];
        vec((number.clone(), number), 0..4).prop_map(Set::of)
    }

    proptest! {
        #[test]
        fn finds_exactly_the_sets_that_intersect(sets in vec(set(), 0..8), asked in set()) {
            let expected = (0..sets.len()).filter(|n| !sets[*n].intersection(&asked).is_empty());
            prop_assert_eq!(SetIndex::of(sets.iter()).intersecting(&asked), Vec::from_iter(expected));
        }
    }
}
