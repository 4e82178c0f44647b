//! The scan thread: runs the passes of a scan, moves processes, and raises alarms for those that stay unconfined.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, mpsc as blocking};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use dsi_api::MAX_UNCONFINED_UNITS;
use dsi_api::audit::UNCONFINED;
use dsi_api::v1::{
    self, AuditEvent, ProcessScan, RestartOrder, UnconfinedCause, UnconfinedUnit, ZoneReport,
};
use dsi_bundle::policy::VerifiedPolicy;
use dsi_engine::instance::Instance;
use dsi_engine::{Image, ScId};
use dsi_netlink::NetlinkError;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::runtime::supervisor::Service;
use crate::system::units::files::UnitFiles;
use crate::zones::containers::{Unselected, is_selected_by_cgroup};
use crate::zones::scan::containers::{Contained, Containers};
use crate::zones::scan::plan::{Misplaced, Selectors};
use crate::zones::scan::process::{Process, Processes, ScanError};
use crate::zones::scan::publisher::Publisher;
use crate::zones::scan::stranded::unnamed;
use crate::zones::scan::survey::{Pass, Survey};

/// The most passes over the processes in one scan. A later pass catches children that were forked while their parents
/// were moved into their zones.
const PASSES: usize = 3;

/// Pause between two passes. A process that was in the middle of an exec or exit is past it by then.
const SETTLE: Duration = Duration::from_millis(50);

/// The pause after a scan is at least this many times its duration, up to [`LONGEST_PAUSE`] and to the policy's age.
const DUTY: u32 = 100;
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Opens the processes for one scan; none if there are none to scan.
pub(crate) type OpenProcesses =
    Box<dyn Fn() -> Result<Option<Box<dyn Processes>>, NetlinkError> + Send>;

/// The result of a scan.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    /// The report for the server.
    pub(crate) report: ProcessScan,
    /// An alarm for each unit that the previous scan did not report.
    pub(crate) alarms: Vec<AuditEvent>,
    /// Processes that were moved into their zones.
    pub(crate) adopted: u64,
}

/// The policy and the module instance that a scan checks processes against.
#[derive(Clone)]
pub(crate) struct ScanTarget {
    /// The active policy.
    pub(crate) policy: Arc<VerifiedPolicy>,
    /// The node's SnID in the module.
    pub(crate) snid: u32,
    /// Identifies the module instance that enforces the policy.
    pub(crate) instance: u64,
    /// The policy may still be rolled back, so only the units that a rollback can restart are moved.
    pub(crate) unconfirmed: bool,
    /// The unconfirmed policy that this one has replaced as its rollback policy.
    pub(crate) rolled_back: Option<Arc<VerifiedPolicy>>,
}

/// A message to the scan thread. Each one causes a scan.
pub(super) enum Request {
    /// Check against this from now on.
    Follow(Option<ScanTarget>),
    /// Restart these units.
    Restart(RestartOrder),
}

impl ScanTarget {
    /// The policy's image, with this node's selectors.
    pub(super) fn image(&self) -> Image<'_> {
        self.policy.image_on(self.snid)
    }

    pub(super) fn key(&self) -> (u64, u64, bool) {
        (self.policy.version(), self.instance, self.unconfirmed)
    }
}

pub(super) fn failed(policy_version: u64, error: &str) -> Scanned {
    Scanned {
        report: ProcessScan {
            policy_version,
            error: error.to_owned(),
            ..ProcessScan::default()
        },
        ..Scanned::default()
    }
}

pub(super) struct Worker {
    open: OpenProcesses,
    snid: u32,
    poll: Duration,
    /// The misplaced units in the last scan's report, each with the zone that it belongs in.
    alarmed: BTreeSet<(String, u32)>,
    /// The policy version and module instance of the last scan, and the start time of the youngest process in the first
    /// scan under them.
    since: Option<((u64, u64), u64)>,
    containers: Containers,
    survey: Survey,
    unselected: Arc<Unselected>,
    publisher: Arc<Mutex<Publisher>>,
}

impl Worker {
    pub(super) fn new(
        open: OpenProcesses,
        snid: u32,
        poll: Duration,
        unselected: Arc<Unselected>,
        publisher: Arc<Mutex<Publisher>>,
    ) -> Self {
        Self {
            open,
            snid,
            poll,
            alarmed: BTreeSet::new(),
            since: None,
            containers: Containers::default(),
            survey: Survey::default(),
            unselected,
            publisher,
        }
    }

    pub(super) fn run(
        mut self,
        subjects: &blocking::Receiver<Request>,
        done: &mpsc::Sender<Scanned>,
        service: &Service,
    ) {
        let (mut subject, mut pause) = (None, Duration::MAX);
        let mut followed = Instant::now();
        loop {
            match subjects.recv_timeout(pause) {
                Ok(first) => {
                    for request in std::iter::once(first).chain(subjects.try_iter()) {
                        match request {
                            Request::Follow(next) => (subject, followed) = (next, Instant::now()),
                            Request::Restart(order) => self.survey.order(order),
                        }
                    }
                }
                Err(blocking::RecvTimeoutError::Timeout) => {}
                Err(blocking::RecvTimeoutError::Disconnected) => return,
            }
            pause = Duration::MAX;
            let Some(subject) = &subject else {
                self.publish(ZoneReport::default());
                continue;
            };
            let (image, version) = (subject.image(), subject.policy.version());
            let began = Instant::now();
            self.survey.begin(version);
            let mut zones = self.survey.empty_report();
            let mut scanned = match service.guard(|| self.scan(&image, subject, &mut zones)) {
                Some(Ok(scanned)) => scanned,
                Some(Err(error)) => failed(version, &error.to_string()),
                None => failed(version, "the scan has crashed"),
            };
            scanned.report.policy_version = version;
            if scanned.report.error.is_empty() {
                scanned.alarms = self.alarms(&scanned.report);
                scanned.report.error = self.containers.finish().unwrap_or_default();
            }
            let is_clean = scanned.report.is_clean()
                && !self.containers.has_failed()
                && !self.survey.has_findings();
            if Selectors::exist_in(&image) || !is_clean {
                // Scan again sooner while there are findings, so that `dsictl status` soon shows the effect of
                // restarting a service.
                let polls = if is_clean { 6 } else { 1 };
                let busy = began.elapsed().saturating_sub(SETTLE);
                // Services are often restarted soon after a new policy.
                let longest = LONGEST_PAUSE.min(followed.elapsed());
                pause = (self.poll * polls).max((busy * DUTY).min(longest));
            }
            // An administrator may be waiting for the result of a restart.
            if zones.restarts.iter().any(|it| !it.finished) {
                pause = self.poll / 5;
            }
            self.publish(zones);
            if done.blocking_send(scanned).is_err() {
                return;
            }
        }
    }

    fn publish(&self, report: ZoneReport) {
        self.publisher.lock().publish(Some(report));
    }

    /// Scans the processes, and replaces `zones` if that succeeds.
    fn scan(
        &mut self,
        image: &Image<'_>,
        subject: &ScanTarget,
        zones: &mut ZoneReport,
    ) -> Result<Scanned, ScanError> {
        let mut scanned = Scanned::default();
        let Some(mut system) = (self.open)()? else {
            return Ok(scanned);
        };
        if !Selectors::exist_in(image)
            && self.survey.rolled_back(subject).is_none()
            && unnamed(image, system.zones()?).is_empty()
        {
            *zones = self.survey.skip(subject);
            return Ok(scanned);
        }
        let unit_files = system
            .root()
            .as_deref()
            .map(UnitFiles::read)
            .unwrap_or_default();
        let selectors = Selectors::new(image, system.aliases(), &unit_files);
        // A misplaced process is reported only if the scan's previous pass found it too.
        let mut earlier = BTreeSet::new();
        for pass in 1..=PASSES {
            let processes = system.list()?;
            let since = self.since(subject, &processes);
            let adopted_before = scanned.adopted;
            let (mut found, mut units) = (BTreeSet::new(), Vec::new());
            let contained = self.containers.find(image, &processes, system.as_ref());
            let mut next = HashMap::new();
            let mut awaiting_restart = HashMap::new();
            let placement = selectors.place(&processes, &contained, system.as_ref());
            for mut unit in placement.misplaced {
                next.extend(unit.misplaced.iter().map(|it| (it.process.pid, it.zone)));
                let cause = match unit.obstacle(
                    subject.unconfirmed,
                    since,
                    &unit_files,
                    system.as_ref(),
                )? {
                    Some(cause) => cause,
                    None => {
                        scanned.adopted += adopt(&mut unit.misplaced, system.as_mut());
                        UnconfinedCause::Refused
                    }
                };
                found.extend(unit.misplaced.iter().map(|it| it.process.pid));
                unit.misplaced
                    .retain(|it| earlier.contains(&it.process.pid));
                if !matches!(
                    cause,
                    UnconfinedCause::OtherName | UnconfinedCause::AfterExec
                ) {
                    let misplaced = unit.misplaced.iter();
                    awaiting_restart.extend(misplaced.map(|it| (it.process.pid, it.zone)));
                }
                units.extend(unit.report(cause));
            }
            let is_settled = scanned.adopted == adopted_before && found.is_subset(&earlier);
            if is_settled || pass == PASSES {
                scanned.report.processes = units.iter().map(|unit| unit.processes).sum();
                units.truncate(MAX_UNCONFINED_UNITS);
                scanned.report.units = units;
                let last = Pass {
                    processes: &processes,
                    contained: &contained,
                    next: &next,
                    selected: &placement.zones,
                    awaiting_restart: &awaiting_restart,
                    selectors: &selectors,
                    unit_files: &unit_files,
                    system: system.as_ref(),
                };
                self.record_unselected((subject.policy.version(), image), &last);
                *zones = self.survey.finish(subject, &last, &self.open, self.poll);
                break;
            }
            earlier = found;
            thread::sleep(SETTLE);
        }
        Ok(scanned)
    }

    /// Records the containers that no workload selects, and that are in the built-in zone or stay in `default`.
    fn record_unselected(&self, (version, image): (u64, &Image<'_>), pass: &Pass<'_>) {
        for process in pass.processes {
            let is_confined = image.meta().unselected_zone() == Some(process.zone);
            let who = Instance {
                cgroup: process.cgroup.as_bytes(),
                user: process.user,
            };
            if let Some(Contained::Unselected(found)) = pass.contained.get(&process.pid)
                && (is_confined || process.zone == ScId::DEFAULT)
                && !pass.next.contains_key(&process.pid)
                && (found.is_some() || pass.system.is_in_container(process))
                && !is_selected_by_cgroup(image, &who)
            {
                self.unselected
                    .record(version, &process.cgroup, found.as_deref(), is_confined);
            }
        }
    }

    /// The time after which processes have started under this policy.
    fn since(&mut self, subject: &ScanTarget, processes: &[Process]) -> u64 {
        let key = (subject.policy.version(), subject.instance);
        let youngest = || processes.iter().map(|it| it.started).max().unwrap_or(0);
        let known = self.since.filter(|(known, _)| *known == key);
        self.since
            .insert(known.unwrap_or_else(|| (key, youngest())))
            .1
    }

    /// The alarms for units that the last report did not name.
    fn alarms(&mut self, report: &ProcessScan) -> Vec<AuditEvent> {
        let key = |unit: &UnconfinedUnit| match (&unit.container, unit.unit.as_str()) {
            (Some(container), _) => (container.id.clone(), unit.scid),
            (None, "") => (unit.comm.clone(), unit.scid),
            (None, name) => (name.to_owned(), unit.scid),
        };
        let alarmed = std::mem::replace(&mut self.alarmed, report.units.iter().map(key).collect());
        let time_unix_ns = dsi_time::nanos(SystemTime::now());
        let snid = self.snid;
        let new = report.units.iter().filter(|it| !alarmed.contains(&key(it)));
        new.map(|unit| {
            tracing::warn!(
                unit = unit.unit,
                container = unit.container.as_ref().map(|it| it.label()),
                pid = unit.pid,
                comm = unit.comm,
                zone = unit.scid,
                cause = unit.cause().name(),
                "a process runs outside its zone; restart it"
            );
            v1::AuditEvent {
                id: format!("{snid}-{UNCONFINED}-{time_unix_ns:016x}-{}", unit.pid),
                node_snid: snid,
                time_unix_ns,
                reason: UNCONFINED.to_owned(),
                class: "transition".to_owned(),
                permission: "execute".to_owned(),
                hook: "process-scan".to_owned(),
                sscid: unit.current_scid,
                ssnid: snid,
                tscid: unit.scid,
                tsnid: snid,
                pid: unit.pid,
                comm: unit.comm.clone(),
                rule: unit.rule,
                policy_version: report.policy_version,
                ..AuditEvent::default()
            }
        })
        .collect()
    }
}

/// Moves processes, oldest first, until the kernel refuses one. Leaves the others in the list, and returns the number moved.
fn adopt(misplaced: &mut Vec<Misplaced<'_>>, system: &mut dyn Processes) -> u64 {
    let moved = misplaced.iter().take_while(|it| {
        let (pid, comm, zone) = (it.process.pid, &it.process.comm, it.zone.0);
        let result = system.adopt(it.process, it.zone);
        match &result {
            Ok(()) => tracing::info!(pid, comm, zone, "moved a running process into its zone"),
            Err(error) => tracing::debug!(pid, comm, zone, %error, "cannot move a process"),
        }
        result.is_ok()
    });
    let moved = moved.count();
    misplaced.drain(..moved);
    moved as u64
}
