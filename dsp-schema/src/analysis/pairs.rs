// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Pairs of zones in bulk: classes of zones that no rule distinguishes, and compact descriptions of many pairs.

use super::claims::Claim;
use super::partition::{Held, slices};
use super::set::Set;
use dsi_engine::ScId;
use std::collections::BTreeMap;

/// Which combinations of sources and targets are meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Pairing {
    /// Each source with each target.
    All,
    /// Each source with each target but itself.
    Others,
    /// Each source with itself.
    Own,
}

/// Pairs of zones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pairs {
    /// ScIDs of the sources.
    pub sources: Set,
    /// ScIDs of the targets; 0 alone where a decision has no target.
    pub targets: Set,
    /// How the sources and targets are combined.
    pub pairing: Pairing,
}

impl Pairs {
    /// The number of pairs.
    pub fn count(&self) -> u128 {
        let all = self.sources.count() * self.targets.count();
        let own = || self.sources.intersection(&self.targets).count();
        match self.pairing {
            Pairing::All => all,
            Pairing::Others => all - own(),
            Pairing::Own => own(),
        }
    }

    /// Whether the set contains a pair.
    pub fn contains(&self, source: ScId, target: ScId) -> bool {
        let fits = match self.pairing {
            Pairing::All => true,
            Pairing::Others => source != target,
            Pairing::Own => source == target,
        };
        fits && self.sources.contains(source.0.into()) && self.targets.contains(target.0.into())
    }

    /// Iterates over the pairs in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (ScId, ScId)> {
        let own = self.pairing == Pairing::Own;
        let pairs = zones(&self.sources).flat_map(move |source| {
            let others = zones(&self.targets).take_while(move |_| !own);
            let targets = own.then_some(source).into_iter().chain(others);
            targets.map(move |target| (source, target))
        });
        pairs.filter(|(source, target)| self.contains(*source, *target))
    }
}

fn zones(set: &Set) -> impl Iterator<Item = ScId> {
    let numbers = set.ranges().iter().flat_map(|(first, last)| *first..=*last);
    numbers.filter_map(|n| u32::try_from(n).ok().map(ScId))
}

/// Splits the source or target zones of the claims into classes. The same claims name all zones of a class, and are
/// returned with the class. Each zone of `apart` is a class of its own.
pub(super) fn classes<'c>(
    claims: &[Held<'c>],
    end: fn(&Claim) -> &Set,
    apart: &[Set],
) -> impl Iterator<Item = (Set, Vec<Held<'c>>)> {
    let sides = claims.iter().map(|(_, claim)| end(claim)).chain(apart);
    slices(sides).into_iter().filter_map(|(covering, zones)| {
        let held: Vec<Held<'c>> = covering
            .iter()
            .filter_map(|n| claims.get(*n).copied())
            .collect();
        (!held.is_empty()).then(|| (Set::of(zones), held))
    })
}

/// The targets to which a change applies, for one class of sources.
#[derive(Default)]
pub(super) struct Targets {
    /// The change applies between each source and each of these zones except itself.
    pub(super) others: Vec<Set>,
    /// The change applies between each of these zones and itself.
    pub(super) own: Vec<Set>,
}

impl Targets {
    /// Converts the targets to pairs with these sources.
    pub(super) fn with(self, sources: &Set) -> Vec<Pairs> {
        let pairs = |sources: &Set, targets, pairing| Pairs {
            sources: sources.clone(),
            targets,
            pairing,
        };
        let others: Set = self.others.into_iter().collect();
        let own: Set = self.own.into_iter().collect();
        let both = sources.intersection(&others);
        if sources.only().is_some() {
            let targets = others.minus(sources).union(&own);
            return vec![pairs(sources, targets, Pairing::All)];
        }
        if both == own {
            return vec![pairs(sources, others, Pairing::All)];
        }
        let pairing = match both.is_empty() {
            true => Pairing::All,
            false => Pairing::Others,
        };
        let mut found = vec![
            pairs(sources, others, pairing),
            pairs(&own, own.clone(), Pairing::Own),
        ];
        found.retain(|pairs| !pairs.targets.is_empty());
        found
    }
}

/// Describes the same pairs with fewer entries. The input must not contain a pair twice.
pub(super) fn unite(all: Vec<Pairs>) -> Vec<Pairs> {
    let (own, rest): (Vec<Pairs>, Vec<Pairs>) = all
        .into_iter()
        .partition(|pairs| pairs.pairing == Pairing::Own);
    // If another rule decides each zone's traffic to itself, a change among all zones of a set arrives as one row for
    // each zone, without that zone as a target.
    let is_row = |pairs: &Pairs| {
        pairs.pairing == Pairing::All
            && pairs.sources.only().is_some()
            && pairs.sources.intersection(&pairs.targets).is_empty()
    };
    let (rows, mut found): (Vec<Pairs>, Vec<Pairs>) = by_targets(rest).partition(is_row);
    let meshes = rows.into_iter().map(|row| Pairs {
        targets: row.targets.union(&row.sources),
        pairing: Pairing::Others,
        ..row
    });
    found.extend(by_targets(meshes).map(|mesh| match mesh.sources.only() {
        Some(_) => Pairs {
            targets: mesh.targets.minus(&mesh.sources),
            pairing: Pairing::All,
            ..mesh
        },
        None => mesh,
    }));
    if !own.is_empty() {
        let sources: Set = own.into_iter().map(|pairs| pairs.sources).collect();
        found.push(Pairs {
            targets: sources.clone(),
            sources,
            pairing: Pairing::Own,
        });
    }
    found
}

/// Unites the sources of pairs that have the same targets.
fn by_targets(all: impl IntoIterator<Item = Pairs>) -> impl Iterator<Item = Pairs> {
    let mut sources: BTreeMap<(Set, Pairing), Vec<Set>> = BTreeMap::new();
    for pairs in all {
        let alike = sources.entry((pairs.targets, pairs.pairing)).or_default();
        alike.push(pairs.sources);
    }
    sources
        .into_iter()
        .map(|((targets, pairing), sources)| Pairs {
            sources: sources.into_iter().collect(),
            targets,
            pairing,
        })
}
