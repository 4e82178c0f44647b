// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which zone workload selectors give to a process of the default zone, and where two policies differ in that.
//!
//! Paths are compared as text: only a node knows which of them lead to the same file.

use super::answer::{Finding, Step};
use super::change::{Change, ChangeKind};
use super::compiled::{Compiled, Workloads};
use super::describe::Describer;
use super::nodes::node_classes;
use super::processes::{Job, describe_outcomes, jobs};
use super::question::Program;
use super::set::Set;
use crate::policy::ProcessFilter;
use dsi_engine::instance::ANY_USER;
use dsi_engine::workload::file_name;
use dsi_engine::{Policy, Reason, ScId, SnId};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

impl Compiled {
    /// Looks up a program's path among those that this policy's workloads name, for use in a question.
    pub(crate) fn program(&self, path: &str) -> Program {
        let mut paths = self.workloads.0.keys();
        paths
            .position(|named| named == path)
            .map_or(Program::Other, Program::Named)
    }

    /// The zones that the processes of a question enter, each with a description of those processes.
    pub(super) fn starts(
        &self,
        program: Program,
        whose: &ProcessFilter,
        becomes: Option<ScId>,
        node: Option<SnId>,
    ) -> BTreeMap<Finding, Vec<String>> {
        let path = match program {
            Program::Named(n) => Some(self.workloads.0.keys().nth(n).map_or("", String::as_str)),
            Program::Other => Some(""),
            Program::Any => None,
        };
        let on = |node| OnNode::of(self, node).starts(path, whose, becomes);
        if let Some(node) = node {
            return on(node);
        }
        let mut alike: BTreeMap<_, Set> = BTreeMap::new();
        for (node, nodes) in node_classes(&[self]) {
            for outcome in on(node) {
                let all = alike.entry(outcome).or_default();
                *all = all.union(&nodes);
            }
        }
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for ((finding, jobs), nodes) in alike {
            let jobs = on_nodes(jobs, &nodes, &Describer::of(&self.names));
            found.entry(finding).or_default().extend(jobs);
        }
        found
    }
}

/// Adds the nodes to descriptions of processes, unless they are all nodes.
fn on_nodes(jobs: Vec<String>, nodes: &Set, words: &Describer<'_>) -> Vec<String> {
    match words.on_nodes(nodes).trim_start() {
        "" => jobs,
        place if jobs.is_empty() => vec![place.to_owned()],
        place => jobs.iter().map(|job| format!("{job}, {place}")).collect(),
    }
}

/// The workload selectors of one node.
struct OnNode<'p> {
    policy: Policy<'p>,
    workloads: Cow<'p, Workloads>,
}

impl<'p> OnNode<'p> {
    fn of(compiled: &'p Compiled, node: SnId) -> Self {
        Self {
            policy: compiled.policy().on(node),
            workloads: match compiled.meta.has_node_limits() {
                true => Cow::Owned(Workloads::of(&compiled.image_on(node))),
                false => Cow::Borrowed(&compiled.workloads),
            },
        }
    }

    /// The zone that a process gets, and the rule; `None` if it stays in the default zone.
    fn selected(&self, job: &Job, path: &str) -> Option<(ScId, u32)> {
        let path = path.as_bytes();
        let selected = self
            .policy
            .workload(&job.instance(), &[file_name(path)], |named| named == path);
        selected.map(|selected| (selected.zone, selected.rule))
    }

    /// As [`Compiled::starts`], for the program at a path, or for any program.
    fn starts(
        &self,
        asked: Option<&str>,
        whose: &ProcessFilter,
        becomes: Option<ScId>,
    ) -> BTreeMap<Finding, Vec<String>> {
        let finding = |selected: Option<(ScId, u32)>| {
            let (zone, rule) = selected.unwrap_or((ScId::DEFAULT, 0));
            Finding {
                step: Step::Workload,
                reason: match becomes.map_or(selected.is_some(), |asked| {
                    [zone, self.policy.class_of(zone)].contains(&asked)
                }) {
                    true => Reason::None,
                    false => Reason::NoTransition,
                },
                rule,
                becomes: Some(zone),
            }
        };
        let of = |path: &str| -> Vec<(Job, Finding)> {
            let jobs = jobs(&[self.workloads.conditions(path)], whose).into_iter();
            let found = jobs.map(|job| (finding(self.selected(&job, path)), job));
            found.map(|(finding, job)| (job, finding)).collect()
        };
        let paths = self.workloads.0.keys();
        let mut found = describe_outcomes(&of(asked.unwrap_or_default()));
        for path in paths.filter(|path| asked.is_none() && !path.is_empty()) {
            let jobs = of(path);
            // Only the processes whose zone depends on this program's path are listed. The others get the same zone as
            // with any program.
            let by_path = |(job, is): &(Job, Finding)| *is != finding(self.selected(job, ""));
            let outcomes: BTreeSet<Finding> = jobs
                .iter()
                .filter(|job| by_path(job))
                .map(|job| job.1)
                .collect();
            let mut words = describe_outcomes(&jobs);
            for outcome in outcomes {
                let jobs = words.remove(&outcome).unwrap_or_default();
                let all = found.entry(outcome).or_default();
                all.extend(jobs.iter().map(|job| format!("path {path}, {job}")));
                all.extend(jobs.is_empty().then(|| format!("path {path}")));
            }
        }
        // No selector names the uids of accounts, so no job stands for them.
        if whose.user == ANY_USER && found.keys().any(|it| it.rule == 0) {
            for range in self.policy.meta().accounts().ranges() {
                let (first, last) = (range.first_user, range.last_user());
                let users = format!("users {first}-{last}, unless a workload selects them");
                found.insert(finding(Some((range.class(), range.rule))), vec![users]);
            }
        }
        if found.len() > 1 {
            let unnamed = found.values_mut().filter(|jobs| jobs.is_empty());
            unnamed.for_each(|jobs| jobs.push("any other".to_owned()));
        }
        found
    }
}

/// The processes that the new policy's workloads put into another zone than the old policy's.
pub(super) fn changes(before: &Compiled, after: &Compiled) -> Vec<Change> {
    let on = |node| changes_on(&OnNode::of(before, node), &OnNode::of(after, node));
    let words = Describer::of_both(&before.names, &after.names);
    let placed = by_nodes(before, after, on)
        .into_iter()
        .map(|(mut change, nodes)| {
            if let ChangeKind::Workload { jobs, .. } = &mut change.what {
                *jobs = on_nodes(std::mem::take(jobs), &nodes, &words);
            }
            change
        });
    placed.collect()
}

/// The changes that `on` finds on any node, in the order of their first occurrence, each with its nodes.
pub(super) fn by_nodes(
    before: &Compiled,
    after: &Compiled,
    on: impl Fn(SnId) -> Vec<Change>,
) -> Vec<(Change, Set)> {
    let (mut found, mut places) = (Vec::<(Change, Set)>::new(), BTreeMap::new());
    for (node, nodes) in node_classes(&[before, after]) {
        for change in on(node) {
            let place = *places.entry(change.clone()).or_insert(found.len());
            match found.get_mut(place) {
                Some((_, all)) => *all = all.union(&nodes),
                None => found.push((change, nodes.clone())),
            }
        }
    }
    found
}

fn changes_on(before: &OnNode<'_>, after: &OnNode<'_>) -> Vec<Change> {
    let (old, new) = (&before.workloads, &after.workloads);
    let paths: BTreeSet<&str> = old
        .0
        .keys()
        .chain(new.0.keys())
        .map(String::as_str)
        .collect();
    let same = |path: &str| old.0.get(path) == new.0.get(path);
    let same_without_path = same("");
    let mut changes = Vec::new();
    for path in paths {
        if same_without_path && same(path) {
            continue;
        }
        let zones = |selected: [Option<(ScId, u32)>; 2]| selected.map(|s| s.map(|(zone, _)| zone));
        let mut rules: BTreeMap<[Option<ScId>; 2], [BTreeSet<u32>; 2]> = BTreeMap::new();
        let mut found = Vec::new();
        for job in jobs(
            &[old.conditions(path), new.conditions(path)],
            &ProcessFilter::ANY,
        ) {
            let selected = |path| [before, after].map(|policy| policy.selected(&job, path));
            let here = selected(path);
            let outcome = zones(here);
            // A change that holds for any program is listed once, without a path.
            let is_listed =
                outcome[0] != outcome[1] && (path.is_empty() || outcome != zones(selected("")));
            if is_listed {
                for (rules, selected) in rules.entry(outcome).or_default().iter_mut().zip(here) {
                    rules.extend(selected.map(|(_, rule)| rule));
                }
            }
            found.push((job, is_listed.then_some(outcome)));
        }
        let mut words = describe_outcomes(&found);
        changes.extend(rules.into_iter().map(|(outcome, [before, after])| Change {
            what: ChangeKind::Workload {
                path: (!path.is_empty()).then(|| path.to_owned()),
                jobs: words.remove(&Some(outcome)).unwrap_or_default(),
                before: outcome[0],
                after: outcome[1],
            },
            before,
            after,
        }));
    }
    changes
}
