// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of file rules against each other and against what is delegated, and the warnings about them.

use crate::diagnostics::{Collector, Diagnostics, Problem, Report};
use crate::policy::{FilePath, ListedPath, Policy, Rule};
use dsi_engine::ScId;
use dsi_engine::files::{AREAS, Area, is_within};
use dsi_engine::image::{FileEntry, FileRole};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// Paths that every program needs to read.
const SYSTEM: &[&str] = &[
    "/dev/null",
    "/etc/passwd",
    "/run/systemd",
    "/usr/lib",
    "/usr/bin",
    "/var/lib/dpkg",
    "/var/log/journal",
];

/// The most bytes in all paths together. A component takes at least two, so the engine's tree has room for any of them.
pub(crate) const MAX_PATH_BYTES: usize = 3 << 20;

/// Reports the errors of a policy's file rules.
pub(crate) fn errors(policy: &Policy, faults: &mut Collector) {
    let modes = policy.file_modes.len();
    let room = FileEntry::MAX_COUNT.saturating_sub(modes + 1);
    let bytes: usize = policy
        .listed_paths()
        .map(|(.., it)| it.path.as_bytes().len())
        .sum();
    let is_too_many = policy.listed_paths().count() > room || modes >= FileEntry::MAX_COUNT;
    if is_too_many || bytes > MAX_PATH_BYTES {
        let (what, most) = match is_too_many {
            true => ("paths and modes of files", FileEntry::MAX_COUNT),
            false => ("bytes in the paths of file rules", MAX_PATH_BYTES),
        };
        return faults.push(Problem::too_many(what, most).at(policy.root.clone()));
    }
    let mut private: HashMap<&FilePath, (&Rule, ScId, &ListedPath)> = HashMap::new();
    for (rule, zone, listed) in policy.paths().filter(|(.., it)| it.role.closes()) {
        let (_, first, other) = *private.entry(&listed.path).or_insert((rule, zone, listed));
        let (path, span) = (&listed.path, listed.span.clone());
        let is_shared = [listed.role, other.role] == [FileRole::Own; 2];
        if first != zone && !is_shared {
            let help = "keep it private in one zone, and list it under write or read in the other";
            let report = Problem::new(
                "private-twice",
                format!("{path} is private to two zones"),
                help,
            )
            .at(span);
            faults.push(report.with(other.span.clone(), "the other zone's"));
        } else if let Some(needed) = SYSTEM
            .iter()
            .find(|it| is_within(it.as_bytes(), path.as_bytes()))
        {
            let message = format!(
                "{path} cannot be private, because it holds {needed}, which is not one service's"
            );
            faults.push(
                Problem::new(
                    "private-system",
                    message,
                    "name the service's own directory in it",
                )
                .at(span),
            );
        }
    }
    delegation(policy, &private, faults);
    super::strict::errors(policy, faults);
}

/// A part may list a path if the closest claim at or above it is its own delegation. The main document's private paths
/// and the built-in ones are claims too, and DSI's own are never delegated.
fn delegation(
    policy: &Policy,
    private: &HashMap<&FilePath, (&Rule, ScId, &ListedPath)>,
    faults: &mut Collector,
) {
    let mut owners: HashMap<&FilePath, usize> = HashMap::new();
    for (number, part) in (1..).zip(&policy.parts) {
        for path in &part.paths {
            owners.entry(path).or_insert(number);
        }
    }
    for (number, part) in (1..).zip(&policy.parts) {
        for path in &part.paths {
            let mut above = path.ancestors().filter_map(|it| owners.get(&it));
            let other = above.find(|owner| **owner != number);
            if let Some(other) = other.and_then(|other| policy.parts.get(other - 1)) {
                let fault = Problem::delegated_twice(&path.to_string()).at(part.span.clone());
                faults.push(fault.with(other.span.clone(), "the other part"));
            }
        }
    }
    let claim = |path: FilePath| {
        let is_mains = private.get(&path).is_some_and(|(rule, ..)| rule.part == 0);
        let is_built_in = || {
            AREAS
                .iter()
                .any(|(area, kind)| *kind != Area::Shared && area.as_bytes() == path.as_bytes())
        };
        match owners.get(&path) {
            Some(part) if !is_mains => Some(*part),
            _ => (is_mains || is_built_in()).then_some(0),
        }
    };
    for (rule, _, ListedPath { path, span, .. }) in
        policy.paths().filter(|(rule, ..)| rule.part != 0)
    {
        let is_dsi = AREAS
            .iter()
            .any(|(area, kind)| *kind == Area::Dsi && path.is_within(area));
        let (Some(part), true) = (
            policy.parts.get(rule.part - 1),
            is_dsi || path.ancestors().find_map(claim) != Some(rule.part),
        ) else {
            continue;
        };
        let help = match is_dsi {
            true => "only a rule of the main document can open DSI's own files".to_owned(),
            false => format!(
                "have the main document add it to the part's delegation: <include paths=\"{path}\" ...>"
            ),
        };
        let report = Problem::new(
            "not-delegated",
            format!("{path} is not delegated to {}", part.name),
            help,
        )
        .at(span.clone());
        faults.push(report.with(part.span.clone(), "the part's delegation"));
    }
}

/// The report on a `:` or `;` between paths.
pub(crate) fn separator_report(
    code: &'static str,
    (separator, span): (char, Range<usize>),
) -> Report {
    let help = format!(
        "separate paths with spaces; if a name really ends in '{separator}', write \\x{:02x}",
        u32::from(separator)
    );
    Problem::new(code, format!("'{separator}' does not separate paths"), help).at(span)
}

impl Policy {
    /// Rejects paths that look like several paths with a `:` or `;` between them, unless the `active` policy has them too.
    /// [`Self::parse`] accepts them, because stored policies may have some. The policy was parsed from `bytes` under `name`.
    pub fn check_separators(
        &self,
        name: &str,
        bytes: &[u8],
        active: Option<&Self>,
    ) -> Result<(), Diagnostics> {
        let mut found = Collector::default();
        separators(self, active, &mut found);
        match found.is_empty() {
            true => Ok(()),
            false => Err(Diagnostics::new(
                super::warnings::source(name, bytes),
                found,
            )),
        }
    }
}

/// Reports the paths that look like several paths with a `:` or `;` between them, except those that `accepted` lists too.
fn separators(policy: &Policy, accepted: Option<&Policy>, found: &mut Collector) {
    let accepted = accepted.into_iter().flat_map(Policy::listed_paths);
    let accepted: HashSet<&FilePath> = accepted.map(|(.., it)| &it.path).collect();
    let new = policy
        .listed_paths()
        .filter(|(.., it)| !accepted.contains(&it.path));
    for separator in new.filter_map(|(.., it)| it.separator.clone()) {
        found.push(separator_report("path-separator", separator));
    }
}

/// Warns of paths that look like several, and of what strict zones may run.
pub(super) fn warnings(policy: &Policy, found: &mut Collector) {
    separators(policy, None, found);
    super::strict::warnings(policy, found);
}
