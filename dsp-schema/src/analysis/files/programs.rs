// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the programs that the zones of two policies list by their paths.

use super::answer::always;
use super::difference::{FileChange, FileSubject};
use crate::analysis::{Compiled, Outcome};
use crate::policy::FilePath;
use dsi_engine::ScId;
use dsi_engine::files::{Access, FileMode};
use std::collections::{BTreeMap, BTreeSet};

/// A zone's program paths in one policy, each with its rule.
type Listed<'p> = BTreeMap<&'p FilePath, u32>;

/// The changes of each zone that lists a path in either policy. A pin or a signature can still approve what is denied here.
pub(super) fn changes(policies: [&Compiled; 2]) -> impl Iterator<Item = FileChange> {
    let mut zones: BTreeMap<ScId, [Listed<'_>; 2]> = BTreeMap::new();
    for (side, policy) in policies.into_iter().enumerate() {
        for (rule, zone, listed) in policy.model.program_paths() {
            zones.entry(zone).or_default()[side].insert(&listed.path, rule.id);
        }
    }
    zones
        .into_iter()
        .flat_map(move |(zone, lists)| of_zone(policies, zone, &lists))
}

fn of_zone(policies: [&Compiled; 2], zone: ScId, lists: &[Listed<'_>; 2]) -> Vec<FileChange> {
    let unlisted = [0, 1].map(|side| match policies[side].model.file_mode_of(zone) {
        _ if policies[side].policy().programs(zone).is_some() => Outcome::Denied,
        _ if lists[side].is_empty() => Outcome::Allowed,
        FileMode::StrictAudit => Outcome::Told,
        _ => Outcome::Denied,
    });
    let change = |outcomes| FileChange {
        is_own: false,
        subject: FileSubject::Zone(zone),
        accesses: vec![Access::Execute],
        outcomes: Some(outcomes),
        space: always(),
        whole: always(),
        rules: Default::default(),
        paths: Vec::new(),
    };
    let mut found = BTreeMap::new();
    for path in BTreeSet::from_iter(lists.iter().flat_map(Listed::keys)) {
        let rules = lists
            .each_ref()
            .map(|list| path.ancestors().find_map(|it| list.get(&it).copied()));
        let outcomes = [0, 1].map(|side| rules[side].map_or(unlisted[side], |_| Outcome::Allowed));
        if outcomes[0] != outcomes[1] {
            let change = found.entry(outcomes).or_insert_with(|| change(outcomes));
            change.paths.push((*path).clone());
            for (all, rule) in change.rules.iter_mut().zip(rules) {
                all.extend(rule);
            }
        }
    }
    let others = (unlisted[0] != unlisted[1]).then(|| change(unlisted));
    others.into_iter().chain(found.into_values()).collect()
}
