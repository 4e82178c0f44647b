//! Builds the node's zone report from the processes of a scan, and starts the restarts that are due.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use dsi_api::v1::{RestartOrder, ZoneReport, ZoneUnit, ZoneUnitKind};
use dsi_api::zones::{MAX_LISTED, MAX_SELECTING};
use dsi_bundle::policy::VerifiedPolicy;
use dsi_engine::{Image, ScId};

use crate::system::units::files::UnitFiles;
use crate::zones::scan::containers::Contained;
use crate::zones::scan::daemons::Daemons;
use crate::zones::scan::plan::Selectors;
use crate::zones::scan::process::{Process, Processes};
use crate::zones::scan::restarts::Restarts;
use crate::zones::scan::stranded;
use crate::zones::scan::users::Users;
use crate::zones::scan::worker::{OpenProcesses, ScanTarget};
use crate::zones::scan::workloads::Inventory;

/// After how many poll intervals a finding is lasting. An administrator's restart begins well within that time, and a
/// command such as `nginx -t` has ended.
const LASTING: u32 = 2;

/// Identifies a process, even if its PID is reused.
pub(super) type ProcessKey = (u32, u64);

pub(super) fn key(process: &Process) -> ProcessKey {
    (process.pid, process.started)
}

/// What the last pass of a scan has found.
pub(super) struct Pass<'a> {
    pub(crate) processes: &'a [Process],
    pub(crate) contained: &'a HashMap<u32, Contained>,
    /// By PID, the zones of the processes that a workload selects for another zone than their current one.
    pub(crate) next: &'a HashMap<u32, ScId>,
    /// By PID, the zones of all processes that the policy selects.
    pub(crate) selected: &'a HashMap<u32, ScId>,
    /// By PID, the zones of the processes that were not moved, and that a restart would put there.
    pub(crate) awaiting_restart: &'a HashMap<u32, ScId>,
    pub(crate) selectors: &'a Selectors<'a>,
    pub(crate) unit_files: &'a UnitFiles,
    pub(crate) system: &'a dyn Processes,
}

/// What the zone reports remember from scan to scan.
#[derive(Default)]
pub(super) struct Survey {
    /// The policy version to which the next five fields belong.
    version: u64,
    restarts: Restarts,
    ordered: BTreeSet<String>,
    /// The workloads that have selected something. A transient unit or a container leaves no trace when it ends.
    selecting: BTreeSet<u32>,
    has_scanned: bool,
    users: Users,
    daemons: Daemons,
    /// When each reported process was first found, and whether it has been logged.
    found: HashMap<ProcessKey, (Instant, bool)>,
    /// The processes that were in a zone, or awaited a restart, under the last confirmed policy, each with its ScID. A
    /// rollback leaves alone those that still have it.
    before_trial: BTreeSet<(ProcessKey, ScId)>,
}

impl Survey {
    /// Prepares a scan. Call it before the processes are listed, so that a finished restart shows in the list.
    pub(crate) fn begin(&mut self, version: u64) {
        if std::mem::replace(&mut self.version, version) != version {
            (self.restarts, self.has_scanned) = (Restarts::default(), false);
            self.ordered.clear();
            self.selecting.clear();
            self.users = Users::default();
        }
        self.restarts.collect();
    }

    /// Takes an administrator's order, for the next scan.
    pub(crate) fn order(&mut self, order: RestartOrder) {
        if order.policy_version == self.version {
            self.ordered
                .extend(order.units.into_iter().take(MAX_LISTED));
        }
    }

    /// Whether the last scan found a process that should be looked at again soon.
    pub(crate) fn has_findings(&self) -> bool {
        !self.found.is_empty()
    }

    /// A report that has only the restarts.
    pub(crate) fn empty_report(&self) -> ZoneReport {
        ZoneReport {
            policy_version: self.version,
            restarts: self.restarts.results().take(MAX_LISTED).collect(),
            ..Default::default()
        }
    }

    /// The unconfirmed policy that was just rolled back, until the first scan after it has ended.
    pub(crate) fn rolled_back<'t>(&self, target: &'t ScanTarget) -> Option<&'t VerifiedPolicy> {
        target.rolled_back.as_deref().filter(|_| !self.has_scanned)
    }

    /// Ends a scan that had no reason to list the processes.
    pub(crate) fn skip(&mut self, target: &ScanTarget) -> ZoneReport {
        self.refuse_orders(&[]);
        if !target.unconfirmed {
            self.before_trial.clear();
        }
        self.found.clear();
        let mut report = self.empty_report();
        report.checked = true;
        report
    }

    pub(crate) fn finish(
        &mut self,
        target: &ScanTarget,
        pass: &Pass<'_>,
        open: &OpenProcesses,
        poll: Duration,
    ) -> ZoneReport {
        let (image, root) = (target.image(), pass.system.root());
        let units = pass.unit_files;
        let mut next = pass.awaiting_restart.clone();
        let placed_by_trial = match self.rolled_back(target) {
            Some(trial) => self.placed_by_trial(&trial.image_on(target.snid), pass, &mut next),
            None => BTreeSet::new(),
        };
        self.has_scanned = true;
        let mut found = stranded::find(&image, pass, &next);
        for (process, unit) in found.iter().filter(|(_, unit)| unit.is_restartable()) {
            if placed_by_trial.contains(&process.pid) || self.ordered.contains(&unit.unit) {
                self.restarts.begin(&unit.unit, open);
            }
        }
        self.refuse_orders(&found);
        if !target.unconfirmed {
            let kept = pass
                .processes
                .iter()
                .filter(|process| process.zone != ScId::DEFAULT || next.contains_key(&process.pid));
            self.before_trial = kept.map(|process| (key(process), process.zone)).collect();
        }
        let daemons = &mut self.daemons;
        found.extend(daemons.outside(&image, units, pass.processes, pass.next, pass.system));
        found.extend(self.users.outside(&image, pass));

        let mut report = self.empty_report();
        report.units = self.listed(found, poll * LASTING);
        let unlisted = report.units.len().saturating_sub(MAX_LISTED);
        report.unlisted = u32::try_from(unlisted).unwrap_or(u32::MAX);
        report.units.truncate(MAX_LISTED);
        if let Some(root) = &root {
            let inventory = Inventory {
                image: &image,
                root,
                units,
                processes: pass.processes,
                contained: pass.contained,
            };
            let coverage = inventory.coverage();
            self.selecting.extend(coverage.selecting);
            if self.selecting.len() <= MAX_SELECTING {
                report.checked = true;
                report.workloads = u32::try_from(coverage.workloads).unwrap_or(u32::MAX);
                report.selecting = self.selecting.iter().copied().collect();
                report.nearest = coverage.nearest;
            }
        }
        report
    }

    /// The PIDs of the processes that owe their ScID to a policy that was just rolled back. Their units are restarted if
    /// that ScID is now wrong. Adds to `next` those that only that policy has selected.
    fn placed_by_trial(
        &self,
        trial: &Image<'_>,
        pass: &Pass<'_>,
        next: &mut HashMap<u32, ScId>,
    ) -> BTreeSet<u32> {
        let selectors = Selectors::new(trial, Vec::new(), pass.unit_files);
        let selected = selectors
            .place(pass.processes, pass.contained, pass.system)
            .zones;
        // What the trial did not name was stranded before it, even if this manager has restarted since.
        let zones = pass.processes.iter().map(|process| process.zone);
        let unnamed = stranded::unnamed(trial, zones.collect());
        let mut placed = BTreeSet::new();
        for process in pass.processes {
            let wanted = selected.get(&process.pid);
            if unnamed.contains(&process.zone)
                || self.before_trial.contains(&(key(process), process.zone))
                || wanted.is_some_and(|zone| *zone != process.zone)
            {
                continue;
            }
            placed.insert(process.pid);
            if wanted.is_some() && !pass.selected.contains_key(&process.pid) {
                next.insert(process.pid, ScId::DEFAULT);
            }
        }
        placed
    }

    /// Answers the orders for units whose restart has not begun.
    fn refuse_orders(&mut self, found: &[(&Process, ZoneUnit)]) {
        for name in std::mem::take(&mut self.ordered) {
            let unit = found.iter().find(|(_, it)| it.unit == name);
            let why = unit.map_or("it is not in the wrong ScID", |(_, it)| &it.obstacle);
            self.restarts.refuse(&name, why);
        }
    }

    /// The findings to report, the restartable ones first. Logs those that have become lasting.
    fn listed(&mut self, found: Vec<(&Process, ZoneUnit)>, lasting: Duration) -> Vec<ZoneUnit> {
        let (before, now) = (std::mem::take(&mut self.found), Instant::now());
        let mut listed = Vec::new();
        for (process, mut unit) in found {
            let (since, was_logged) = before.get(&key(process)).copied().unwrap_or((now, false));
            (unit.pid, unit.comm) = (process.pid, process.comm.clone());
            unit.lasting = now - since >= lasting && !self.restarts.is_running(&unit.unit);
            let is_logged = was_logged || unit.lasting;
            self.found.insert(key(process), (since, is_logged));
            let (who, scid) = (unit.label(), unit.scid);
            match unit.kind() {
                ZoneUnitKind::OutsideUnit if !unit.lasting => continue,
                _ if is_logged == was_logged => {}
                ZoneUnitKind::OutsideUnit => {
                    tracing::warn!(who, zone = scid, "a zone's daemon runs outside its unit");
                }
                ZoneUnitKind::ForeignUser => {
                    tracing::warn!(
                        who,
                        scid,
                        user = unit.user,
                        "a user's process runs in another zone"
                    );
                }
                ZoneUnitKind::CronJob => {
                    tracing::warn!(
                        crontab = unit.program,
                        zone = scid,
                        "a zone's cron job runs in default"
                    );
                }
                ZoneUnitKind::Stranded => {
                    tracing::warn!(who, scid, "no rule names the ScID of a process");
                }
                _ => {}
            }
            listed.push(unit);
        }
        listed.sort_by_key(|it| !it.is_restartable());
        listed
    }
}
