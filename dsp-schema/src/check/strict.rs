// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of `execute` and `<program path>`, which say what a strict zone may run.

use crate::diagnostics::{Collector, Problem};
use crate::policy::{FilePath, ListedPath, Policy};
use dsi_engine::ScId;
use dsi_engine::files::{AREAS, Area, components, is_within};
use dsi_engine::image::FileRole;
use std::collections::{BTreeMap, HashMap};

/// Programs that run any code that they are given, by their names without a version. The list serves a warning only.
const INTERPRETERS: &str = "ash awk bash busybox dash gawk java ksh lua mawk node nodejs perl php python ruby sh tclsh zsh";

/// Reports the `<program path>` of zones that are not strict. Such a zone could write a program and run it by the loader.
pub(super) fn errors(policy: &Policy, faults: &mut Collector) {
    for (_, zone, listed) in policy.program_paths() {
        let mode = policy.file_mode_of(zone);
        if !mode.is_strict() {
            let message = format!(
                "<program path> needs a strict zone, and this one has files=\"{}\"",
                mode.name()
            );
            let help = "set files=\"strict\" or \"strict-audit\" on the zone, or pin the program with sha256";
            faults.push(Problem::new("not-strict", message, help).at(listed.span.clone()));
        }
    }
}

/// Warns of the rules with which a strict zone can run more than its author may think.
pub(super) fn warnings(policy: &Policy, found: &mut Collector) {
    for (rule, _, ListedPath { path, span, .. }) in policy.program_paths() {
        if has_interpreter(path) && !rule.accepts("interpreter") {
            let message = format!(
                "{path} is or holds an interpreter, which runs any script that the zone can read"
            );
            let help = "remove it; if the service needs it, add accept=\"interpreter: REASON\"";
            found.push(Problem::new("interpreter", message, help).at(span.clone()));
        }
    }
    let executed = policy.paths().filter(|(rule, zone, it)| {
        it.role == FileRole::Execute
            && policy.file_mode_of(*zone).is_strict()
            && !rule.accepts("execute-writable")
    });
    let executed: Vec<_> = executed.collect();
    if executed.is_empty() {
        return;
    }
    let own = Vec::from_iter(policy.paths().filter(|(.., it)| it.role == FileRole::Own));
    let all = Writers::of(policy, |_| true);
    let without_accounts = Writers::of(policy, |role| role != FileRole::Own);
    let names = policy.names();
    for (_, zone, ListedPath { path, span, .. }) in executed {
        let mut areas = AREAS
            .iter()
            .filter(|(_, it)| matches!(it, Area::Shared | Area::Engine));
        // Below its own path, an account runs only what no other account can write.
        let is_own = own
            .iter()
            .any(|(_, class, it)| *class == zone && path.is_within(it.path.as_bytes()));
        let writer = if is_own { &without_accounts } else { &all }.of_path(path);
        let Some(by) = writer
            .map(|(by, _)| by)
            .or(areas.any(|(it, _)| path.is_within(it)).then_some(zone))
        else {
            continue;
        };
        let message = format!(
            "{} may execute {path}, where {} can write",
            names.spell_context(zone.0),
            names.spell_context(by.0)
        );
        let help = "whoever takes over the writer can run any program in this zone; if you can, install the programs \
                    from default, and list them under read; otherwise add accept=\"execute-writable: REASON\"";
        let report = Problem::new("execute-writable", message, help).at(span.clone());
        found.push(match writer {
            Some((_, listed)) => report.with(listed.span.clone(), "the writable path"),
            None => report,
        });
    }
}

fn has_interpreter(path: &FilePath) -> bool {
    let name = components(path.as_bytes()).last().unwrap_or_default();
    let name = String::from_utf8_lossy(name);
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    let is_above = |it: &str| is_within(it.as_bytes(), path.as_bytes());
    INTERPRETERS.split(' ').any(|it| it == stem)
        || name.starts_with("ld-")
        || stem == "ld.so"
        || [
            "/bin",
            "/lib",
            "/lib64",
            "/usr/bin",
            "/usr/lib",
            "/usr/lib64",
        ]
        .into_iter()
        .any(is_above)
}

type Grant<'p> = (ScId, &'p ListedPath);

/// Who may write where, whatever the conditions of the rules.
struct Writers<'p> {
    /// The grants on each path, apart from those to execute.
    at: HashMap<&'p FilePath, Vec<Grant<'p>>>,
    /// For each directory, a grant to write at or below it.
    below: HashMap<FilePath, Grant<'p>>,
}

impl<'p> Writers<'p> {
    fn of(policy: &'p Policy, counts: impl Fn(FileRole) -> bool) -> Self {
        let (mut at, mut below) = (HashMap::<_, Vec<_>>::new(), HashMap::new());
        for (_, zone, listed) in policy
            .paths()
            .filter(|(.., it)| it.role != FileRole::Execute && counts(it.role))
        {
            at.entry(&listed.path).or_default().push((zone, listed));
            for above in listed
                .path
                .ancestors()
                .filter(|_| listed.role.grants_write())
            {
                below.entry(above).or_insert((zone, listed));
            }
        }
        Self { at, below }
    }

    /// A grant that lets its zone write something at or below a path.
    fn of_path(&self, path: &FilePath) -> Option<Grant<'p>> {
        if let Some(grant) = self.below.get(path) {
            return Some(*grant);
        }
        // Each zone's longest path decides, and on one path a grant to write wins.
        let mut closest = BTreeMap::new();
        for grants in path.ancestors().filter_map(|it| self.at.get(&it)) {
            let writing = grants.iter().filter(|(_, it)| it.role.grants_write());
            for (zone, listed) in writing.chain(grants) {
                closest.entry(*zone).or_insert(*listed);
            }
        }
        closest.into_iter().find(|(_, it)| it.role.grants_write())
    }
}
