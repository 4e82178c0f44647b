//! Publishes the node's zone report: the result of the last scan, with what changes between scans.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use dsi_api::v1::{PathLapse, ZoneReport};
use dsi_api::zones::{MAX_HELD_KERNELS, MAX_LISTED};
use dsi_netlink::NetlinkError;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::runtime::supervisor::Service;
use crate::zones::containers::Unselected;

/// An ordinary upgrade holds a kernel back for a moment, until its headers are installed.
const HELD_SECONDS: u64 = 600;

/// Asks the module for the listed paths that it cannot follow.
pub(crate) type ReadLapses = Box<dyn Fn() -> Result<Vec<PathLapse>, NetlinkError> + Send>;

pub(super) struct Publisher {
    read_lapses: ReadLapses,
    is_failing: bool,
    unselected: Arc<Unselected>,
    reports: watch::Sender<ZoneReport>,
}

impl Publisher {
    /// Starts a thread that refreshes the report at every `poll`, until it has no receiver. Scans are too rare for that, and
    /// one can block.
    pub(crate) fn start(
        read_lapses: ReadLapses,
        unselected: Arc<Unselected>,
        reports: watch::Sender<ZoneReport>,
        poll: Duration,
        service: Arc<Service>,
    ) -> io::Result<Arc<Mutex<Self>>> {
        let shared = Arc::new(Mutex::new(Self {
            read_lapses,
            is_failing: false,
            unselected,
            reports,
        }));
        let this = shared.clone();
        let thread = thread::Builder::new().name("zone-report".into());
        thread.spawn(move || {
            while !this.lock().reports.is_closed() {
                service.guard(|| this.lock().publish(None));
                thread::sleep(poll);
            }
        })?;
        Ok(shared)
    }

    /// Publishes the report if it has changed. `scanned` is the result of a new scan.
    pub(crate) fn publish(&mut self, scanned: Option<ZoneReport>) {
        let before = self.reports.borrow().clone();
        let mut report = scanned.unwrap_or_else(|| before.clone());
        report.lapses = self.lapses(&before.lapses);
        report.held_kernels = crate::preflight::held_kernels("/boot".as_ref(), HELD_SECONDS);
        report.held_kernels.truncate(MAX_HELD_KERNELS);
        self.unselected.fill(&mut report, Instant::now());
        if report != before {
            self.reports.send_replace(report);
        }
    }

    /// The current lapses, or those of `before` if the module does not answer. Logs the new ones.
    fn lapses(&mut self, before: &[PathLapse]) -> Vec<PathLapse> {
        let was_failing = std::mem::take(&mut self.is_failing);
        let mut lapses = match (self.read_lapses)() {
            Ok(lapses) => lapses,
            Err(NetlinkError::ModuleNotLoaded) => Vec::new(),
            Err(error) => {
                self.is_failing = true;
                if !was_failing {
                    tracing::warn!(%error, "cannot ask the module for lapsed paths");
                }
                before.to_vec()
            }
        };
        lapses.truncate(MAX_LISTED);
        for it in lapses.iter().filter(|it| !before.contains(it)) {
            tracing::warn!(
                cause = it.message(),
                fix = it.fix(),
                "a file rule has lapsed"
            );
        }
        lapses
    }
}
