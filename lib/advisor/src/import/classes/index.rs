// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the cell of a pod, without trying every selector of its namespace.
//!
//! Each selector has *triggers*: labels without which it treats a pod like one that has no labels. A pod's cell
//! constrains the keys of all triggers, and all keys of the selectors that the pod triggers. So every selector matches
//! all pods of the cell or none, and the cell depends on no other pod.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
};

use dsi_engine::image::ContainerEntry;

use crate::import::{
    error::{Budget, ImportError},
    labels::Requirement,
    model::Bound,
    partition::{Cell, Constraint, Label},
    scopes::{Scope, Scopes},
    workload::is_generated,
};

/// The labels of a pod.
pub(super) type PodLabels<'a> = BTreeMap<&'a str, &'a str>;

/// How cells are written as `k8s_labels`, whose length is limited.
#[derive(Clone, Copy)]
pub(super) struct Form {
    /// The most tested values of a key that a cell lists to exclude them. With more, it requires the pod's own value.
    values: usize,
    /// The same for a key whose value a controller generates. The pod's own value is right only until the next rollout.
    generated: usize,
    /// Whether a cell excludes the triggers that can only add access. If not, a pod with further such labels has the
    /// access of the cell with most of its labels, and does not start if two cells have equally many.
    is_exact: bool,
}

/// The forms, from the best to the shortest.
pub(super) const FORMS: [Form; 4] = [
    Form::long(true),
    Form::short(true),
    Form::long(false),
    Form::short(false),
];

impl Form {
    const fn long(is_exact: bool) -> Self {
        Self {
            values: 32,
            generated: 128,
            is_exact,
        }
    }

    const fn short(is_exact: bool) -> Self {
        Self {
            values: 2,
            generated: 16,
            is_exact,
        }
    }

    /// The most keys that every cell constrains. An exact form has few, or the policy would grow with their square.
    fn max_keys(self) -> usize {
        if self.is_exact {
            64
        } else {
            ContainerEntry::MAX_LABELS as usize / 2
        }
    }
}

/// The selectors of one scope.
#[derive(Default)]
pub(super) struct Index<'a> {
    /// The tested values of each key. `None` stands for a test of its presence.
    tested: HashMap<&'a str, BTreeSet<Option<&'a str>>>,
    /// The selectors that require a label, by trigger.
    triggered: HashMap<Label<'a>, Vec<usize>>,
    /// The selectors that match a pod without labels. All that they test is a trigger.
    unconditional: Vec<usize>,
    /// The keys of the triggers that can remove access.
    pub restricting: BTreeSet<&'a str>,
    /// The keys of the other triggers.
    granting: BTreeSet<&'a str>,
}

/// The labels that a requirement names.
pub(super) fn labels_of(test: &Requirement) -> impl Iterator<Item = Label<'_>> {
    let values = test.values.iter().map(|value| Some(value.as_str()));
    let presence = test.values.is_empty().then_some(None);
    values.chain(presence).map(|value| (&*test.key, value))
}

impl<'a> Index<'a> {
    /// A label that at most this many selectors name is as good a trigger as any.
    const RARE: usize = 16;

    pub(crate) fn of(scope: &Scope, scopes: &Scopes<'a>) -> Self {
        let selectors =
            (scope.alternatives.iter()).map(|id| (*id, scopes.alternatives[*id].labels));
        let mut index = Self::default();
        let mut uses = HashMap::<Label<'_>, usize>::new();
        let tests = selectors.clone().flat_map(|(_, tests)| tests);
        for (key, value) in tests.flat_map(labels_of) {
            index.tested.entry(key).or_default().insert(value);
            *uses.entry((key, value)).or_default() += 1;
        }
        for (id, tests) in selectors {
            // Rare triggers give short lists, and keys with many values give few keys.
            let required = tests.iter().filter(|test| !test.negated);
            let trigger = required.min_by_key(|test| {
                let uses = labels_of(test).map(|label| uses[&label]);
                let values = index.tested[&*test.key].len();
                (
                    uses.fold(Self::RARE, usize::max),
                    Reverse(values),
                    &test.key,
                )
            });
            let Some(trigger) = trigger else {
                index.unconditional.push(id);
                (index.restricting).extend(tests.iter().map(|test| &*test.key));
                continue;
            };
            for label in labels_of(trigger) {
                index.triggered.entry(label).or_default().push(id);
            }
            match scope.bound {
                Bound::Narrow => index.granting.insert(&trigger.key),
                Bound::Wide => index.restricting.insert(&trigger.key),
            };
        }
        index
    }
}

/// All tests of one key.
#[derive(Clone)]
struct Tests<'a> {
    values: Rc<BTreeSet<&'a str>>,
    has_presence: bool,
}

/// The selectors of one namespace.
pub(super) struct Finder<'a, 'i> {
    scopes: &'i Scopes<'a>,
    indexes: &'i [&'i Index<'a>],
    form: Form,
    /// The keys that every cell constrains.
    keys: BTreeSet<&'a str>,
    /// The results of [`Self::tests`].
    tests: HashMap<&'a str, Option<Tests<'a>>>,
}

impl<'a, 'i> Finder<'a, 'i> {
    /// `None` if the selectors have too many keys for the form.
    pub(crate) fn new(
        scopes: &'i Scopes<'a>,
        indexes: &'i [&'i Index<'a>],
        form: Form,
    ) -> Option<Self> {
        let mut keys = BTreeSet::new();
        for index in indexes {
            let granting = form.is_exact.then_some(&index.granting);
            for key in index
                .restricting
                .iter()
                .chain(granting.into_iter().flatten())
            {
                keys.insert(*key);
                if keys.len() > form.max_keys() {
                    return None;
                }
            }
        }
        Some(Self {
            scopes,
            indexes,
            form,
            keys,
            tests: HashMap::new(),
        })
    }

    /// The cell of a pod, with the alternatives that match it.
    pub(crate) fn cell(
        &mut self,
        labels: &PodLabels<'a>,
        budget: &mut Budget,
    ) -> Result<Cell<'a>, ImportError> {
        let mut keys = self.keys.clone();
        let mut matched = Vec::new();
        for index in self.indexes {
            let triggers = labels
                .iter()
                .flat_map(|(key, value)| [(*key, Some(*value)), (*key, None)]);
            let triggered = triggers.filter_map(|label| index.triggered.get(&label));
            for id in triggered.flatten().chain(&index.unconditional) {
                let tests = self.scopes.alternatives[*id].labels;
                budget.spend(1 + tests.len())?;
                keys.extend(tests.iter().map(|test| &*test.key));
                if (tests.iter()).all(|test| test.accepts(labels.get(&*test.key).copied())) {
                    matched.push(*id);
                }
            }
        }
        budget.spend(self.indexes.len() + keys.len())?;
        let constraint = |key| (key, self.constraint(key, labels.get(key).copied()));
        Ok(Cell::new(keys.into_iter().map(constraint), matched))
    }

    /// Whether this many different cells that constrain only one key have all pods.
    pub(crate) fn is_covered_by(&mut self, cells: usize) -> bool {
        let Some(&key) = self.keys.first() else {
            return true;
        };
        let cases = |tests: Tests<'_>| tests.values.len() + usize::from(tests.has_presence) + 1;
        self.tests(key).map(cases) == Some(cells)
    }

    fn constraint(&mut self, key: &'a str, value: Option<&'a str>) -> Constraint<'a> {
        match (self.tests(key), value) {
            (None, Some(value)) => Constraint::Is(value),
            (Some(tests), Some(value)) if tests.values.contains(value) => Constraint::Is(value),
            (Some(tests), _) if !tests.has_presence => Constraint::Not(tests.values),
            (Some(tests), Some(_)) => Constraint::Other(tests.values),
            (_, None) => Constraint::Absent,
        }
    }

    /// `None` if the key has too many tested values to list.
    fn tests(&mut self, key: &'a str) -> Option<Tests<'a>> {
        let collect = || {
            let most = if is_generated(key) {
                self.form.generated
            } else {
                self.form.values
            };
            let mut values = BTreeSet::new();
            let mut has_presence = false;
            let tested = self
                .indexes
                .iter()
                .filter_map(|index| index.tested.get(key));
            for value in tested.flatten() {
                values.extend(*value);
                has_presence |= value.is_none();
                if values.len() > most {
                    return None;
                }
            }
            Some(Tests {
                values: Rc::new(values),
                has_presence,
            })
        };
        self.tests.entry(key).or_insert_with(collect).clone()
    }
}
