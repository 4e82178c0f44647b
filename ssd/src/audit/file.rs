//! The audit file: durable appends, rotation by size, and recovery from torn writes.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dsi_api::v1::AuditEvent;
use tokio::sync::oneshot;

use super::record::EventRecord;
use crate::metrics::Metrics;

/// Pause between two attempts to write the audit file.
const RETRY: Duration = Duration::from_secs(1);

/// The audit events of one batch, and the channel that is notified once they are written.
pub(super) struct Job {
    pub(super) events: Vec<AuditEvent>,
    pub(super) written: oneshot::Sender<()>,
}

/// The audit file, open for appending.
pub(super) struct LogFile {
    pub(super) path: PathBuf,
    limit: u64,
    pub(super) file: File,
    /// After a failed write: the end of the last successful write, to which the audit file must be truncated first.
    pub(super) torn: Option<u64>,
    /// Whether the audit file ends in a partial line, left by a server that was killed.
    open_line: bool,
}

impl LogFile {
    pub(super) fn open(path: PathBuf, limit: u64) -> io::Result<Self> {
        let file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(&path)?;
        let mut last = [b'\n'];
        if let Some(at) = file.metadata()?.len().checked_sub(1) {
            file.read_exact_at(&mut last, at)?;
        }
        Ok(Self {
            path,
            limit,
            file,
            torn: None,
            open_line: last != [b'\n'],
        })
    }

    /// Writes the events of several batches, and retries until the write succeeds.
    pub(super) fn append_at_last(&mut self, batches: &[Job], metrics: &Metrics) {
        let mut failed = false;
        while let Err(error) = self.append(batches.iter().flat_map(|job| &job.events)) {
            metrics.audit_write_failures.inc();
            if !failed {
                tracing::error!(
                    %error,
                    path = %self.path.display(),
                    "failed to write audit events; managers keep their events until a write succeeds"
                );
            }
            failed = true;
            std::thread::sleep(RETRY);
        }
        if failed {
            tracing::info!(path = %self.path.display(), "writing of audit events resumed");
        }
    }

    /// Writes all of these events to the disk, or none.
    pub(super) fn append<'a>(
        &mut self,
        events: impl Iterator<Item = &'a AuditEvent>,
    ) -> io::Result<()> {
        let mut lines = Vec::new();
        for event in events {
            serde_json::to_writer(&mut lines, &EventRecord::from(event))?;
            lines.push(b'\n');
        }
        if lines.is_empty() {
            return Ok(());
        }
        self.make_ready()?;
        if self.open_line {
            lines.insert(0, b'\n');
        }
        let end = self.file.metadata()?.len();
        self.torn = Some(end);
        self.file.write_all(&lines)?;
        self.file.sync_data()?;
        (self.torn, self.open_line) = (None, false);
        Ok(())
    }

    /// Prepares for a write: truncates a torn write, rotates a full file, and reopens the path if the file was moved.
    fn make_ready(&mut self) -> io::Result<()> {
        if let Some(end) = self.torn {
            // Another process may have truncated the audit file since the failed write.
            let end = end.min(self.file.metadata()?.len());
            self.file.set_len(end)?;
            self.torn = None;
        }
        let ours = self.file.metadata()?;
        let there = match std::fs::metadata(&self.path) {
            Ok(there) => (there.dev(), there.ino()) == (ours.dev(), ours.ino()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        if there && ours.len() >= self.limit {
            std::fs::rename(&self.path, put_aside(&self.path))?;
        } else if there {
            return Ok(());
        }
        // The file was rotated, just now or by an attempt that failed afterwards, or another process moved it.
        *self = Self::open(self.path.clone(), self.limit)?;
        Ok(())
    }
}

/// Opens the rotated and the current audit file, if they exist, and returns the older one first.
pub(super) fn history(path: &Path) -> io::Result<Vec<File>> {
    let open = |path: &Path| match File::open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    };
    // Open the newer file first. If it is rotated in between, both handles are the same file, which is read once.
    let newer = open(path)?;
    let older = open(&put_aside(path))?;
    let number = |file: &File| file.metadata().map(|of| (of.dev(), of.ino()));
    let same = match (&older, &newer) {
        (Some(older), Some(newer)) => number(older)? == number(newer)?,
        _ => false,
    };
    Ok(older.filter(|_| !same).into_iter().chain(newer).collect())
}

/// The path to which a full audit file is rotated.
pub(super) fn put_aside(path: &Path) -> PathBuf {
    let mut older = path.to_owned().into_os_string();
    older.push(".1");
    older.into()
}
