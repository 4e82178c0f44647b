// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The classes of an input with workloads: one for each combination of tested labels that a workload has, and in each
//! namespace one for the pods without a tested label and one for all other pods.

use std::collections::{BTreeMap, BTreeSet};

use dsi_engine::image::ContainerEntry;

use super::{
    Class, Classes,
    index::{FORMS, Finder, Index, PodLabels, labels_of},
};
use crate::import::{
    Remarks,
    earlier::Earlier,
    error::{Budget, ImportError},
    labels::{Labels, Requirement, UNTESTED},
    model::{Bound, Input},
    partition::Cell,
    scopes::{OTHERS, SYSTEM, Scopes},
    sets::{SetId, Sets},
    some_of,
    workload::Workload,
};

/// A pod that needs a class. One without a workload stands for a zone of the earlier import, or for a selector.
struct Pod<'a> {
    labels: PodLabels<'a>,
    workload: Option<&'a Workload>,
}

impl<'a> Pod<'a> {
    fn new(labels: &'a Labels, workload: Option<&'a Workload>) -> Self {
        let labels = labels.iter().map(|(key, value)| (&**key, &**value));
        Self {
            labels: labels.collect(),
            workload,
        }
    }
}

pub(in crate::import) fn existing<'a>(
    input: &'a Input,
    scopes: &Scopes<'a>,
    earlier: Option<&'a Earlier>,
    remarks: &mut Remarks,
    budget: &mut Budget,
) -> Result<Classes<'a>, ImportError> {
    let mut pods = Vec::from_iter(scopes.namespaces.iter().map(|_| Vec::new()));
    for workload in &input.workloads {
        pods[scopes.position(&workload.namespace)].push(Pod::new(&workload.labels, Some(workload)));
    }
    for (namespace, labels) in earlier.iter().flat_map(|earlier| &earlier.pods) {
        pods[scopes.position(namespace)].push(Pod::new(labels, None));
    }
    let divider = Divider {
        scopes,
        indexes: (scopes.all.iter())
            .map(|scope| Index::of(scope, scopes))
            .collect(),
        earlier,
    };
    let mut by_namespace = Vec::new();
    for (position, pods) in pods.iter().enumerate() {
        by_namespace.push(divider.classes(position, pods, budget)?);
    }
    // Every cluster has workloads in `kube-system`. An input without them covers only some namespaces, so the selectors
    // are all that is known of the others, such as that of the DNS server.
    if earlier.is_none() && pods[scopes.position(SYSTEM)].is_empty() {
        let cells = by_namespace.iter().flatten().flat_map(|class| &class.cells);
        let matched: BTreeSet<usize> = cells.flat_map(|cell| &cell.matched).copied().collect();
        for position in (0..pods.len()).filter(|position| pods[*position].is_empty()) {
            let mut assumed = Vec::new();
            for id in divider.alternatives(position) {
                budget.spend(Budget::ALLOCATION)?;
                if !matched.contains(&id) {
                    assumed.extend(examples(scopes.alternatives[id].labels));
                }
            }
            by_namespace[position] = divider.classes(position, &assumed, budget)?;
        }
    }
    let all: Vec<_> = by_namespace.into_iter().flatten().collect();
    let mut sets = Sets::new();
    let selected = selected(scopes, &all, &mut sets, budget)?;
    if all.iter().any(|class| class.is_unknown) {
        report_unknown(input, scopes, &selected, remarks);
    }
    let members = scopes.of_group.iter().map(|alternatives| {
        [0, 1].map(|bound| alternatives.iter().map(|id| selected[*id][bound]).collect())
    });
    Ok(Classes {
        all,
        members: members.collect(),
        sets,
    })
}

/// Pods with just the labels that a selector requires, such that each listed value occurs.
fn examples(tests: &[Requirement]) -> impl Iterator<Item = Pod<'_>> {
    let required = || tests.iter().filter(|test| !test.negated);
    let first = required().filter_map(|test| labels_of(test).next());
    required().flat_map(labels_of).map(move |label| {
        let labels = first.clone().chain([label]);
        Pod {
            labels: labels
                .map(|(key, value)| (key, value.unwrap_or(UNTESTED)))
                .collect(),
            workload: None,
        }
    })
}

struct Divider<'a, 's> {
    scopes: &'s Scopes<'a>,
    /// The selectors, by scope.
    indexes: Vec<Index<'a>>,
    earlier: Option<&'a Earlier>,
}

impl<'a> Divider<'a, '_> {
    /// The alternatives that apply to a namespace.
    fn alternatives(&self, position: usize) -> impl Iterator<Item = usize> {
        let own = self.scopes.namespaces[position].1.iter();
        own.flat_map(|scope| self.scopes.all[*scope].alternatives.iter().copied())
    }

    /// The classes of a namespace, in the first form that is short enough.
    fn classes(
        &self,
        position: usize,
        pods: &[Pod<'a>],
        budget: &mut Budget,
    ) -> Result<Vec<Class<'a>>, ImportError> {
        let (namespace, own) = &self.scopes.namespaces[position];
        let indexes: Vec<_> = own.iter().map(|scope| &self.indexes[*scope]).collect();
        for form in FORMS {
            if let Some(mut finder) = Finder::new(self.scopes, &indexes, form)
                && let Some(classes) = self.divide(namespace, pods, &mut finder, budget)?
            {
                return Ok(classes);
            }
        }
        let keys = indexes.iter().flat_map(|index| &index.restricting);
        Err(ImportError::TooManyLabels {
            namespace: (*namespace).to_owned(),
            labels: some_of(keys.collect::<BTreeSet<_>>()),
        })
    }

    /// `None` if a cell is too long for `k8s_labels`.
    fn divide(
        &self,
        namespace: &'a str,
        pods: &[Pod<'a>],
        finder: &mut Finder<'a, '_>,
        budget: &mut Budget,
    ) -> Result<Option<Vec<Class<'a>>>, ImportError> {
        let class = |cell, is_unknown| Class {
            namespace,
            cells: vec![cell],
            workloads: Vec::new(),
            is_unknown,
        };
        let fits =
            |cell: &Cell<'_>| cell.selector(true).len() <= ContainerEntry::MAX_LABELS as usize;
        let mut by_labels = BTreeMap::new();
        for pod in pods {
            let cell = finder.cell(&pod.labels, budget)?;
            if !by_labels.contains_key(&cell.labels) && !fits(&cell) {
                return Ok(None);
            }
            let entry = by_labels.entry(cell.labels.clone());
            let own = entry.or_insert_with(|| class(cell, false));
            own.workloads.extend(pod.workload);
        }
        let inhabited = by_labels.remove(&Vec::new());
        let is_inhabited = inhabited.is_some();
        let plain = match inhabited {
            Some(class) => class,
            None => class(finder.cell(&PodLabels::new(), budget)?, false),
        };
        if !fits(&plain.cells[0]) {
            return Ok(None);
        }
        let mut classes: Vec<_> = by_labels.into_values().collect();
        let keys = |class: &Class<'_>| class.cells[0].keys();
        let with_one_key = classes
            .iter()
            .chain([&plain])
            .filter(|class| keys(class) == 1)
            .count();
        // A new workload must only add to the policy. So further classes do not make a namespace incomplete, and an
        // unknown class stays if the earlier import has it.
        let is_complete = keys(&plain) == 0
            || finder.is_covered_by(with_one_key)
                && !(self.earlier).is_some_and(|earlier| earlier.has_zone_for_all(namespace));
        let mut matched = plain.cells[0].matched.clone();
        matched.retain(|id| self.scopes.alternatives[*id].labels.is_empty());
        // The class without tested labels is where most new applications start. It is left out only where it would be
        // a third zone for one workload.
        if is_complete || is_inhabited || classes.len() > 1 || [SYSTEM, OTHERS].contains(&namespace)
        {
            classes.push(plain);
        }
        if !is_complete {
            classes.push(class(Cell::new([], matched), true));
        }
        Ok(Some(classes))
    }
}

/// The classes of each alternative, by bound.
fn selected(
    scopes: &Scopes<'_>,
    classes: &[Class<'_>],
    sets: &mut Sets,
    budget: &mut Budget,
) -> Result<Vec<[SetId; 2]>, ImportError> {
    let mut matched = vec![Vec::new(); scopes.alternatives.len()];
    let mut unknown = vec![Vec::new(); scopes.all.len()];
    for (index, class) in classes.iter().enumerate() {
        for id in &class.cells[0].matched {
            matched[*id].push(index);
        }
        if class.is_unknown {
            for scope in &scopes.namespaces[scopes.position(class.namespace)].1 {
                unknown[*scope].push(index);
            }
        }
    }
    let mut selected = Vec::new();
    for (alternative, classes) in scopes.alternatives.iter().zip(matched) {
        // No wide rule has a narrow group.
        let possible = match scopes.all[alternative.scope].bound {
            Bound::Narrow => &[][..],
            Bound::Wide => &unknown[alternative.scope],
        };
        budget.spend(possible.len() * 4)?;
        let wide = [&classes[..], possible].concat();
        selected.push([sets.add(classes), sets.add(wide)]);
    }
    Ok(selected)
}

fn report_unknown(
    input: &Input,
    scopes: &Scopes<'_>,
    selected: &[[SetId; 2]],
    remarks: &mut Remarks,
) {
    let note = "a pod with a new combination of labels starts in NAMESPACE.unknown, which has only the access that all \
                pods of the namespace have; `dsictl policy drift` reports it";
    remarks.notes.push(note.to_owned());
    let unmatched = (scopes.alternatives.iter().zip(selected))
        .filter(|(alternative, [sure, _])| !alternative.labels.is_empty() && *sure == SetId::EMPTY);
    let groups = unmatched.flat_map(|(alternative, _)| &alternative.groups);
    let policies = groups.map(|group| &input.policies[input.groups[*group].policy]);
    let policies: BTreeSet<_> = policies.collect();
    if !policies.is_empty() {
        remarks.notes.push(format!(
            "no workload matches a selector of {}; if such pods exist, add them to the input",
            some_of(policies)
        ));
    }
}
