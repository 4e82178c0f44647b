// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Sets of numbers as ranges: nodes, ports and addresses alike. Exact, whatever their size: "every IPv6 address but
//! one" is two ranges.

use smallvec::SmallVec;

/// Ranges, each by its first and its last number.
pub(super) type Ranges = Vec<(u128, u128)>;

/// A set of numbers, as ascending ranges (first, last) that neither overlap nor touch. Equal sets therefore compare equal.
/// Most sets have one range, which needs no allocation.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Set(SmallVec<[(u128, u128); 1]>);

/// The derived method would copy range by range.
impl Clone for Set {
    fn clone(&self) -> Self {
        Self(SmallVec::from_slice(&self.0))
    }
}

impl Set {
    /// The numbers of a range; none if the last is below the first.
    pub fn range(first: u128, last: u128) -> Self {
        match first <= last {
            true => Self(SmallVec::from_buf([(first, last)])),
            false => Self::default(),
        }
    }

    /// The set with one number.
    pub fn one(number: u128) -> Self {
        Self::range(number, number)
    }

    /// The numbers of ranges in any order, which may overlap.
    pub(crate) fn of(mut ranges: Vec<(u128, u128)>) -> Self {
        ranges.retain(|(first, last)| first <= last);
        ranges.sort_unstable();
        let mut whole = Self::default();
        for (first, last) in ranges {
            match whole.0.last_mut() {
                // Adjacent ranges are merged too.
                Some((_, end)) if end.checked_add(1).is_none_or(|next| first <= next) => {
                    *end = last.max(*end);
                }
                _ => whole.0.push((first, last)),
            }
        }
        whole
    }

    /// The same for ranges of ScIDs, SnIDs or ports.
    pub(crate) fn of_runs(runs: impl IntoIterator<Item = (u32, u32)>) -> Self {
        let ranges = runs
            .into_iter()
            .map(|(first, last)| (first.into(), last.into()));
        Self::of(ranges.collect())
    }

    /// The set's ranges in ascending order.
    pub fn ranges(&self) -> &[(u128, u128)] {
        &self.0
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of members, or `u128::MAX` if there are more.
    pub(crate) fn count(&self) -> u128 {
        let len = |(first, last): &(u128, u128)| (last - first).saturating_add(1);
        self.0.iter().map(len).fold(0, u128::saturating_add)
    }

    /// The lowest number.
    pub(crate) fn first(&self) -> Option<u128> {
        self.0.first().map(|(first, _)| *first)
    }

    /// The only number, if there is exactly one.
    pub fn only(&self) -> Option<u128> {
        match self.0.as_slice() {
            [(first, last)] if first == last => Some(*first),
            _ => None,
        }
    }

    /// Whether the set contains a number.
    pub fn contains(&self, number: u128) -> bool {
        let after = self.0.partition_point(|(first, _)| *first <= number);
        after
            .checked_sub(1)
            .and_then(|at| self.0.get(at))
            .is_some_and(|(_, last)| number <= *last)
    }

    /// The numbers that are in either set.
    pub fn union(&self, other: &Self) -> Self {
        Self::of([self.0.as_slice(), other.0.as_slice()].concat())
    }

    /// The numbers that are in both sets.
    pub fn intersection(&self, other: &Self) -> Self {
        let (mut a, mut b) = (self.0.as_slice(), other.0.as_slice());
        let mut common = SmallVec::new();
        while let ([(a_first, a_last), a_rest @ ..], [(b_first, b_last), b_rest @ ..]) = (a, b) {
            let (first, last) = (*a_first.max(b_first), *a_last.min(b_last));
            if first <= last {
                common.push((first, last));
            }
            // Skipping by binary search keeps the intersection of one number with a long list fast.
            if a_last < b_last {
                a = &a_rest[a_rest.partition_point(|(_, last)| last < b_first)..];
            } else {
                b = &b_rest[b_rest.partition_point(|(_, last)| last < a_first)..];
            }
        }
        // The result needs no merging, because parts of ranges that do not touch cannot touch either.
        Self(common)
    }

    /// The numbers that are in this set and not in the other.
    pub fn minus(&self, other: &Self) -> Self {
        let mut gaps = SmallVec::with_capacity(other.0.len() + 1);
        let mut next = Some(0);
        for (first, last) in &other.0 {
            if let (Some(start), Some(end)) = (next, first.checked_sub(1))
                && start <= end
            {
                gaps.push((start, end));
            }
            next = last.checked_add(1);
        }
        gaps.extend(next.map(|start| (start, u128::MAX)));
        self.intersection(&Self(gaps))
    }
}

/// The union of sets.
impl FromIterator<Self> for Set {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        Self::of(sets.into_iter().flat_map(|set| set.0).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set() -> impl Strategy<Value = (Set, Vec<(u128, u128)>)> {
        // Tests the lowest and the highest numbers, where arithmetic could overflow.
        let number = prop_oneof![0_u128..12, (u128::MAX - 11)..=u128::MAX];
        proptest::collection::vec((number.clone(), number), 0..5)
            .prop_map(|ranges| (Set::of(ranges.clone()), ranges))
    }

    proptest! {
        #[test]
        fn sets_hold_what_their_ranges_hold((a, of_a) in set(), (b, of_b) in set()) {
            let holds = |ranges: &[(u128, u128)], n| ranges.iter().any(|(first, last)| (*first..=*last).contains(&n));
            for n in (0..14).chain((u128::MAX - 13)..=u128::MAX).chain([1 << 64]) {
                let (in_a, in_b) = (holds(&of_a, n), holds(&of_b, n));
                prop_assert_eq!(a.contains(n), in_a);
                prop_assert_eq!(a.union(&b).contains(n), in_a || in_b);
                prop_assert_eq!(a.intersection(&b).contains(n), in_a && in_b);
                prop_assert_eq!(a.minus(&b).contains(n), in_a && !in_b);
            }
            for made in [a.union(&b), a.intersection(&b), a.minus(&b)] {
                prop_assert_eq!(&made, &Set::of(made.ranges().to_vec()), "one spelling of each set");
            }
            prop_assert_eq!(a.minus(&b).union(&a.intersection(&b)), a);
        }
    }
}
