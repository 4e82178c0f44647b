//! Imports the audit files of earlier releases into the history, once for each server.
//!
//! The first release had no history, and the files of the second may reach further back than its history. Events that
//! the history already has are skipped, so an interrupted import can be repeated.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::path::Path;

use dsi_api::v1::AuditEvent;
use dsi_storage::files;

use super::file::{CURRENT, ROTATED};
use crate::history::{History, IMPORTED};

/// The number of events that are imported in one commit.
const CHUNK: usize = 4096;

/// The audit files, older first, each with the length that it had when it was opened. Later appends and rotations do not
/// change what is read.
pub(super) struct AuditFiles(Vec<(File, u64)>);

impl AuditFiles {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let mut files = Vec::new();
        for name in [ROTATED, CURRENT] {
            match File::open(directory.join(name)) {
                Ok(file) => {
                    let length = file.metadata()?.len();
                    files.extend((length > 0).then_some((file, length)));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(io::Error::new(error.kind(), format!("{name}: {error}"))),
            }
        }
        Ok(Self(files))
    }

    /// Opens the audit files, unless they have been imported.
    pub(super) fn pending(directory: &Path) -> Option<Self> {
        if directory.join(IMPORTED).exists() {
            return None;
        }
        let files = Self::open(directory).inspect_err(|error| {
            tracing::error!(
                %error,
                directory = %directory.display(),
                "cannot import the audit files, so `explain` and `policy learn` may miss their events; make them \
                 readable and restart ssd"
            );
        });
        files.ok()
    }

    /// Passes the events to `visit`, oldest first, until it returns false.
    pub(super) fn each(
        &self,
        mut visit: impl FnMut(AuditEvent) -> io::Result<bool>,
    ) -> io::Result<()> {
        for (file, length) in &self.0 {
            let mut file = BufReader::new(file);
            file.rewind()?;
            for line in file.take(*length).split(b'\n') {
                // Skip a partial line, which a killed server has left.
                if let Ok(event) = serde_json::from_slice::<AuditEvent>(&line?)
                    && !visit(event)?
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Stores the events that the history lacks, and marks the files in `directory` as imported. Blocks.
    pub(super) fn import(&self, history: &History, directory: &Path) -> io::Result<()> {
        if !self.0.is_empty() {
            let events = self.store_missing(history)?;
            tracing::info!(events, "imported the audit files into the history");
        }
        if let Err(error) = files::write_private(&directory.join(IMPORTED), b"") {
            tracing::warn!(%error, "the next start will import the audit files again");
        }
        Ok(())
    }

    fn store_missing(&self, history: &History) -> io::Result<usize> {
        let hasher = RandomState::new();
        let key = |it: &AuditEvent| hasher.hash_one((it.node_snid, &it.id, it.time_unix_ns));
        let mut known = HashSet::new();
        let listed = history.each_event(|event| {
            known.insert(key(&event));
            true
        });
        listed.map_err(io::Error::other)?;
        let (before, mut chunk) = (known.len(), Vec::new());
        let store = |chunk| history.import(chunk).map_err(io::Error::other);
        self.each(|event| {
            if known.insert(key(&event)) {
                chunk.push(event);
            }
            if chunk.len() == CHUNK {
                store(std::mem::take(&mut chunk))?;
            }
            Ok(true)
        })?;
        store(chunk)?;
        Ok(known.len() - before)
    }
}
