//! The driver's handle to the scan thread: starts a scan when the policy changes, and waits for its result.

use std::sync::{Arc, mpsc as blocking};
use std::time::{Duration, Instant};
use std::{io, thread};

use dsi_api::v1::{ProcessScan, RestartOrder, ZoneReport};
use tokio::sync::{mpsc, watch};

use crate::runtime::supervisor::Service;
use crate::zones::containers::Unselected;
use crate::zones::scan::publisher::{Publisher, ReadLapses};
use crate::zones::scan::worker::{OpenProcesses, Request, ScanTarget, Scanned, Worker, failed};

/// How long reports to the server wait for the first scan under a policy.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What a connection to a server exchanges with the scan thread.
pub(crate) struct ZoneLink {
    /// The zone report of the last scan.
    pub(crate) reports: watch::Receiver<ZoneReport>,
    /// Takes the server's orders to restart units.
    pub(crate) orders: Orders,
}

/// Passes orders to restart units to the scan thread.
pub(crate) struct Orders(blocking::Sender<Request>);

impl Orders {
    pub(crate) fn send(&self, order: RestartOrder) {
        if !order.units.is_empty() {
            // The send fails only while the manager shuts down.
            let _ = self.0.send(Request::Restart(order));
        }
    }
}

/// The driver's handle of the scanning thread, which ends when this and its links are dropped.
pub(crate) struct Scanner {
    subjects: blocking::Sender<Request>,
    reports: watch::Receiver<ZoneReport>,
    results: mpsc::Receiver<Scanned>,
    current: Option<ScanTarget>,
    /// Until when reports to the server wait for the first process scan under the current policy.
    deadline: Option<Instant>,
}

impl Scanner {
    /// Starts the thread. `poll` scales the pause between periodic scans.
    pub(crate) fn start(
        open: OpenProcesses,
        lapses: ReadLapses,
        unselected: Arc<Unselected>,
        snid: u32,
        poll: Duration,
        service: Service,
    ) -> io::Result<Self> {
        let (subjects, waiting) = blocking::channel();
        let (done, results) = mpsc::channel(1);
        let (sender, reports) = watch::channel(ZoneReport::default());
        let service = Arc::new(service);
        let publisher =
            Publisher::start(lapses, unselected.clone(), sender, poll, service.clone())?;
        let worker = Worker::new(open, snid, poll, unselected, publisher);
        thread::Builder::new()
            .name("scan".into())
            .spawn(move || worker.run(&waiting, &done, &service))?;
        Ok(Self {
            subjects,
            reports,
            results,
            current: None,
            deadline: None,
        })
    }

    /// Starts a process scan if the policy or the module instance to check against has changed.
    pub(crate) fn follow(&mut self, subject: Option<ScanTarget>) {
        if subject.as_ref().map(ScanTarget::key) != self.current.as_ref().map(ScanTarget::key) {
            self.deadline = subject.as_ref().map(|_| Instant::now() + TIMEOUT);
            self.current.clone_from(&subject);
            // The send cannot fail, because the scan thread runs until this handle is dropped.
            let _ = self.subjects.send(Request::Follow(subject));
        }
    }

    /// A link for a new connection to a server.
    pub(crate) fn link(&self) -> ZoneLink {
        ZoneLink {
            reports: self.reports.clone(),
            orders: Orders(self.subjects.clone()),
        }
    }

    /// Whether the first scan under the current policy is still running.
    pub(crate) fn is_pending(&self) -> bool {
        self.deadline.is_some()
    }

    /// Waits for the result of the next process scan. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Scanned {
        let version = self.current.as_ref().map(|it| it.policy.version());
        let result = match self.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), self.results.recv()).await,
            None => Ok(self.results.recv().await),
        };
        let scanned = match result {
            Ok(Some(scanned)) => scanned,
            Ok(None) => std::future::pending().await,
            Err(_) => failed(version.unwrap_or(0), ProcessScan::UNFINISHED),
        };
        if Some(scanned.report.policy_version) == version {
            self.deadline = None;
        }
        scanned
    }
}
