// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Sets of zones and of nodes, as a rule or group lists them. They hold numbers only; the parser resolves names.

use dsi_engine::{ScId, SnId};
use std::ops::Deref;
use std::sync::Arc;

/// Sorts ranges, and merges those that overlap or are adjacent.
pub(crate) fn join(mut runs: Vec<(u32, u32)>) -> Vec<(u32, u32)> {
    runs.sort_unstable();
    let mut joined: Vec<(u32, u32)> = Vec::new();
    for (first, last) in runs {
        match joined.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = (*end).max(last),
            _ => joined.push((first, last)),
        }
    }
    joined
}

/// Disjoint ranges of numbers in ascending order. Each set has exactly one representation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Runs {
    /// A set of one range, or [`Runs::NONE`], stored inline. Nearly all sets of zones or nodes are like this, so a pass
    /// over the rules follows no pointer for them.
    Few((u32, u32)),
    /// Two or more ranges. They are shared, because many rules name the same group.
    Many(Arc<[(u32, u32)]>),
}

impl Deref for Runs {
    type Target = [(u32, u32)];

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Self::Few((first, last)) if first > last => &[],
            Self::Few(run) => std::slice::from_ref(run),
            Self::Many(runs) => runs,
        }
    }
}

impl Runs {
    const NONE: Self = Self::Few((1, 0));

    const fn one(number: u32) -> Self {
        Self::Few((number, number))
    }

    /// Wraps ranges that are already ascending and disjoint.
    fn new(runs: Vec<(u32, u32)>) -> Self {
        match runs[..] {
            [] => Self::NONE,
            [run] => Self::Few(run),
            _ => Self::Many(runs.into()),
        }
    }

    fn of(runs: Vec<(u32, u32)>) -> Self {
        Self::new(join(runs))
    }

    fn contains(&self, number: u32) -> bool {
        let after = self.partition_point(|(first, _)| *first <= number);
        after.checked_sub(1).is_some_and(|n| number <= self[n].1)
    }

    /// Whether one of these ranges contains the whole given range.
    fn covers_run(&self, (first, last): (u32, u32)) -> bool {
        let after = self.partition_point(|(start, _)| *start <= first);
        after.checked_sub(1).is_some_and(|n| last <= self[n].1)
    }

    fn covers(&self, other: &Self) -> bool {
        std::ptr::eq(&**self, &**other) || other.iter().all(|run| self.covers_run(*run))
    }

    /// This set's ranges, starting at the first range that can overlap the set `others`.
    fn from(&self, others: &Self) -> std::slice::Iter<'_, (u32, u32)> {
        let first = others.first().map_or(0, |(first, _)| *first);
        self[self.partition_point(|(_, last)| *last < first)..].iter()
    }

    fn intersection(&self, other: &Self) -> Self {
        let (mut a, mut b) = (self.iter().peekable(), other.from(self).peekable());
        let mut found = Vec::new();
        while let (Some((from, to)), Some((start, end))) = (a.peek(), b.peek()) {
            let (first, last) = (*from.max(start), *to.min(end));
            if first <= last {
                found.push((first, last));
            }
            if to < end {
                a.next();
            } else {
                b.next();
            }
        }
        Self::new(found)
    }

    fn minus(&self, other: &Self) -> Self {
        let mut left = Vec::new();
        let mut holes = other.from(self).peekable();
        for (first, last) in self.iter() {
            let mut next = Some(*first);
            while holes.next_if(|(_, end)| end < first).is_some() {}
            let mut ahead = holes.clone();
            while let (Some(from), Some((start, end))) = (next, ahead.peek()) {
                if start > last {
                    break;
                }
                if *start > from {
                    left.push((from, start - 1));
                }
                next = end.checked_add(1).filter(|next| next <= last);
                ahead.next();
            }
            if let Some(from) = next {
                left.push((from, *last));
            }
        }
        Self::new(left)
    }

    fn count(&self) -> u64 {
        let len = |(first, last): &(u32, u32)| u64::from(*last) + 1 - u64::from(*first);
        match self {
            Self::Few(run) => len(run),
            Self::Many(runs) => runs.iter().map(len).sum(),
        }
    }

    fn numbers(&self) -> impl Iterator<Item = u32> {
        self.iter().flat_map(|(first, last)| *first..=*last)
    }

    #[inline]
    fn each(&self, mut each: impl FnMut(u32)) {
        for (first, last) in self.iter() {
            for number in u64::from(*first)..u64::from(*last) + 1 {
                // The cast is safe, because the number is at most `last`.
                each(number as u32);
            }
        }
    }
}

/// Zones that a rule names: one or more of them, or `outside` alone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Zones(Runs);

impl Default for Zones {
    fn default() -> Self {
        Self(Runs::NONE)
    }
}

impl FromIterator<ScId> for Zones {
    fn from_iter<I: IntoIterator<Item = ScId>>(zones: I) -> Self {
        Self::of(zones.into_iter().map(|zone| (zone.0, zone.0)).collect())
    }
}

impl Zones {
    /// One zone.
    pub fn one(scid: ScId) -> Self {
        Self(Runs::one(scid.0))
    }

    /// The zones in some ranges, which may overlap.
    pub fn of(runs: Vec<(u32, u32)>) -> Self {
        Self(Runs::of(runs))
    }

    /// The first and last ScID of each range, in ascending order.
    pub fn runs(&self) -> &[(u32, u32)] {
        &self.0
    }

    /// Whether the set contains a zone.
    pub fn contains(&self, scid: ScId) -> bool {
        self.0.contains(scid.0)
    }

    /// The zones that are in either set.
    pub fn union(&self, others: &Self) -> Self {
        Self::of([self.runs(), others.runs()].concat())
    }

    /// Whether the set contains all zones of `others`.
    pub fn covers(&self, others: &Self) -> bool {
        self.0.covers(&others.0)
    }

    /// The zones that are in both sets.
    pub fn intersection(&self, others: &Self) -> Self {
        Self(self.0.intersection(&others.0))
    }

    /// The zones that are not in `others`.
    pub fn minus(&self, others: &Self) -> Self {
        Self(self.0.minus(&others.0))
    }

    /// Whether the set is empty. The result of a set operation can be, but a rule's set never is.
    pub fn is_empty(&self) -> bool {
        self.runs().is_empty()
    }

    /// The lowest ScID from `first` to `last` that is not in this set of zones.
    pub(crate) fn first_missing(&self, first: u32, last: u32) -> Option<u32> {
        let after = self.runs().partition_point(|(start, _)| *start <= first);
        let before = after.checked_sub(1).map(|n| self.runs()[n].1);
        match before.filter(|end| *end >= first) {
            Some(end) if end >= last => None,
            Some(end) => Some(end + 1),
            None => Some(first),
        }
    }

    /// The zone with the lowest ScID.
    pub(crate) fn first(&self) -> Option<ScId> {
        self.runs().first().map(|(first, _)| ScId(*first))
    }

    /// The number of zones.
    pub fn count(&self) -> u64 {
        self.0.count()
    }

    /// The only zone, if there is exactly one.
    pub fn only(&self) -> Option<ScId> {
        match self.runs() {
            [(first, last)] if first == last => Some(ScId(*first)),
            _ => None,
        }
    }

    /// Whether the set stands for `outside`.
    pub(crate) fn is_outside(&self) -> bool {
        self.only() == Some(ScId::OUTSIDE)
    }

    /// Iterates over the zones in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = ScId> {
        self.0.numbers().map(ScId)
    }

    /// Like [`Self::iter`], but cheaper to start, which matters in nested loops.
    #[inline]
    pub(crate) fn each(&self, mut each: impl FnMut(ScId)) {
        self.0.each(|number| each(ScId(number)));
    }
}

/// Nodes that a rule names, or any node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Nodes(Runs);

impl Default for Nodes {
    fn default() -> Self {
        Self::any()
    }
}

impl Nodes {
    /// Any node: the rule names none.
    pub fn any() -> Self {
        Self(Runs::NONE)
    }

    /// The set of one node, or any node if `snid` is none.
    pub fn one(snid: SnId) -> Self {
        if snid.is_none() {
            Self::any()
        } else {
            Self(Runs::one(snid.get()))
        }
    }

    /// The nodes in some ranges, which may overlap; any node if there are no ranges.
    pub(crate) fn of(runs: Vec<(u32, u32)>) -> Self {
        Self(Runs::of(runs))
    }

    /// The first and last SnID of each range, in ascending order.
    pub(crate) fn runs(&self) -> &[(u32, u32)] {
        &self.0
    }

    /// Whether the set stands for any node.
    pub fn is_any(&self) -> bool {
        self.runs().is_empty()
    }

    /// Whether a rule with this set applies to a node.
    pub(crate) fn contains(&self, snid: SnId) -> bool {
        self.is_any() || self.0.contains(snid.get())
    }

    /// Whether a rule with this set applies to every node that `others` covers.
    pub(crate) fn covers(&self, others: &Self) -> bool {
        self.is_any() || (!others.is_any() && self.0.covers(&others.0))
    }

    /// The nodes that both sets cover; `None` if there are none.
    pub(crate) fn intersection(&self, others: &Self) -> Option<Self> {
        match (self.is_any(), others.is_any()) {
            (true, _) => Some(others.clone()),
            (_, true) => Some(self.clone()),
            _ => {
                let both = self.0.intersection(&others.0);
                (!both.is_empty()).then_some(Self(both))
            }
        }
    }

    /// The number of image entries that the set needs, at least one.
    pub(crate) fn count(&self) -> u64 {
        self.0.count().max(1)
    }

    /// The only node, if there is exactly one.
    pub(crate) fn only(&self) -> Option<SnId> {
        match self.runs() {
            [(first, last)] if first == last => SnId::node(*first),
            _ => None,
        }
    }

    /// Iterates over the nodes in ascending order. For any node, it yields the SnID that means none.
    pub fn iter(&self) -> impl Iterator<Item = SnId> {
        let any = self.is_any().then_some(SnId::NONE);
        any.into_iter()
            .chain(self.0.numbers().filter_map(SnId::node))
    }

    /// Like [`Self::iter`], but cheaper to start, which matters in nested loops.
    #[inline]
    pub(crate) fn each(&self, mut each: impl FnMut(SnId)) {
        if self.is_any() {
            return each(SnId::NONE);
        }
        self.0
            .each(|number| SnId::node(number).into_iter().for_each(&mut each));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_joined_and_counted() {
        let zones = Zones::of(vec![(30, 39), (10, 10), (35, 50), (51, 60), (11, 12)]);
        assert_eq!(zones.runs(), [(10, 12), (30, 60)]);
        assert_eq!(zones.count(), 34);
        assert!(zones.contains(ScId(60)) && !zones.contains(ScId(61)) && !zones.contains(ScId(9)));
        assert!(zones.covers(&Zones::of(vec![(11, 12), (60, 60)])));
        assert!(!zones.covers(&Zones::of(vec![(12, 30)])));
        assert_eq!(zones.only(), None);
        assert_eq!(Zones::of(vec![(7, 7)]), Zones::one(ScId(7)));
        assert!(Zones::one(ScId::OUTSIDE).is_outside());
    }

    #[test]
    fn runs_are_cut_out_of_runs() {
        let runs = |runs: &[(u32, u32)]| Zones::of(runs.to_vec());
        let numbers = |zones: &Zones| zones.iter().map(|z| z.0).collect::<Vec<_>>();
        let all: Vec<Vec<(u32, u32)>> = (0..64_u32)
            .map(|bits| {
                (0..6)
                    .filter(|n| bits & 1 << n != 0)
                    .map(|n| (n, n))
                    .collect()
            })
            .collect();
        for a in &all {
            for b in &all {
                let (a, b) = (runs(a), runs(b));
                let (mut minus, mut both) = (numbers(&a), numbers(&a));
                minus.retain(|n| !b.contains(ScId(*n)));
                both.retain(|n| b.contains(ScId(*n)));
                assert_eq!(numbers(&a.minus(&b)), minus, "{a:?} {b:?}");
                assert_eq!(numbers(&a.intersection(&b)), both, "{a:?} {b:?}");
                assert_eq!(a.covers(&b), b.minus(&a).is_empty());
            }
        }
        let outside = Zones::one(ScId::OUTSIDE);
        assert!(outside.minus(&runs(&[(0, u32::MAX)])).is_empty());
        assert_eq!(outside.minus(&runs(&[(0, u32::MAX - 1)])), outside);
    }

    #[test]
    fn any_node_covers_all_and_is_covered_by_none() {
        let some = Nodes::of(vec![(1, 2)]);
        assert!(Nodes::any().covers(&some) && !some.covers(&Nodes::any()));
        assert!(some.contains(SnId::from_u16(2)) && !some.contains(SnId::from_u16(3)));
        assert_eq!(Nodes::any().iter().collect::<Vec<_>>(), [SnId::NONE]);
        assert_eq!((Nodes::any().count(), some.count()), (1, 2));
        assert_eq!(Nodes::one(SnId::NONE), Nodes::any());
    }
}
