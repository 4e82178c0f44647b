// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The classes of an input without workloads: one for every combination of labels that the selectors tell apart.

use std::collections::{BTreeMap, BTreeSet};

use super::{Class, Classes};
use crate::import::{
    error::{Budget, ImportError},
    model::Input,
    partition::{self, Predicate},
    scopes::{OTHERS, Scopes},
    sets::Sets,
    some_of,
};

/// The maximum number of cells (sets of pods that no selector tells apart) in a namespace, and in all together.
const MAX_IN_NAMESPACE: usize = 1024;
const MAX_CELLS: usize = 4096;

pub(in crate::import) fn possible<'a>(
    input: &'a Input,
    scopes: &Scopes<'a>,
    budget: &mut Budget,
) -> Result<Classes<'a>, ImportError> {
    let mut all = Vec::new();
    let mut members = vec![Vec::new(); input.groups.len()];
    let mut ranges = Vec::new();
    let mut total = 0;
    // The number of cells and the position of the namespace with the most.
    let mut largest = (0, 0);
    for (position, (namespace, own)) in scopes.namespaces.iter().enumerate() {
        let predicates = predicates(scopes, own, budget)?;
        let Some(cells) = partition::cells(predicates, MAX_IN_NAMESPACE, budget)? else {
            let excess = format!("{MAX_IN_NAMESPACE} combinations of labels in");
            return Err(too_many(input, scopes, position, &excess));
        };
        total += cells.len();
        largest = largest.max((cells.len(), position));
        if total > MAX_CELLS {
            let excess = format!("{MAX_CELLS} combinations of a namespace and labels, such as in");
            return Err(too_many(input, scopes, largest.1, &excess));
        }
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for mut cell in cells {
            let groups = std::mem::take(&mut cell.matched);
            alike.entry(groups).or_default().push(cell);
        }
        ranges.push(all.len()..all.len() + alike.len());
        for (groups, cells) in alike {
            for group in groups {
                members[group].push(all.len());
            }
            all.push(Class {
                namespace,
                cells,
                workloads: Vec::new(),
                is_unknown: false,
            });
        }
    }
    // `drift` also uses these classes for an input with workloads, if the earlier import did.
    if input.rules.iter().any(|rule| !rule.named.is_empty()) {
        for workload in &input.workloads {
            for class in &mut all[ranges[scopes.position(&workload.namespace)].clone()] {
                budget.spend(class.cells.len())?;
                if (class.cells.iter()).any(|cell| cell.contains(&workload.labels)) {
                    class.workloads.push(workload);
                    break;
                }
            }
        }
    }
    let mut sets = Sets::new();
    let members = members.into_iter().map(|classes| sets.add(classes));
    Ok(Classes {
        all,
        members: members.map(|set| [vec![set], vec![set]]).collect(),
        sets,
    })
}

/// The predicates on the pods of a namespace with these scopes: one for each group that has any there.
fn predicates<'a>(
    scopes: &Scopes<'a>,
    own: &[usize],
    budget: &mut Budget,
) -> Result<Vec<Predicate<'a>>, ImportError> {
    let mut groups = BTreeMap::<usize, Vec<_>>::new();
    for id in own.iter().flat_map(|id| &scopes.all[*id].alternatives) {
        let alternative = &scopes.alternatives[*id];
        budget.spend(alternative.groups.len() * Budget::ALLOCATION)?;
        for group in &alternative.groups {
            let tests = alternative.labels.iter().collect();
            groups.entry(*group).or_default().push(tests);
        }
    }
    let predicate = |(id, alternatives)| Predicate { id, alternatives };
    Ok(groups.into_iter().map(predicate).collect())
}

/// The refusal, with the labels that are tested in a namespace and the policies that test them.
fn too_many(input: &Input, scopes: &Scopes<'_>, position: usize, excess: &str) -> ImportError {
    let (namespace, own) = &scopes.namespaces[position];
    let mut keys = BTreeSet::new();
    let mut policies = BTreeSet::new();
    for id in own.iter().flat_map(|id| &scopes.all[*id].alternatives) {
        let alternative = &scopes.alternatives[*id];
        keys.extend(alternative.labels.iter().map(|test| &test.key));
        if !alternative.labels.is_empty() {
            let groups = alternative.groups.iter();
            policies.extend(groups.map(|group| &input.policies[input.groups[*group].policy]));
        }
    }
    let mut reason = match *namespace {
        OTHERS => format!("the selectors distinguish more than {excess} every namespace"),
        _ => format!("the selectors distinguish more than {excess} the namespace {namespace}"),
    };
    if !keys.is_empty() {
        reason += &format!(
            " (labels: {}; policies: {})",
            some_of(keys),
            some_of(policies)
        );
    }
    ImportError::NeedsWorkloads(reason)
}
