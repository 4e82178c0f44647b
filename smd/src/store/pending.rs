//! Tracks the state files that still have to be written, and when to retry. The state machine supplies their contents.
//!
//! A full disk does not change what the kernel enforces, but a restart would load the older state. So a failed write is retried
//! until it succeeds.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

/// A part of the state that has its own file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StateFile {
    /// The last good policy.
    Policy,
    /// All changes of the policy signers.
    Signers,
    /// The other nodes, and the keys.
    Peers,
}

impl fmt::Display for StateFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Policy => "the policy",
            Self::Signers => "the policy signers",
            Self::Peers => "the node map",
        })
    }
}

/// The state files that are not written yet, and when to retry.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// The unwritten files, each with its last error. The error is empty if the write has not failed.
    lacking: BTreeMap<StateFile, String>,
    attempts: u32,
    retry: Option<Instant>,
}

impl PendingWrites {
    /// Records that a write is starting. The file counts as unwritten until the write succeeds.
    pub(crate) fn begin(&mut self, kept: StateFile) {
        self.lacking.entry(kept).or_default();
    }

    /// Defers the write of a file until `until`, or until the retry that is already scheduled.
    pub(crate) fn defer(&mut self, kept: StateFile, until: Instant) {
        self.begin(kept);
        self.retry.get_or_insert(until);
    }

    /// Records a successful write. Returns whether an earlier write of the file had failed.
    pub(crate) fn succeed(&mut self, kept: StateFile) -> bool {
        let fault = self.lacking.remove(&kept);
        if self.lacking.is_empty() {
            *self = Self::default();
        }
        fault.is_some_and(|fault| !fault.is_empty())
    }

    /// Records a failed write, and schedules a retry at `retry` unless one is scheduled. Returns whether the error is new.
    pub(crate) fn fail(&mut self, kept: StateFile, fault: String, retry: Instant) -> bool {
        self.retry.get_or_insert(retry);
        let former = self.lacking.insert(kept, fault);
        former.as_ref() != self.lacking.get(&kept)
    }

    /// The files whose write is due now.
    pub(crate) fn due(&mut self, now: Instant) -> Vec<StateFile> {
        if self.retry.take_if(|retry| now >= *retry).is_none() {
            return Vec::new();
        }
        self.attempts = self.attempts.saturating_add(1);
        self.lacking.keys().copied().collect()
    }

    /// When the next write is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.retry
    }

    /// The number of retries since all files were last up to date.
    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Whether the file's current contents are not yet on disk.
    pub(crate) fn lacks(&self, kept: StateFile) -> bool {
        self.lacking.contains_key(&kept)
    }

    /// One message for each file whose write has failed, with the reason.
    pub(crate) fn faults(&self) -> Vec<String> {
        let faults = self.lacking.iter().filter(|(_, fault)| !fault.is_empty());
        faults
            .map(|(kept, fault)| format!("{kept} could not be stored: {fault}"))
            .collect()
    }
}
