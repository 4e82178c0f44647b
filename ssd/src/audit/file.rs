//! `audit.jsonl`: a copy of the events that this server receives, for other programs to read.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::AuditEvent;
use tokio::sync::{mpsc, oneshot};

use super::lines;
use crate::metrics::Metrics;

/// The audit file, in the server's directory.
pub(super) const CURRENT: &str = "audit.jsonl";

/// The name to which a full audit file is rotated.
pub(super) const ROTATED: &str = "audit.jsonl.1";

const MODE: u32 = 0o600;

/// The number of batches that are queued for the audit file.
const QUEUE: usize = 256;

/// The maximum number of batches that are written together.
const GROUP: usize = 16;

/// Pause between two attempts to write the audit file.
const RETRY: Duration = Duration::from_secs(1);

/// The audit events of one batch, and the channel that is notified once they are written.
pub(super) struct Job {
    pub(super) events: Vec<AuditEvent>,
    pub(super) written: oneshot::Sender<()>,
}

struct Writer {
    path: PathBuf,
    /// The size at which the file is rotated.
    limit: u64,
    metrics: Arc<Metrics>,
}

/// Starts the thread that writes the audit file, and returns its queue.
pub(super) fn start(
    directory: &Path,
    limit: u64,
    metrics: Arc<Metrics>,
) -> io::Result<mpsc::Sender<Job>> {
    let path = directory.join(CURRENT);
    lines::open(&path, MODE)?;
    let writer = Writer {
        path,
        limit,
        metrics,
    };
    let (queue, mut jobs) = mpsc::channel::<Job>(QUEUE);
    let thread = std::thread::Builder::new().name("audit".into());
    thread.spawn(move || {
        let mut group = Vec::new();
        while jobs.blocking_recv_many(&mut group, GROUP) > 0 {
            writer.append_until_written(&group);
            for job in group.drain(..) {
                // The manager that sent the batch may have disconnected.
                let _ = job.written.send(());
            }
        }
    })?;
    Ok(queue)
}

impl Writer {
    fn append_until_written(&self, jobs: &[Job]) {
        let (path, mut failed) = (self.path.display(), false);
        while let Err(error) = self.append(jobs) {
            self.metrics.audit_write_failures.inc();
            if !std::mem::replace(&mut failed, true) {
                tracing::error!(
                    %error,
                    %path,
                    "failed to write audit events; managers keep their events until a write succeeds"
                );
            }
            std::thread::sleep(RETRY);
        }
        if failed {
            tracing::info!(%path, "writing of audit events resumed");
        }
    }

    fn append(&self, jobs: &[Job]) -> io::Result<()> {
        let mut text = Vec::new();
        for event in jobs.iter().flat_map(|job| &job.events) {
            serde_json::to_writer(&mut text, event)?;
            text.push(b'\n');
        }
        if text.is_empty() {
            return Ok(());
        }
        if fs::metadata(&self.path).is_ok_and(|it| it.is_file() && it.len() >= self.limit) {
            fs::rename(&self.path, self.path.with_file_name(ROTATED))?;
        }
        lines::append(&self.path, MODE, &text)
    }
}
