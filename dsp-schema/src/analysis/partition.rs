// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Partitions the decision space into regions with one outcome each.
//!
//! Each claim of an image covers a box in the space. Cutting along the sides of these boxes gives a few regions within
//! which no decision differs, so one query to the engine answers for a whole region. This module chooses the queries
//! and never computes an answer.

use super::claims::Claim;
use super::set::{Ranges, Set};
use super::space::{DIMENSIONS, Space};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A [`Claim`], and the index of the policy that makes it, of two compared policies.
pub(super) type Held<'c> = (usize, &'c Claim);

/// Whether two policies grant and deny the same of these bits, by whatever rules, in the dimensions from `dimension` on.
pub(super) fn agree(mask: u16, claims: &[Held<'_>], dimension: usize) -> bool {
    let of = |policy: usize| {
        let held = claims
            .iter()
            .filter(|(held, claim)| *held == policy && claim.names(mask));
        held.map(|(_, claim)| {
            let bits = [claim.allow, claim.deny].map(|bits| bits & mask);
            (
                bits,
                claim.staged,
                claim.is_about_metadata(),
                &claim.sides[dimension..],
            )
        })
        .collect::<BTreeSet<_>>()
    };
    of(0) == of(1)
}

/// Splits a space along the sides of claims. `leaf` gets each region and the claims that cover it. A region for which
/// `skip` returns true at some dimension is left out.
pub(super) fn survey<'c>(
    claims: &[Held<'c>],
    domain: &Space,
    skip: &dyn Fn(&[Held<'c>], usize) -> bool,
    leaf: &mut dyn FnMut(&Space, &[Held<'c>]),
) {
    if !skip(claims, 0) {
        descend(claims, 0, &mut domain.clone(), skip, leaf);
    }
}

/// Splits a region that is not skipped along the dimensions from `dimension` on.
fn descend<'c>(
    claims: &[Held<'c>],
    dimension: usize,
    part: &mut Space,
    skip: &dyn Fn(&[Held<'c>], usize) -> bool,
    leaf: &mut dyn FnMut(&Space, &[Held<'c>]),
) {
    if dimension == DIMENSIONS {
        leaf(part, claims);
        return;
    }
    let next = dimension + 1;
    let has_side = |(_, claim): &Held<'c>| claim.sides[dimension].is_some();
    if !claims.iter().any(has_side) {
        if !skip(claims, next) {
            descend(claims, next, part, skip, leaf);
        }
        return;
    }
    let whole = std::mem::take(&mut part.0[dimension]);
    let (mut everywhere, mut limited) = (Vec::new(), Vec::new());
    for held @ (_, claim) in claims {
        match &claim.sides[dimension] {
            Some(side) => limited.push((*held, side.intersection(&whole))),
            None => everywhere.push(*held),
        }
    }
    for (covering, ranges) in slices(limited.iter().map(|(_, side)| side)) {
        let covering = covering.iter().map(|n| &limited[*n].0);
        let kept: Vec<Held<'c>> = covering.chain(&everywhere).copied().collect();
        // The slice that no claim covers is as long as the region, so it is computed only if it is needed.
        if skip(&kept, next) {
            continue;
        }
        part.0[dimension] = whole.intersection(&Set::of(ranges));
        if !part.0[dimension].is_empty() {
            descend(&kept, next, part, skip, leaf);
        }
    }
    part.0[dimension] = whole;
}

/// A place where a range of the set with this index begins, or has ended. The order lets many sets with the same range
/// enter and leave a sorted list at its end.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    Leave(Reverse<usize>),
    Enter(usize),
}

/// Groups all numbers by which of the sets `sides` contain them. Each key lists the indexes of those sets in ascending
/// order.
pub(super) fn slices<'s>(sides: impl Iterator<Item = &'s Set>) -> BTreeMap<Vec<usize>, Ranges> {
    let mut edges = Vec::new();
    for (n, side) in sides.enumerate() {
        for (first, last) in side.ranges() {
            edges.push((*first, Edge::Enter(n)));
            edges.extend(
                last.checked_add(1)
                    .map(|next| (next, Edge::Leave(Reverse(n)))),
            );
        }
    }
    // The stable sort merges the sets, which are sorted already.
    edges.sort();
    let mut found: BTreeMap<Vec<usize>, Ranges> = BTreeMap::new();
    let mut add = |within: &[usize], range| match found.get_mut(within) {
        Some(ranges) => ranges.push(range),
        None => drop(found.insert(within.to_vec(), vec![range])),
    };
    let mut within = Vec::new();
    let mut first = 0;
    for (number, edge) in edges {
        if number > first {
            add(&within, (first, number - 1));
            first = number;
        }
        match edge {
            Edge::Enter(n) => within.insert(within.partition_point(|other| *other < n), n),
            Edge::Leave(Reverse(n)) => {
                within.remove(within.partition_point(|other| *other < n));
            }
        }
    }
    add(&within, (first, u128::MAX));
    found
}

/// The regions of the decision space found so far, with their outcomes. They are merged as they come, because rules
/// along different dimensions can cut the space into far more regions than there are outcomes.
pub(super) struct Parts<K, R> {
    parts: Vec<(K, Space, R)>,
    join: fn(&mut R, R),
    room: usize,
}

impl<K: Ord + Clone, R> Parts<K, R> {
    const ROOM: usize = 4096;

    pub(super) fn new(join: fn(&mut R, R)) -> Self {
        Self {
            parts: Vec::new(),
            join,
            room: Self::ROOM,
        }
    }

    pub(super) fn push(&mut self, kind: K, space: &Space, with: R) {
        self.parts.push((kind, space.clone(), with));
        if self.parts.len() >= self.room {
            self.parts = coalesce(std::mem::take(&mut self.parts), self.join);
            self.room = Self::ROOM + 2 * self.parts.len();
        }
    }

    pub(super) fn finish(self) -> Vec<(K, Space, R)> {
        coalesce(self.parts, self.join)
    }
}

/// Merges regions with the same key wherever they form a larger box. `join` merges their attached values.
pub(super) fn coalesce<K: Ord + Clone, R>(
    mut parts: Vec<(K, Space, R)>,
    join: impl Fn(&mut R, R),
) -> Vec<(K, Space, R)> {
    loop {
        let before = parts.len();
        if before < 2 {
            return parts;
        }
        for dimension in (0..DIMENSIONS).rev() {
            let mut groups: BTreeMap<(K, Space), (Ranges, R)> = BTreeMap::new();
            for (kind, mut space, with) in parts {
                let side = std::mem::take(&mut space.0[dimension]);
                match groups.entry((kind, space)) {
                    std::collections::btree_map::Entry::Vacant(slot) => {
                        slot.insert((side.ranges().to_vec(), with));
                    }
                    std::collections::btree_map::Entry::Occupied(mut slot) => {
                        let (ranges, known) = slot.get_mut();
                        ranges.extend_from_slice(side.ranges());
                        join(known, with);
                    }
                }
            }
            parts = groups
                .into_iter()
                .map(|((kind, mut space), (ranges, with))| {
                    space.0[dimension] = Set::of(ranges);
                    (kind, space, with)
                })
                .collect();
        }
        if parts.len() == before {
            return parts;
        }
    }
}
