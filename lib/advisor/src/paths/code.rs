// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Keeps programs running below a path that becomes writable. A strict zone runs nothing there without `execute`.
//!
//! Code that the writer leaves alone stays read-only. If the writer replaces it, the zones that run it get `execute`, which
//! is dangerous unless the writer is the only one.

use std::collections::{BTreeMap, BTreeSet};

use dsi_engine::{
    ScId,
    files::{Access, FileMode, is_system},
    image::FileRole,
};
use dsp_schema::policy::FilePath;

use super::{
    access::FileAccess,
    directories::{file_name, is_shared},
    places::{Change, Places, within},
    proposer::{Grant, Kind, OTHERS_CODE, OWN_CODE, Planner, Proposer},
};
use crate::event::denial::Denial;

const ENTERS: &str =
    "another zone runs the code there, so this zone could choose what that one runs";

/// The most programs and names of processes that are remembered.
const MAX_RUNNING: usize = 10_000;

/// The kernel keeps this many bytes of a process's name.
const NAME_LEN: usize = 15;

/// What events of any kind show about the programs that zones run.
#[derive(Default)]
pub(crate) struct Running {
    programs: BTreeSet<(ScId, FilePath)>,
    names: BTreeSet<(ScId, String)>,
}

impl Running {
    pub(crate) fn note(&mut self, event: &Denial) {
        if self.programs.len() + self.names.len() >= MAX_RUNNING {
            return;
        }
        // A container's program has no path on the node.
        let processes = event.source_process.iter().chain(&event.target_process);
        for process in processes.filter(|it| it.container.is_none()) {
            let program = FilePath::new(process.program.trim_end_matches(" (deleted)").as_bytes());
            self.programs
                .extend(program.map(|it| (ScId(process.scid), it)));
        }
        if event.is_file() {
            // The policy may allow it by now, so that it is not among the accesses.
            let program = FilePath::from_escaped(&event.path)
                .ok()
                .filter(|_| event.permission == "execute");
            self.programs
                .extend(program.map(|it| (ScId(event.sscid), it)));
            self.names.insert((ScId(event.sscid), event.comm.clone()));
        }
    }

    /// The zones that run each program, also by these accesses and by the policy's `<program>` elements.
    pub(super) fn with(
        &self,
        proposer: &Proposer<'_>,
        accesses: &[FileAccess],
    ) -> BTreeMap<FilePath, BTreeSet<ScId>> {
        let runs = |access: &&FileAccess| match access.request.access {
            Access::Execute => true,
            // A program that replaces itself may have exited before its node could look at it. Others keep files of
            // their own name in /run and /var.
            Access::Write => {
                let name = file_name(&access.path);
                let name = name.get(..NAME_LEN).unwrap_or(&name).to_owned();
                access.path.is_within("/opt")
                    && access.usage.change != Change::Directory
                    && self.names.contains(&(access.request.zone, name))
            }
            Access::Read => false,
        };
        let accessed = accesses
            .iter()
            .filter(runs)
            .map(|it| (it.request.zone, &it.path));
        let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (zone, path) in self
            .programs
            .iter()
            .map(|(zone, it)| (*zone, it))
            .chain(accessed)
            .chain(proposer.programs.iter().copied())
        {
            all.entry(path.clone())
                .or_default()
                .insert(proposer.tree.accounts().class_of(zone));
        }
        all
    }
}

impl Planner<'_> {
    pub(super) fn keep_code_running(&mut self) {
        let tree = &self.proposer.tree;
        let is_write =
            |it: &&Grant| it.role == FileRole::Write && tree.mode(it.zone) != FileMode::Open;
        let writes = self
            .plan
            .grants
            .keys()
            .filter(|it| tree.has_strict_zones() && is_write(it));
        let mut readers: BTreeMap<FilePath, Vec<ScId>> = BTreeMap::new();
        for grant in self
            .plan
            .grants
            .keys()
            .filter(|it| it.role == FileRole::Read)
        {
            readers
                .entry(grant.path.clone())
                .or_default()
                .push(grant.zone);
        }
        for write in Vec::from_iter(writes.cloned()) {
            self.keep_below(write, &readers);
        }
    }

    /// The strict zones that can run a program today, or will read it, and that have no `execute` for it.
    fn runners(
        &self,
        program: &FilePath,
        writer: ScId,
        readers: &BTreeMap<FilePath, Vec<ScId>>,
    ) -> BTreeSet<ScId> {
        let (proposer, tree) = (self.proposer, &self.proposer.tree);
        // Whoever lacks `execute` there cannot run it today either.
        if !tree.writers(&tree.locate(program.as_bytes())).is_empty() {
            return BTreeSet::new();
        }
        let mut zones = self.programs.get(program).cloned().unwrap_or_default();
        // Every web server reads /var/www, and every backup /.
        let listed = proposer
            .covering(program)
            .filter(|it| it.0 == writer || !is_shared(it.2));
        zones.extend(listed.map(|it| it.0));
        zones.extend(
            program
                .ancestors()
                .filter_map(|it| readers.get(&it))
                .flatten(),
        );
        zones.extend(is_system(program.as_bytes()).then_some(writer));
        let executes = |zone| {
            proposer
                .covering(program)
                .any(|it| (it.0, it.1) == (zone, FileRole::Execute))
        };
        zones.retain(|zone| tree.is_strict(*zone) && !executes(*zone));
        zones
    }

    /// Whether another zone has `execute` at, above or below a path already. In a shared place, that covers only its own files.
    fn is_executed_by_others(&self, Grant { zone, path, .. }: &Grant) -> bool {
        let listed = self.proposer.listed.range(path..);
        let listed = listed.take_while(|it| it.0.as_bytes().starts_with(path.as_bytes()));
        let below = listed
            .filter(|it| it.0.is_within(path))
            .flat_map(|it| it.1.iter().copied());
        let above = self
            .proposer
            .covering(path)
            .filter(|it| !is_shared(it.2))
            .map(|it| (it.0, it.1));
        below
            .chain(above)
            .any(|(other, role)| other != *zone && role == FileRole::Execute)
    }

    fn keep_below(&mut self, write: Grant, readers: &BTreeMap<FilePath, Vec<ScId>>) {
        let (top, machine) = (&write.path, self.places.machine);
        let name = |zone: ScId| self.proposer.policy.names().spell_context(zone.0);
        if machine.owner(top).is_none()
            && top
                .parent()
                .is_none_or(|it| is_shared(&it) || machine.owner(&it).is_none())
        {
            self.plan
                .unsearched
                .extend((!top.is_within("/run") && !top.is_within("/dev")).then(|| top.clone()));
        }
        if let Some(gap) = &machine.code_in(top).gap {
            self.plan.notes.insert(format!("cannot find all programs in {top}: {gap}; strict zones will run none there without execute"));
        }
        let causes = self.plan.grants.get(&write).cloned().unwrap_or_default();
        let accesses = causes.iter().map(|it| &self.accesses[*it]);
        let accesses = Vec::from_iter(accesses.filter(|it| it.request.access == Access::Write));
        let written = BTreeSet::from_iter(accesses.iter().map(|it| it.path.clone()));
        let mut code = self.places.code_in(top);
        code.extend(self.places.changed_tree(top).map(|_| top.clone()));
        // An upload can be a program too.
        let is_certain = |it: &FilePath| {
            self.programs.contains_key(it)
                || is_system(it.as_bytes())
                || self.places.tree(it).is_some()
        };
        let is_updated = accesses.iter().any(|it| {
            Places::is_deployment(&it.path, it.usage)
                || self.places.changed_tree(&it.path).is_some()
                || (code.contains(&it.path) && is_certain(&it.path))
        });
        let (mut added, mut lost) = (BTreeSet::new(), BTreeMap::new());
        for program in &code {
            for zone in self.runners(program, write.zone, readers) {
                if !is_updated && !is_certain(program) {
                    lost.entry(zone).or_insert(program);
                    continue;
                }
                let parts = Vec::from_iter(
                    program
                        .ancestors()
                        .take_while(|it| it != top && it.is_within(top)),
                );
                let is_untouched = |it: &FilePath| within(&written, it).next().is_none();
                let tree = self.places.tree(program);
                let part = (parts
                    .iter()
                    .find(|it| Some(*it) == tree.as_ref())
                    .into_iter())
                .chain(parts.iter().rev())
                .find(|it| !is_updated && is_untouched(it));
                let grant = |zone, kind: Kind, role, path: &FilePath| Grant {
                    zone,
                    kind: if write.kind.is_dangerous() {
                        write.kind
                    } else {
                        kind
                    },
                    role,
                    path: path.clone(),
                };
                match part {
                    Some(part) => added.extend([
                        grant(write.zone, Kind::Protects, FileRole::Read, part),
                        grant(zone, Kind::Protects, FileRole::Execute, part),
                    ]),
                    None => {
                        let kind = if zone == write.zone {
                            Kind::Caution(OWN_CODE)
                        } else {
                            Kind::Danger(OTHERS_CODE)
                        };
                        added.insert(grant(
                            zone,
                            kind,
                            FileRole::Execute,
                            tree.as_ref().filter(|it| it.is_within(top)).unwrap_or(top),
                        ));
                    }
                }
            }
        }
        self.plan.notes.extend(lost.iter().map(|(zone, program)| {
            format!(
                "{} will no longer run the programs in {top}, such as {program}, because {} may write there; if it runs \
                 them, move them elsewhere or list them under execute",
                name(*zone),
                name(write.zone)
            )
        }));
        // Nothing shows which other zones run what every zone can.
        let mut above = self.proposer.covering(top);
        let is_public =
            is_system(top.as_bytes()) || above.any(|it| it.0 != write.zone && is_shared(it.2));
        if let Some(program) = code.first().filter(|_| is_public) {
            self.plan.notes.insert(format!(
                "{} may write {top}, so no other strict zone will run the code there, such as {program}; if one does, list it \
                 under execute for that zone",
                name(write.zone)
            ));
        }
        // Without its `execute`, the other zone would stop, so the write has to wait for the same decision.
        let enters = !write.kind.is_dangerous()
            && (added.iter().any(|it| it.kind.is_dangerous())
                || self.is_executed_by_others(&write));
        for mut grant in added {
            if enters && !grant.kind.is_dangerous() {
                grant.kind = Kind::Danger(ENTERS);
            }
            self.plan.grants.entry(grant).or_default();
        }
        if enters {
            self.plan.grants.remove(&write);
            let (causes, reads): (Vec<usize>, Vec<usize>) = causes
                .iter()
                .partition(|it| self.accesses[**it].request.access == Access::Write);
            if !reads.is_empty() {
                let read = Grant {
                    kind: Kind::Plain,
                    role: FileRole::Read,
                    ..write.clone()
                };
                self.plan.grants.entry(read).or_default().extend(reads);
            }
            let write = Grant {
                kind: Kind::Danger(ENTERS),
                ..write
            };
            self.plan.grants.entry(write).or_default().extend(causes);
        }
    }
}
