// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds those of many sets that intersect another, without visiting the rest.

use super::set::Set;

/// An index of a list of sets: an interval tree of their ranges. The ranges are sorted, and the middle one of a slice is the
/// root of those before and after it.
#[derive(Debug)]
pub(super) struct SetIndex(Vec<Node>);

#[derive(Debug)]
struct Node {
    first: u128,
    last: u128,
    /// The highest number in this range and in those below it.
    highest: u128,
    /// The position of the range's set.
    set: usize,
}

impl SetIndex {
    pub(super) fn of<'s>(sets: impl Iterator<Item = &'s Set>) -> Self {
        let mut nodes = Vec::new();
        for (position, set) in sets.enumerate() {
            nodes.extend(set.ranges().iter().map(|&(first, last)| Node {
                first,
                last,
                highest: last,
                set: position,
            }));
        }
        nodes.sort_unstable_by_key(|node| node.first);
        set_highest(&mut nodes);
        Self(nodes)
    }

    /// The positions of the sets that intersect `set`, in ascending order.
    pub(super) fn intersecting(&self, set: &Set) -> Vec<usize> {
        let mut found = Vec::new();
        search(&self.0, set.ranges(), &mut found);
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Completes a tree, and returns its highest number.
fn set_highest(tree: &mut [Node]) -> u128 {
    let (before, [root, after @ ..]) = tree.split_at_mut(tree.len() / 2) else {
        return 0;
    };
    root.highest = root.last.max(set_highest(before)).max(set_highest(after));
    root.highest
}

/// Adds the set of each node that overlaps one of some ascending ranges.
fn search(tree: &[Node], ranges: &[(u128, u128)], found: &mut Vec<usize>) {
    let (before, [root, after @ ..]) = tree.split_at(tree.len() / 2) else {
        return;
    };
    if ranges
        .first()
        .is_none_or(|(first, _)| root.highest < *first)
    {
        return;
    }
    search(before, ranges, found);
    let later = &ranges[ranges.partition_point(|(_, last)| *last < root.first)..];
    if later.first().is_some_and(|(first, _)| *first <= root.last) {
        found.push(root.set);
    }
    search(after, later, found);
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
        fn finds_exactly_the_sets_that_intersect(sets in vec(set(), 0..24), asked in set()) {
            let expected = (0..sets.len()).filter(|n| !sets[*n].intersection(&asked).is_empty());
            prop_assert_eq!(SetIndex::of(sets.iter()).intersecting(&asked), Vec::from_iter(expected));
        }
    }
}
