// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the namespaces to which each selector applies. Equal selectors are evaluated once.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    Gap, Remarks,
    error::{Budget, ImportError},
    labels::{NAME_LABEL, Requirement, is_namespace_name},
    model::{Bound, Group, Input, Pods},
    some_of,
};

/// The placeholder name for all Kubernetes namespaces that need no zones of their own.
pub(super) const OTHERS: &str = "*";
/// The system namespace, which every Kubernetes cluster has. It always gets its own zones, because its pods need system
/// permissions.
pub(super) const SYSTEM: &str = "kube-system";

/// A selector of pods' labels, within a scope.
pub(super) struct Alternative<'a> {
    pub scope: usize,
    pub labels: &'a [Requirement],
    /// The groups that have it, perhaps repeated.
    pub groups: Vec<usize>,
}

/// The alternatives that select their namespaces in the same way.
pub(super) struct Scope {
    pub bound: Bound,
    pub alternatives: Vec<usize>,
}

pub(super) struct Scopes<'a> {
    pub all: Vec<Scope>,
    pub alternatives: Vec<Alternative<'a>>,
    /// The alternatives of each group.
    pub of_group: Vec<Vec<usize>>,
    /// The namespaces that need zones of their own, and last [`OTHERS`]. Each has its scopes, in ascending order.
    pub namespaces: Vec<(&'a str, Vec<usize>)>,
    positions: HashMap<&'a str, usize>,
}

impl<'a> Scopes<'a> {
    pub(crate) fn of(
        input: &'a Input,
        remarks: &mut Remarks,
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let names = Namespaces::of(input);
        names.report_unknown_labels(remarks, budget)?;
        let mut scopes = Self {
            all: Vec::new(),
            alternatives: Vec::new(),
            of_group: vec![Vec::new(); input.groups.len()],
            namespaces: Vec::new(),
            positions: HashMap::new(),
        };
        let mut by_name: BTreeMap<_, _> = names.all.iter().map(|name| (*name, vec![])).collect();
        let mut scope_ids = HashMap::new();
        let mut alternative_ids = HashMap::new();
        for (index, group) in input.groups.iter().enumerate() {
            for pods in &group.pods {
                let key = (&pods.namespace, pods.namespace_tests(), group.bound);
                let scope = *scope_ids.entry(key).or_insert(scopes.all.len());
                if scope == scopes.all.len() {
                    scopes.all.push(Scope {
                        bound: group.bound,
                        alternatives: Vec::new(),
                    });
                    for name in names.selected(pods, group.bound, budget)? {
                        by_name.entry(name).or_default().push(scope);
                    }
                }
                let next = scopes.alternatives.len();
                let id = *alternative_ids.entry((scope, &pods.labels)).or_insert(next);
                if id == next {
                    scopes.all[scope].alternatives.push(id);
                    scopes.alternatives.push(Alternative {
                        scope,
                        labels: &pods.labels,
                        groups: Vec::new(),
                    });
                }
                scopes.alternatives[id].groups.push(index);
                scopes.of_group[index].push(id);
            }
        }
        let others = by_name.remove(OTHERS).unwrap_or_default();
        by_name.retain(|name, own| *name == SYSTEM || *own != others);
        scopes.namespaces = by_name.into_iter().chain([(OTHERS, others)]).collect();
        let names = scopes.namespaces.iter().map(|(name, _)| *name);
        scopes.positions = names.zip(0..).collect();
        Ok(scopes)
    }

    /// The item of [`Self::namespaces`] that has a namespace's pods.
    pub(crate) fn position(&self, namespace: &str) -> usize {
        let own = self.positions.get(namespace).copied();
        own.unwrap_or(self.namespaces.len() - 1)
    }
}

fn alternatives(input: &Input) -> impl Iterator<Item = (&Group, &Pods)> {
    (input.groups.iter()).flat_map(|group| group.pods.iter().map(move |pods| (group, pods)))
}

/// Every namespace that the input names, and [`OTHERS`].
struct Namespaces<'a> {
    input: &'a Input,
    all: BTreeSet<&'a str>,
    /// Those without a Namespace object.
    unlabelled: Vec<&'a str>,
    by_label: HashMap<(&'a str, &'a str), Vec<&'a str>>,
}

impl<'a> Namespaces<'a> {
    fn of(input: &'a Input) -> Self {
        let tests = alternatives(input).flat_map(|(_, pods)| pods.namespace_tests());
        let selected = tests
            .filter(|test| test.key == NAME_LABEL)
            .flat_map(|test| &test.values);
        let names = alternatives(input).flat_map(|(_, pods)| &pods.namespace);
        let names = names.chain(input.namespaces.keys()).chain(selected);
        let names = names
            .map(String::as_str)
            .filter(|name| is_namespace_name(name));
        let all: BTreeSet<_> = names.chain([SYSTEM, OTHERS]).collect();
        let mut by_label = HashMap::<_, Vec<_>>::new();
        for (name, labels) in &input.namespaces {
            for (key, value) in labels {
                let names = by_label.entry((key.as_str(), value.as_str())).or_default();
                names.push(name.as_str());
            }
        }
        let mut unlabelled = Vec::from_iter(all.iter().copied());
        unlabelled.retain(|name| !input.namespaces.contains_key(*name));
        Self {
            input,
            all,
            unlabelled,
            by_label,
        }
    }

    /// The namespaces in which a selector can have pods.
    fn selected(
        &self,
        pods: &'a Pods,
        bound: Bound,
        budget: &mut Budget,
    ) -> Result<Vec<&'a str>, ImportError> {
        let tests = pods.namespace_tests();
        let by_label = || {
            let test = tests.iter().find(|test| test.lists_values())?;
            let labels = test.values.iter().map(|value| (&*test.key, &**value));
            let labelled = labels.filter_map(|label| self.by_label.get(&label));
            let unlabelled = (bound == Bound::Wide).then_some(&self.unlabelled);
            Some(labelled.chain(unlabelled).flatten().copied().collect())
        };
        let candidates = self.named(pods).or_else(by_label);
        let mut names = candidates.unwrap_or_else(|| self.all.iter().copied().collect());
        budget.spend(names.len() * (1 + tests.len()) * 3)?;
        names.retain(|name| self.evaluate(pods, name).unwrap_or(bound == Bound::Wide));
        Ok(names)
    }

    /// The namespaces to which a selector is limited by name.
    fn named(&self, pods: &'a Pods) -> Option<Vec<&'a str>> {
        let mut tests = pods.namespace_tests().iter();
        let names = match &pods.namespace {
            Some(name) => vec![name],
            None => {
                let test = tests.find(|test| test.key == NAME_LABEL && test.lists_values())?;
                test.values.iter().collect()
            }
        };
        let names = names.into_iter().map(String::as_str);
        Some(names.filter(|name| self.all.contains(name)).collect())
    }

    /// Whether some pods are in a namespace; `None` if that depends on labels that the input lacks.
    fn evaluate(&self, pods: &Pods, namespace: &str) -> Option<bool> {
        if pods.namespace.as_ref().is_some_and(|own| own != namespace) {
            return Some(false);
        }
        let mut answer = Some(true);
        for test in pods.namespace_tests() {
            let value = match self.input.namespaces.get(namespace) {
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

    fn report_unknown_labels(
        &self,
        remarks: &mut Remarks,
        budget: &mut Budget,
    ) -> Result<(), ImportError> {
        // Nobody writes a manifest for `kube-system`, so an input that has one is an export of all namespaces.
        let is_complete = self.input.namespaces.contains_key(SYSTEM);
        let mut lists = HashMap::new();
        let mut reported = BTreeSet::new();
        for (group, pods) in alternatives(self.input) {
            let Some((selector, location)) = &pods.namespaces else {
                continue;
            };
            let name_tests = Vec::from_iter(selector.iter().filter(|test| test.key == NAME_LABEL));
            if name_tests.len() == selector.len() {
                continue;
            }
            let key = (&pods.namespace, name_tests);
            if !lists.contains_key(&key) {
                let names = self.named(pods).unwrap_or_else(|| self.unlabelled.clone());
                budget.spend(names.len() * selector.len() * 3)?;
                let is_unknown = |name: &&str| self.evaluate(pods, name).is_none();
                let others = (!is_complete && is_unknown(&OTHERS))
                    .then_some("any that the input does not name");
                let names = names.into_iter().filter(|name| *name != OTHERS);
                lists.insert(key.clone(), some_of(names.filter(is_unknown).chain(others)));
            }
            let unknown = &lists[&key];
            if unknown.is_empty()
                || !reported.insert((group.policy, location.line, unknown.clone()))
            {
                continue;
            }
            let effect = match group.bound {
                Bound::Narrow => "the namespaceSelector does not match",
                Bound::Wide => {
                    "the denies that depend on the selector, but not the allows, apply to"
                }
            };
            let policy = &self.input.policies[group.policy];
            remarks.not_expressed.push(Gap {
                code: "namespace-labels",
                location: Some(location.clone()),
                message: format!(
                    "{policy}: {effect} namespaces whose labels are unknown: {unknown}"
                ),
                help: "add the output of `kubectl get namespace -o yaml` to the input",
            });
        }
        if !lists.is_empty() && is_complete {
            let note = "namespaces are selected by the labels that they have in the input; import again when those change, \
                        or when a namespace is added; until then, no allow for labels applies to it, and every such deny does";
            remarks.notes.push(note.to_owned());
        }
        Ok(())
    }
}
