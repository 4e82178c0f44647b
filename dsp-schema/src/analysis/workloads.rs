// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which zone workload selectors give to a process of the default zone, and where two policies differ in that.
//!
//! Paths are compared as text: only a node knows which of them lead to the same file.

use super::answer::{Finding, Step};
use super::change::{Change, ChangeKind};
use super::compiled::Compiled;
use super::processes::{Job, describe_outcomes, jobs};
use super::question::Program;
use crate::model::ProcessFilter;
use dsi_engine::workload::file_name;
use dsi_engine::{Reason, ScId};
use std::collections::{BTreeMap, BTreeSet};

impl Compiled {
    /// Looks up a program's path among those that this policy's workloads name, for use in a question.
    pub fn program(&self, path: &str) -> Program {
        let mut paths = self.workloads.0.keys();
        paths
            .position(|named| named == path)
            .map_or(Program::Other, Program::Named)
    }

    /// The zone that a process gets, and the rule; `None` if it stays in the default zone.
    fn selected(&self, job: &Job, path: &str) -> Option<(ScId, u32)> {
        let path = path.as_bytes();
        let policy = self.policy();
        let selected = policy.workload(&job.instance(), &[file_name(path)], |named| named == path);
        selected.map(|selected| (selected.zone, selected.rule))
    }

    /// The zones that the processes of a question enter, each with a description of those processes.
    pub(super) fn starts(
        &self,
        program: Program,
        whose: &ProcessFilter,
        becomes: Option<ScId>,
    ) -> BTreeMap<Finding, Vec<String>> {
        let finding = |selected: Option<(ScId, u32)>| {
            let (zone, rule) = selected.unwrap_or((ScId::DEFAULT, 0));
            Finding {
                step: Step::Workload,
                reason: match becomes.map_or(selected.is_some(), |asked| asked == zone) {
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
        let mut paths = self.workloads.0.keys();
        let asked = match program {
            Program::Named(n) => paths.nth(n).map_or("", String::as_str),
            Program::Any | Program::Other => "",
        };
        let mut found = describe_outcomes(&of(asked));
        for path in paths.filter(|path| program == Program::Any && !path.is_empty()) {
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
        if found.len() > 1 {
            let unnamed = found.values_mut().filter(|jobs| jobs.is_empty());
            unnamed.for_each(|jobs| jobs.push("any other".to_owned()));
        }
        found
    }
}

/// The processes that the new policy's workloads put into another zone than the old policy's.
pub(super) fn changes(before: &Compiled, after: &Compiled) -> Vec<Change> {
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
