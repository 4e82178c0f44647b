// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Sets of classes of pods, a table that numbers them, and an index of pairs of them.

use std::{collections::HashMap, rc::Rc};

use super::error::{Budget, ImportError};

/// A set of classes in [`Sets`]. Equal sets have equal numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SetId(usize);

impl SetId {
    pub const EMPTY: Self = Self(0);
}

/// Thousands of rules share a few large sets, so each operation on two sets is computed once.
pub(super) struct Sets {
    members: Vec<Rc<[usize]>>,
    ids: HashMap<Rc<[usize]>, SetId>,
    intersections: HashMap<(SetId, SetId), SetId>,
    differences: HashMap<(SetId, SetId), SetId>,
}

impl Sets {
    /// The cost of a member of a new set, in elementary steps.
    const MEMBER: usize = 4;

    pub(crate) fn new() -> Self {
        let mut sets = Self {
            members: Vec::new(),
            ids: HashMap::new(),
            intersections: HashMap::new(),
            differences: HashMap::new(),
        };
        sets.add(Vec::new());
        sets
    }

    /// The members, in ascending order.
    pub(crate) fn get(&self, set: SetId) -> &[usize] {
        &self.members[set.0]
    }

    pub(crate) fn contains(&self, set: SetId, class: usize) -> bool {
        self.get(set).binary_search(&class).is_ok()
    }

    pub(crate) fn add(&mut self, mut members: Vec<usize>) -> SetId {
        members.sort_unstable();
        members.dedup();
        *self.ids.entry(members.into()).or_insert_with_key(|key| {
            self.members.push(Rc::clone(key));
            SetId(self.members.len() - 1)
        })
    }

    pub(crate) fn union(
        &mut self,
        sets: &[SetId],
        budget: &mut Budget,
    ) -> Result<SetId, ImportError> {
        if let [only] = sets {
            return Ok(*only);
        }
        let members = || sets.iter().flat_map(|set| self.get(*set));
        budget.spend(members().count() * Self::MEMBER)?;
        let members = members().copied().collect();
        Ok(self.add(members))
    }

    pub(crate) fn intersection(
        &mut self,
        a: SetId,
        b: SetId,
        budget: &mut Budget,
    ) -> Result<SetId, ImportError> {
        budget.spend(3)?;
        let mut pair = [a, b];
        pair.sort_unstable_by_key(|set| (self.get(*set).len(), *set));
        let [small, large] = pair;
        if small == large || small == SetId::EMPTY {
            return Ok(small);
        }
        if let Some(known) = self.intersections.get(&(small, large)) {
            return Ok(*known);
        }
        budget.spend(self.get(small).len() * Self::MEMBER)?;
        let mut members = self.get(small).to_vec();
        members.retain(|class| self.contains(large, *class));
        let common = self.add(members);
        self.intersections.insert((small, large), common);
        Ok(common)
    }

    pub(crate) fn difference(
        &mut self,
        a: SetId,
        b: SetId,
        budget: &mut Budget,
    ) -> Result<SetId, ImportError> {
        let common = self.intersection(a, b, budget)?;
        if common == a {
            return Ok(SetId::EMPTY);
        }
        if let Some(known) = self.differences.get(&(a, common)) {
            return Ok(*known);
        }
        budget.spend(self.get(a).len() * Self::MEMBER)?;
        let mut members = self.get(a).to_vec();
        members.retain(|class| !self.contains(common, *class));
        let rest = self.add(members);
        self.differences.insert((a, common), rest);
        Ok(rest)
    }
}

/// Finds the items whose two sets overlap two given ones, without trying every item.
pub(super) struct PairIndex([Side; 2]);

#[derive(Default)]
struct Side {
    items: HashMap<SetId, Vec<usize>>,
    /// For each class, the sets that contain it, and the number of their items.
    classes: HashMap<usize, (Vec<SetId>, usize)>,
    /// The results of [`Self::cost`].
    costs: HashMap<SetId, usize>,
}

impl PairIndex {
    pub(crate) fn of(
        items: impl IntoIterator<Item = (usize, [SetId; 2])>,
        sets: &Sets,
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let mut sides = [Side::default(), Side::default()];
        for (item, pair) in items {
            for (side, set) in sides.iter_mut().zip(pair) {
                side.items.entry(set).or_default().push(item);
            }
        }
        for side in &mut sides {
            for (set, items) in &side.items {
                budget.spend(sets.get(*set).len() * Sets::MEMBER)?;
                for class in sets.get(*set) {
                    let (containing, count) = side.classes.entry(*class).or_default();
                    containing.push(*set);
                    *count += items.len();
                }
            }
        }
        Ok(Self(sides))
    }

    /// The items that overlap one set of the pair, whichever has fewer, in ascending order. The caller checks the other.
    pub(crate) fn candidates(
        &mut self,
        pair: [SetId; 2],
        sets: &Sets,
        budget: &mut Budget,
    ) -> Result<Vec<usize>, ImportError> {
        let costs = [0, 1].map(|side| self.0[side].cost(pair[side], sets));
        let cheaper = usize::from(costs[1] < costs[0]);
        let side = &self.0[cheaper];
        let classes = sets.get(pair[cheaper]).iter();
        let entries = classes.filter_map(|class| side.classes.get(class));
        let mut overlapping: Vec<SetId> = entries.flat_map(|(sets, _)| sets).copied().collect();
        budget.spend(sets.get(pair[cheaper]).len() + overlapping.len())?;
        overlapping.sort_unstable();
        overlapping.dedup();
        let items = overlapping.iter().flat_map(|set| &side.items[set]);
        let mut items: Vec<usize> = items.copied().collect();
        budget.spend(items.len())?;
        items.sort_unstable();
        items.dedup();
        Ok(items)
    }
}

impl Side {
    /// An upper bound on the work of listing the items that overlap a set.
    fn cost(&mut self, set: SetId, sets: &Sets) -> usize {
        *self.costs.entry(set).or_insert_with(|| {
            let items = |class| self.classes.get(class).map_or(0, |(_, count)| *count);
            sets.get(set).iter().map(|class| 1 + items(class)).sum()
        })
    }
}
