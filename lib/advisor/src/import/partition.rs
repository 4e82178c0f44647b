// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Splits the pods of a namespace into disjoint cells, such that each selector matches all pods of a cell or none, and
//! writes cells as `k8s_labels`.
//!
//! The cells are the leaves of a decision tree that tests one label at each level, and only labels that still matter.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use super::{
    error::{Budget, ImportError},
    labels::{Labels, Requirement},
};

/// A numbered condition on a pod, which holds if the pod meets all requirements of any alternative.
pub(super) struct Predicate<'a> {
    pub id: usize,
    pub alternatives: Vec<Vec<&'a Requirement>>,
}

/// What a cell's pods have in common about one label.
#[derive(Clone, Debug)]
pub(super) enum Constraint<'a> {
    Is(&'a str),
    /// The pod has the label, with a value other than the listed ones.
    Other(Rc<BTreeSet<&'a str>>),
    Absent,
    /// The pod lacks the label, or has a value other than the listed ones.
    Not(Rc<BTreeSet<&'a str>>),
}

/// A label that a cell's pods have: its key, and its value if they share one.
pub(super) type Label<'a> = (&'a str, Option<&'a str>);

#[derive(Clone, Debug, Default)]
pub(super) struct Cell<'a> {
    constraints: BTreeMap<&'a str, Constraint<'a>>,
    /// The labels that the cell's pods have. No two cells of a namespace have the same labels.
    pub labels: Vec<Label<'a>>,
    /// The numbers of the predicates that hold for the cell's pods.
    pub matched: Vec<usize>,
}

/// `None` if there are more cells than `limit`.
pub(super) fn cells<'a>(
    predicates: Vec<Predicate<'a>>,
    limit: usize,
    budget: &mut Budget,
) -> Result<Option<Vec<Cell<'a>>>, ImportError> {
    let mut cells = Vec::new();
    let mut pending = vec![(Cell::default(), predicates)];
    while let Some((mut cell, mut open)) = pending.pop() {
        open.retain(|predicate| {
            let holds = predicate.alternatives.iter().any(Vec::is_empty);
            cell.matched.extend(holds.then_some(predicate.id));
            !holds && !predicate.alternatives.is_empty()
        });
        let Some((key, branches)) = next_label(&open, budget)? else {
            cell.matched.sort_unstable();
            cell.labels.sort_unstable();
            cells.push(cell);
            continue;
        };
        if cells.len() + pending.len() + branches.len() > limit {
            return Ok(None);
        }
        let size = requirements(&open).count() + cell.constraints.len();
        budget.spend(branches.len() * (size * 5 + cell.matched.len()))?;
        for constraint in branches {
            let value = match constraint {
                Constraint::Is(value) => Some(value),
                // `*` stands for any other label value, because no selector can list `*`.
                Constraint::Other(_) => Some("*"),
                Constraint::Absent | Constraint::Not(_) => None,
            };
            let mut branch = cell.clone();
            branch.constrain(key, constraint);
            let open = open
                .iter()
                .filter_map(|predicate| predicate.given(key, value));
            pending.push((branch, open.collect()));
        }
    }
    Ok(Some(cells))
}

fn requirements<'a>(open: &[Predicate<'a>]) -> impl Iterator<Item = &'a Requirement> {
    let alternatives = open.iter().flat_map(|predicate| &predicate.alternatives);
    alternatives.flatten().copied()
}

/// The pod label that the undecided predicates test most often, and the cases of its value that they distinguish.
fn next_label<'a>(
    open: &[Predicate<'a>],
    budget: &mut Budget,
) -> Result<Option<(&'a str, Vec<Constraint<'a>>)>, ImportError> {
    budget.spend(requirements(open).count() * 5 * Budget::ALLOCATION)?;
    let mut uses = BTreeMap::<&str, usize>::new();
    for requirement in requirements(open) {
        *uses.entry(&requirement.key).or_default() += 1;
    }
    let Some((key, _)) = uses.into_iter().min_by_key(|(_, uses)| Reverse(*uses)) else {
        return Ok(None);
    };
    let tests = || requirements(open).filter(|test| test.key == key);
    budget.spend(tests().map(|test| test.values.len() * 5).sum())?;
    let values = tests().flat_map(|test| &test.values).map(String::as_str);
    let values = Rc::new(values.collect::<BTreeSet<_>>());
    let mut branches: Vec<_> = values.iter().copied().map(Constraint::Is).collect();
    match tests().any(|test| test.values.is_empty()) {
        true => branches.extend([Constraint::Other(values), Constraint::Absent]),
        false => branches.push(Constraint::Not(values)),
    }
    Ok(Some((key, branches)))
}

impl<'a> Predicate<'a> {
    /// What remains of the predicate once a label's value is known; `None` if the predicate can no longer hold.
    fn given(&self, key: &str, value: Option<&str>) -> Option<Self> {
        let is_possible = |tests: &&Vec<&Requirement>| {
            tests
                .iter()
                .all(|test| test.key != key || test.accepts(value))
        };
        let rest = |tests: &Vec<&'a Requirement>| {
            tests
                .iter()
                .copied()
                .filter(|test| test.key != key)
                .collect()
        };
        let alternatives: Vec<_> = self
            .alternatives
            .iter()
            .filter(is_possible)
            .map(rest)
            .collect();
        (!alternatives.is_empty()).then_some(Self {
            id: self.id,
            alternatives,
        })
    }
}

impl<'a> Cell<'a> {
    /// `constraints` must be in the order of their keys.
    pub(crate) fn new(
        constraints: impl IntoIterator<Item = (&'a str, Constraint<'a>)>,
        matched: Vec<usize>,
    ) -> Self {
        let mut cell = Self {
            matched,
            ..Self::default()
        };
        for (key, constraint) in constraints {
            cell.constrain(key, constraint);
        }
        cell
    }

    fn constrain(&mut self, key: &'a str, constraint: Constraint<'a>) {
        match constraint {
            Constraint::Is(value) => self.labels.push((key, Some(value))),
            Constraint::Other(_) => self.labels.push((key, None)),
            Constraint::Absent | Constraint::Not(_) => {}
        }
        self.constraints.insert(key, constraint);
    }

    /// The number of keys that the cell constrains.
    pub(crate) fn keys(&self) -> usize {
        self.constraints.len()
    }

    /// Whether a pod with exactly these labels is in the cell.
    pub(crate) fn contains(&self, labels: &Labels) -> bool {
        self.constraints.iter().all(|(key, constraint)| {
            match (constraint, labels.get(*key).map(String::as_str)) {
                (Constraint::Is(own), value) => value == Some(own),
                (Constraint::Other(not) | Constraint::Not(not), Some(it)) => !not.contains(it),
                (Constraint::Other(_), None) | (Constraint::Absent, Some(_)) => false,
                (Constraint::Absent | Constraint::Not(_), None) => true,
            }
        })
    }

    /// Whether some pod of the cell has these labels.
    fn may_have(&self, labels: &[Label<'_>]) -> bool {
        labels
            .iter()
            .all(|(key, value)| match self.constraints.get(key) {
                None => true,
                Some(Constraint::Is(own)) => value.is_none_or(|value| value == *own),
                Some(Constraint::Absent) => false,
                Some(Constraint::Other(not) | Constraint::Not(not)) => {
                    value.is_none_or(|value| !not.contains(value))
                }
            })
    }

    /// Whether every pod of the cell has these labels.
    fn has(&self, labels: &[Label<'_>]) -> bool {
        labels
            .iter()
            .all(|(key, value)| match self.constraints.get(key) {
                Some(Constraint::Is(own)) => value.is_none_or(|value| value == *own),
                Some(Constraint::Other(_)) => value.is_none(),
                _ => false,
            })
    }

    /// The cell's labels as `k8s_labels`. With `negations`, this selects exactly the cell; without, other cells too.
    pub(crate) fn selector(&self, negations: bool) -> String {
        let mut items = Vec::new();
        for (key, value) in &self.labels {
            items.push(value.map_or_else(|| (*key).to_owned(), |value| format!("{key}={value}")));
        }
        for (key, constraint) in self.constraints.iter().filter(|_| negations) {
            match constraint {
                Constraint::Is(_) => {}
                Constraint::Absent => items.push(format!("!{key}")),
                Constraint::Other(not) | Constraint::Not(not) => {
                    items.extend(not.iter().map(|value| format!("{key}!={value}")));
                }
            }
        }
        items.join(",")
    }
}

/// The `k8s_labels` that put each cell of a namespace into its zone, as pairs of zone and text.
///
/// Of the workloads that match a pod, the one with the most requirements wins. So a cell needs no negations if every
/// cell of another zone that it would then overlap has more labels, and it needs no workload if a shorter one of its
/// zone wins for all its pods.
pub(super) fn workloads(
    mut cells: Vec<(usize, &Cell<'_>)>,
    budget: &mut Budget,
) -> Result<Vec<(usize, String)>, ImportError> {
    cells.sort_by_key(|(_, cell)| (cell.labels.len(), &cell.labels));
    let labels: usize = cells.iter().map(|(_, cell)| cell.labels.len()).sum();
    budget.spend(cells.len() * labels)?;
    // The cells so far that have a workload without negations. Cells with more labels cannot overlap the current cell
    // from another zone.
    let mut short: Vec<(usize, &Cell<'_>)> = Vec::new();
    let mut workloads = Vec::new();
    for &(zone, cell) in &cells {
        let overlapping = short
            .iter()
            .filter(|(other, them)| *other != zone && cell.may_have(&them.labels));
        let rival = overlapping.map(|(_, them)| them.labels.len()).max();
        let covers = |(other, them): &(usize, &Cell<'_>)| {
            *other == zone && Some(them.labels.len()) > rival && cell.has(&them.labels)
        };
        if short.iter().any(covers) {
            continue;
        }
        let needs_negations = cells.iter().any(|(other, them)| {
            *other != zone && them.labels.len() <= cell.labels.len() && them.may_have(&cell.labels)
        });
        if !needs_negations {
            short.push((zone, cell));
        }
        let selector = cell.selector(needs_negations);
        budget.spend(selector.len())?;
        workloads.push((zone, selector));
    }
    Ok(workloads)
}
