//! The process scan: finds processes that should be in a zone and are not, moves those for which that is safe, and reports the
//! others.
//!
//! The kernel assigns zones at exec, so a process that is older than the policy is in the wrong one. The scan runs on a thread
//! and a netlink socket of its own: reading `/proc` can block on a dead file server, and must not delay the next policy.

mod plan;
mod system;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, mpsc as blocking};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use dsi_engine::{Image, ScId};
use dsi_proto::audit::UNCONFINED;
use dsi_proto::netlink::NetlinkError;
use dsi_proto::policy::VerifiedPolicy;
use dsi_proto::v1::{AuditEvent, ProcessScan, UnconfinedCause, UnconfinedUnit};
use dsi_proto::{MAX_UNCONFINED_UNITS, v1};
use tokio::sync::mpsc;

use self::plan::{Misplaced, Selectors};
pub use self::system::ProcFs;
pub(crate) use self::system::label_of;
use crate::kernel::KernelAccess;
use crate::services::Service;

/// How long reports to the server wait for the first scan under a policy.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Passes of one scan. A later pass catches children that were forked while their parents were moved.
const PASSES: usize = 3;

/// Pause between two passes. A process that was in the middle of an exec or exit is past it by then.
const SETTLE: Duration = Duration::from_millis(50);

/// The pause after a scan is at least this many times its duration, up to [`LONGEST_PAUSE`].
const DUTY: u32 = 100;
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Why the processes cannot be inspected.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// The module does not report their zones.
    #[error(transparent)]
    Module(#[from] NetlinkError),
    /// `/proc` cannot be read.
    #[error("cannot read /proc (smd needs CAP_SYS_PTRACE): {0}")]
    Proc(#[from] procfs::ProcError),
}

/// A running process.
#[derive(Clone, Debug)]
pub struct Process {
    /// Its id.
    pub pid: u32,
    /// Its parent's id.
    pub parent: u32,
    /// When it started, in clock ticks since boot.
    pub started: u64,
    /// Its short name, which it can choose.
    pub comm: String,
    /// Path of its cgroup in the unified hierarchy.
    pub cgroup: String,
    /// Its real uid.
    pub user: u32,
    /// Its current zone.
    pub zone: ScId,
    /// Whether a debugger is attached.
    pub traced: bool,
}

/// The processes of a node. Tests replace it. Calls block.
pub trait Processes: Send {
    /// All processes except kernel threads, PID 1, zombies, the management and systemd's launcher.
    fn list(&mut self) -> Result<Vec<Process>, ScanError>;
    /// The file names by which a process may have been started.
    fn file_names(&self, process: &Process) -> Vec<Vec<u8>>;
    /// Whether a path leads to the program or script that a process runs.
    fn runs(&self, process: &Process, path: &[u8]) -> bool;
    /// The aliases of the node's units: each with the unit that it stands for.
    fn aliases(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// The file label of a process's executable.
    fn label(&self, process: &Process) -> Option<ScId>;
    /// Whether any of these processes holds an established TCP connection.
    fn any_connected(&self, processes: &[&Process]) -> Result<bool, ScanError>;
    /// Moves a process from `default` into a zone.
    fn adopt(&mut self, process: &Process, zone: ScId) -> Result<(), NetlinkError>;
}

/// The result of a scan.
#[derive(Debug, Default)]
pub struct Scanned {
    /// What the server is sent.
    pub report: ProcessScan,
    /// One for each unit that the scan before did not report.
    pub alarms: Vec<AuditEvent>,
    /// Processes that were moved into their zones.
    pub adopted: u64,
}

/// What to scan for.
#[derive(Clone)]
pub(crate) struct Subject {
    /// The policy in force.
    pub policy: Arc<VerifiedPolicy>,
    /// Identifies the load of the module that enforces it.
    pub instance: u64,
    /// The policy may still be rolled back. A process could not be moved back then, so none is moved.
    pub unconfirmed: bool,
}

impl Subject {
    fn key(&self) -> (u64, u64, bool) {
        (self.policy.version(), self.instance, self.unconfirmed)
    }
}

/// The driver's handle of the scanning thread, which ends when this is dropped.
pub(crate) struct Scanner {
    subjects: blocking::Sender<Option<Subject>>,
    results: mpsc::Receiver<Scanned>,
    current: Option<Subject>,
    /// Until when the first result under the current policy is awaited.
    deadline: Option<Instant>,
}

impl Scanner {
    /// Starts the thread. `poll` scales the pause between periodic scans.
    pub fn start(
        access: Arc<dyn KernelAccess>,
        snid: u32,
        poll: Duration,
        service: Service,
    ) -> io::Result<Self> {
        let (subjects, waiting) = blocking::channel();
        let (done, results) = mpsc::channel(1);
        let worker = Worker {
            access,
            snid,
            poll,
            alarmed: BTreeSet::new(),
            since: None,
        };
        thread::Builder::new()
            .name("scan".into())
            .spawn(move || worker.run(&waiting, &done, &service))?;
        Ok(Self {
            subjects,
            results,
            current: None,
            deadline: None,
        })
    }

    /// Starts a scan if the subject has changed.
    pub fn follow(&mut self, subject: Option<Subject>) {
        if subject.as_ref().map(Subject::key) != self.current.as_ref().map(Subject::key) {
            self.deadline = subject.as_ref().map(|_| Instant::now() + TIMEOUT);
            self.current.clone_from(&subject);
            // The thread ends only after this handle.
            let _ = self.subjects.send(subject);
        }
    }

    /// Whether the first scan under the current policy is still running.
    pub fn is_pending(&self) -> bool {
        self.deadline.is_some()
    }

    /// The next result. Cancel safe.
    pub async fn next(&mut self) -> Scanned {
        let version = self.current.as_ref().map(|it| it.policy.version());
        let result = match self.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), self.results.recv()).await,
            None => Ok(self.results.recv().await),
        };
        let scanned = match result {
            Ok(Some(scanned)) => scanned,
            Ok(None) => std::future::pending().await,
            Err(_) => failed(version.unwrap_or(0), "the scan has not finished yet"),
        };
        if Some(scanned.report.policy_version) == version {
            self.deadline = None;
        }
        scanned
    }
}

fn failed(policy_version: u64, error: &str) -> Scanned {
    Scanned {
        report: ProcessScan {
            policy_version,
            error: error.to_owned(),
            ..ProcessScan::default()
        },
        ..Scanned::default()
    }
}

struct Worker {
    access: Arc<dyn KernelAccess>,
    snid: u32,
    poll: Duration,
    /// Units and zones of the last report.
    alarmed: BTreeSet<(String, u32)>,
    /// The version and module of the last policy, and when the youngest process of its first scan started.
    since: Option<((u64, u64), u64)>,
}

impl Worker {
    fn run(
        mut self,
        subjects: &blocking::Receiver<Option<Subject>>,
        done: &mpsc::Sender<Scanned>,
        service: &Service,
    ) {
        let (mut subject, mut pause) = (None, Duration::MAX);
        loop {
            match subjects.recv_timeout(pause) {
                Ok(next) => subject = subjects.try_iter().last().unwrap_or(next),
                Err(blocking::RecvTimeoutError::Timeout) => {}
                Err(blocking::RecvTimeoutError::Disconnected) => return,
            }
            pause = Duration::MAX;
            let Some(subject) = &subject else { continue };
            let (image, version) = (subject.policy.image(), subject.policy.version());
            let began = Instant::now();
            let mut scanned = match service.guard(|| self.scan(&image, subject)) {
                Some(Ok(scanned)) => scanned,
                Some(Err(error)) => failed(version, &error.to_string()),
                None => failed(version, "the scan has crashed"),
            };
            scanned.report.policy_version = version;
            if scanned.report.error.is_empty() {
                scanned.alarms = self.alarms(&scanned.report);
            }
            if Selectors::exist_in(&image) {
                // Sooner while something is wrong, so that `status` soon shows a restart's effect.
                let polls = if scanned.report.is_clean() { 6 } else { 1 };
                let busy = began.elapsed().saturating_sub(SETTLE);
                pause = (self.poll * polls).max((busy * DUTY).min(LONGEST_PAUSE));
            }
            if done.blocking_send(scanned).is_err() {
                return;
            }
        }
    }

    fn scan(&mut self, image: &Image<'_>, subject: &Subject) -> Result<Scanned, ScanError> {
        let mut scanned = Scanned::default();
        if !Selectors::exist_in(image) {
            return Ok(scanned);
        }
        let Some(mut system) = self.access.processes()? else {
            return Ok(scanned);
        };
        let selectors = Selectors::new(image, system.aliases());
        // A process is reported only if the pass before found it too.
        let mut earlier = BTreeSet::new();
        for pass in 1..=PASSES {
            let processes = system.list()?;
            let since = self.since(subject, &processes);
            let adopted_before = scanned.adopted;
            let (mut found, mut units) = (BTreeSet::new(), Vec::new());
            for mut unit in selectors.misplaced(&processes, system.as_ref()) {
                let cause = match unit.obstacle(subject.unconfirmed, since, system.as_ref())? {
                    Some(cause) => cause,
                    None => {
                        scanned.adopted += adopt(&mut unit.misplaced, system.as_mut());
                        UnconfinedCause::Refused
                    }
                };
                found.extend(unit.misplaced.iter().map(|it| it.process.pid));
                unit.misplaced
                    .retain(|it| earlier.contains(&it.process.pid));
                units.extend(unit.report(cause));
            }
            let is_settled = scanned.adopted == adopted_before && found.is_subset(&earlier);
            if is_settled || pass == PASSES {
                scanned.report.processes = units.iter().map(|unit| unit.processes).sum();
                units.truncate(MAX_UNCONFINED_UNITS);
                scanned.report.units = units;
                break;
            }
            earlier = found;
            thread::sleep(SETTLE);
        }
        Ok(scanned)
    }

    /// The time after which processes have started under this policy.
    fn since(&mut self, subject: &Subject, processes: &[Process]) -> u64 {
        let key = (subject.policy.version(), subject.instance);
        let youngest = || processes.iter().map(|it| it.started).max().unwrap_or(0);
        let known = self.since.filter(|(known, _)| *known == key);
        self.since
            .insert(known.unwrap_or_else(|| (key, youngest())))
            .1
    }

    /// The alarms for units that the last report did not name.
    fn alarms(&mut self, report: &ProcessScan) -> Vec<AuditEvent> {
        let key = |unit: &UnconfinedUnit| match unit.unit.as_str() {
            "" => (unit.comm.clone(), unit.scid),
            name => (name.to_owned(), unit.scid),
        };
        let alarmed = std::mem::replace(&mut self.alarmed, report.units.iter().map(key).collect());
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let time_unix_ns = now.map_or(0, |now| i64::try_from(now.as_nanos()).unwrap_or(i64::MAX));
        let snid = self.snid;
        let new = report.units.iter().filter(|it| !alarmed.contains(&key(it)));
        new.map(|unit| {
            tracing::warn!(
                unit = unit.unit,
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
