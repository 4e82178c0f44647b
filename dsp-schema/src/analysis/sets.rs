// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Spells addresses and ports with the names of a policy's sets.

use super::set::Set;
use super::space::network;
use crate::policy::expand::stored_network;
use crate::policy::{NamedSet, Network, PortRange};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A set with at most so many ranges costs little, and is named wherever it occurs.
pub(super) const SHORT_LIST: usize = 64;

/// The addresses of some networks.
pub(super) fn addresses_of(networks: &[Network]) -> Set {
    let addresses = |written: &Network| {
        let (first, bits) = stored_network(*written);
        network(first, bits)
    };
    networks.iter().map(addresses).collect()
}

/// The ports of some ranges.
pub(super) fn ports_of(ranges: &[PortRange]) -> Set {
    Set::of(ranges.iter().map(|&(a, b)| (a.into(), b.into())).collect())
}

/// What to call a set of numbers.
#[derive(Clone, Debug)]
enum Label {
    /// The name of a set, which replaces its members.
    Name(String),
    /// How a set has changed, which follows the members.
    Note(String),
}

/// The named sets of one kind, sorted by their first members.
#[derive(Clone, Debug)]
pub(super) struct Vocabulary(Vec<(Set, Label)>);

impl Vocabulary {
    /// The sets of a policy. If it is compared with an old one, a name stands only for a set that both agree on, or that
    /// only one has. The difference between two versions of a set gets a note.
    pub(super) fn of<T>(
        sets: &BTreeMap<String, NamedSet<T>>,
        before: Option<&BTreeMap<String, NamedSet<T>>>,
        numbers: fn(&[T]) -> Set,
    ) -> Self {
        let before = before.unwrap_or(sets);
        let removed = before.iter().filter(|(name, _)| !sets.contains_key(*name));
        let mut known = Vec::new();
        for (name, set) in sets.iter().chain(removed) {
            let now = numbers(&set.members);
            match before.get(name).map(|it| numbers(&it.members)) {
                Some(was) if was != now => known.extend([
                    (now.minus(&was), Label::Note(format!("added to {name}"))),
                    (was.minus(&now), Label::Note(format!("removed from {name}"))),
                    (now, Label::Name(format!("the new {name}"))),
                    (was, Label::Name(format!("the old {name}"))),
                ]),
                _ => known.push((now, Label::Name(name.clone()))),
            }
        }
        known.sort_by_key(|(set, _)| set.first());
        Self(known)
    }

    /// Spells the named sets that lie wholly within `set`, the largest first, and then its other members.
    pub(super) fn spell(&self, set: &Set, plain: impl Fn(&Set) -> Vec<String>) -> Vec<String> {
        let (mut spelt, mut rest) = (Vec::new(), set.clone());
        let starting_in = |&(first, last): &(u128, u128)| {
            let later = &self.0[self.0.partition_point(|(it, _)| it.first() < Some(first))..];
            later
                .iter()
                .take_while(move |(it, _)| it.first() <= Some(last))
        };
        let mut near = Vec::from_iter(set.ranges().iter().flat_map(starting_in));
        // Naming a long list within a few wide ranges would leave all of its gaps to be spelt.
        near.retain(|(members, _)| members.ranges().len() <= 2 * set.ranges().len() + SHORT_LIST);
        near.sort_by_cached_key(|(it, _)| Reverse(it.count()));
        for (members, label) in near {
            if rest.intersection(members).is_empty() || set.intersection(members) != *members {
                continue;
            }
            rest = rest.minus(members);
            match label {
                Label::Name(name) => spelt.push(name.clone()),
                Label::Note(note) => {
                    spelt.extend(plain(members).iter().map(|it| format!("{it} ({note})")));
                }
            }
        }
        spelt.extend(plain(&rest));
        spelt
    }
}
