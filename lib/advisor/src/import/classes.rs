// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Divides all possible pods into classes: those of one namespace that the same policies and rules select.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Gap, Remarks,
    error::{Budget, ImportError, at_most},
    labels::{NAME_LABEL, is_namespace_name},
    model::{Bound, Group, Input, Pods},
    partition::{self, Cell, Predicate},
    some_of,
};

/// The placeholder name for all Kubernetes namespaces that need no zones of their own.
pub(super) const OTHERS: &str = "*";
/// The system namespace, which every Kubernetes cluster has. It always gets its own zones, because its pods need system
/// permissions.
pub(super) const SYSTEM: &str = "kube-system";
/// The maximum number of cells (sets of pods that no selector tells apart) in all namespaces together.
const MAX_CELLS: usize = 4096;

#[derive(Debug)]
pub(super) struct Class<'a> {
    pub namespace: &'a str,
    pub cells: Vec<Cell<'a>>,
    /// The groups to which the class's pods belong.
    pub groups: Vec<usize>,
}

impl Class<'_> {
    /// The policies that apply to the class's pods, perhaps repeated.
    pub(crate) fn policies<'i>(&self, input: &'i Input) -> impl Iterator<Item = &'i String> {
        let groups = self.groups.iter().map(|group| &input.groups[*group]);
        (groups.filter(|it| it.is_subject)).map(|it| &input.policies[it.policy])
    }
}

/// The classes, grouped by namespace.
pub(super) fn of<'a>(
    input: &'a Input,
    remarks: &mut Remarks,
    budget: &mut Budget,
) -> Result<Vec<Class<'a>>, ImportError> {
    let mut names = namespaces(input);
    let size =
        alternatives(input).map(|(_, pods)| 1 + pods.labels.len() + pods.namespace_tests().len());
    budget.spend((names.len() + 1) * size.sum::<usize>() * 3)?;
    report_unknown_labels(input, &names, remarks);

    names.retain(|name| {
        let differs = |(group, pods)| {
            selects(input, group, pods, name) != selects(input, group, pods, OTHERS)
        };
        *name == SYSTEM || alternatives(input).any(differs)
    });

    let (mut classes, mut count) = (Vec::new(), 0);
    for namespace in names.into_iter().chain([OTHERS]) {
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for mut cell in partition::cells(namespace, predicates(input, namespace), budget)? {
            count += 1;
            alike
                .entry(std::mem::take(&mut cell.matched))
                .or_default()
                .push(cell);
        }
        at_most(count, MAX_CELLS, "combinations of a namespace and labels")?;
        classes.extend(alike.into_iter().map(|(groups, cells)| Class {
            namespace,
            cells,
            groups,
        }));
    }
    Ok(classes)
}

fn alternatives(input: &Input) -> impl Iterator<Item = (&Group, &Pods)> {
    (input.groups.iter()).flat_map(|group| group.pods.iter().map(move |pods| (group, pods)))
}

/// Every namespace that the input names.
fn namespaces(input: &Input) -> BTreeSet<&str> {
    let tests = alternatives(input).flat_map(|(_, pods)| pods.namespace_tests());
    let selected = tests
        .filter(|test| test.key == NAME_LABEL)
        .flat_map(|test| &test.values);
    let names = alternatives(input).flat_map(|(_, pods)| &pods.namespace);
    let names = names.chain(input.namespaces.keys()).chain(selected);
    let names = names
        .map(String::as_str)
        .filter(|name| is_namespace_name(name));
    names.chain([SYSTEM]).collect()
}

/// The predicates on a namespace's pods: one for each group that has any there.
fn predicates<'a>(input: &'a Input, namespace: &str) -> Vec<Predicate<'a>> {
    let predicate = |(id, group): (usize, &'a Group)| {
        let pods = group
            .pods
            .iter()
            .filter(|pods| selects(input, group, pods, namespace));
        let alternatives: Vec<_> = pods.map(|pods| pods.labels.iter().collect()).collect();
        (!alternatives.is_empty()).then_some(Predicate { id, alternatives })
    };
    input
        .groups
        .iter()
        .enumerate()
        .filter_map(predicate)
        .collect()
}

fn selects(input: &Input, group: &Group, pods: &Pods, namespace: &str) -> bool {
    evaluate(input, pods, namespace).unwrap_or(group.bound == Bound::Wide)
}

/// Whether some pods are in a namespace; `None` if that depends on labels that the input lacks.
fn evaluate(input: &Input, pods: &Pods, namespace: &str) -> Option<bool> {
    if pods.namespace.as_ref().is_some_and(|own| own != namespace) {
        return Some(false);
    }
    let mut answer = Some(true);
    for test in pods.namespace_tests() {
        let value = match input.namespaces.get(namespace) {
            _ if test.key == NAME_LABEL => Some(namespace),
            Some(labels) => labels.get(&test.key).map(String::as_str),
            None => {
                answer = None;
                continue;
            }
        };
        if !test.accepts(value) {
            return Some(false);
        }
    }
    answer
}

fn report_unknown_labels(input: &Input, names: &BTreeSet<&str>, remarks: &mut Remarks) {
    // Nobody writes a manifest for `kube-system`, so an input that has one is an export of all namespaces.
    let is_complete = input.namespaces.contains_key(SYSTEM);
    let (mut uses_labels, mut reported) = (false, BTreeSet::new());
    for (group, pods) in alternatives(input) {
        let Some((selector, location)) = &pods.namespaces else {
            continue;
        };
        uses_labels |= selector.iter().any(|test| test.key != NAME_LABEL);
        let is_unknown = |name: &&str| evaluate(input, pods, name).is_none();
        let others =
            (!is_complete && is_unknown(&OTHERS)).then_some("any that the input does not name");
        let unknown = some_of(names.iter().copied().filter(is_unknown).chain(others));
        if unknown.is_empty() || !reported.insert((group.policy, location.line, unknown.clone())) {
            continue;
        }
        let effect = match group.bound {
            Bound::Narrow => "the namespaceSelector does not match",
            Bound::Wide => "the denies that depend on the selector, but not the allows, apply to",
        };
        let policy = &input.policies[group.policy];
        remarks.not_expressed.push(Gap {
            code: "namespace-labels",
            location: Some(location.clone()),
            message: format!("{policy}: {effect} namespaces whose labels are unknown: {unknown}"),
            help: "add the output of `kubectl get namespace -o yaml` to the input",
        });
    }
    if uses_labels && is_complete {
        let note = "namespaces are selected by the labels that they have in the input; import again when those change, \
                    or when a namespace is added; until then, no allow for labels applies to it, and every such deny does";
        remarks.notes.push(note.to_owned());
    }
}
