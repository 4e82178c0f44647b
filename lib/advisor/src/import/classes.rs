// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Divides all possible pods into classes: those of one namespace that the same policies and rules select.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Gap, Remarks,
    error::{Budget, ImportError, at_most},
    labels::{NAME_LABEL, Selector, is_namespace_name},
    objects::Input,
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
    /// The NetworkPolicies that select the pods of this class.
    pub policies: Vec<usize>,
    /// The NetworkPolicy rules whose selectors name the class's pods as peers.
    pub peer_of: Vec<usize>,
}

/// The classes, grouped by namespace.
pub(super) fn of<'a>(
    input: &'a Input,
    remarks: &mut Remarks,
    budget: &mut Budget,
) -> Result<Vec<Class<'a>>, ImportError> {
    let mut names = namespaces(input);
    let peers = || input.rules.iter().flat_map(|rule| &rule.pods);
    let size = peers()
        .map(|pods| 1 + pods.labels.len() + pods.namespaces.as_ref().map_or(0, |it| it.0.len()));
    budget.spend((names.len() + 1) * (size.sum::<usize>() + input.policies.len()) * 3)?;
    report_unknown_labels(input, &names, remarks);

    let with_policies: BTreeSet<&str> = input
        .policies
        .iter()
        .map(|policy| &*policy.namespace)
        .collect();
    names.retain(|name| {
        let mut selectors = peers().filter_map(|pods| pods.namespaces.as_ref());
        *name == SYSTEM
            || with_policies.contains(name)
            || selectors.any(|(selector, _)| {
                selects(input, selector, name) != selects(input, selector, OTHERS)
            })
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
        for (matched, cells) in alike {
            let first_rule = input.policies.len();
            let (policies, rules) =
                matched.split_at(matched.partition_point(|id| *id < first_rule));
            classes.push(Class {
                namespace,
                cells,
                policies: policies.to_vec(),
                peer_of: rules.iter().map(|id| id - first_rule).collect(),
            });
        }
    }
    Ok(classes)
}

/// Every namespace that the input names.
fn namespaces(input: &Input) -> BTreeSet<&str> {
    let peers = input.rules.iter().flat_map(|rule| &rule.pods);
    let tests = peers.flat_map(|pods| &pods.namespaces).flat_map(|it| &it.0);
    let selected = tests
        .filter(|test| test.key == NAME_LABEL)
        .flat_map(|test| &test.values);
    let names = input.policies.iter().map(|policy| &policy.namespace);
    let names = names.chain(input.namespaces.keys()).chain(selected);
    let names = names
        .map(String::as_str)
        .filter(|name| is_namespace_name(name));
    names.chain([SYSTEM]).collect()
}

/// The predicates on a namespace's pods: one for each policy, then one for each rule.
fn predicates<'a>(input: &'a Input, namespace: &str) -> Vec<Predicate<'a>> {
    let mut predicates = Vec::new();
    for (id, policy) in input.policies.iter().enumerate() {
        if policy.namespace == namespace {
            let alternatives = vec![policy.pods.iter().collect()];
            predicates.push(Predicate { id, alternatives });
        }
    }
    for (index, rule) in input.rules.iter().enumerate() {
        let peers = rule.pods.iter().filter(|pods| match &pods.namespaces {
            Some((selector, _)) => selects(input, selector, namespace),
            None => input.policies[rule.policy].namespace == namespace,
        });
        predicates.push(Predicate {
            id: input.policies.len() + index,
            alternatives: peers.map(|pods| pods.labels.iter().collect()).collect(),
        });
    }
    predicates
}

/// Whether a selector certainly matches a namespace. A rule's peers only ever allow more traffic, so an uncertain match
/// counts as none.
fn selects(input: &Input, selector: &Selector, namespace: &str) -> bool {
    evaluate(input, selector, namespace) == Some(true)
}

/// Whether a selector matches a namespace; `None` if that depends on labels that the input lacks.
fn evaluate(input: &Input, selector: &Selector, namespace: &str) -> Option<bool> {
    let mut answer = Some(true);
    for test in selector {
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
    let mut uses_labels = false;
    for rule in &input.rules {
        for (selector, location) in rule.pods.iter().flat_map(|pods| &pods.namespaces) {
            uses_labels |= selector.iter().any(|test| test.key != NAME_LABEL);
            let is_unknown = |name: &&str| evaluate(input, selector, name).is_none();
            let others =
                (!is_complete && is_unknown(&OTHERS)).then_some("any that the input does not name");
            let unknown = some_of(names.iter().copied().filter(is_unknown).chain(others));
            if !unknown.is_empty() {
                remarks.not_expressed.push(Gap {
                    code: "namespace-labels",
                    location: Some(location.clone()),
                    message: format!(
                        "{}: the namespaceSelector does not match namespaces whose labels are unknown: {unknown}",
                        input.policies[rule.policy].name
                    ),
                    help: "add the output of `kubectl get namespace -o yaml` to the input",
                });
            }
        }
    }
    if uses_labels && is_complete {
        let note = "namespaces are selected by the labels that they have in the input; import again when those change, \
                    or when a namespace is added";
        remarks.notes.push(note.to_owned());
    }
}
