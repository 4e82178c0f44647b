//! The rollback policy of an unconfirmed policy and its deadline, in memory and on disk.
//!
//! The deadline is relative to the current boot. After a reboot the downtime is unknown, so the deadline counts as passed: the node
//! rolls back, and a server sends the policy again if it was confirmed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1::PolicyBundle;
use dsi_bundle::policy::{MAX_CONFIRM, VerifiedPolicy};

use crate::runtime::time::Now;

/// A [`PendingRollback`] as it is stored on disk.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StoredRollback {
    /// The version of the policy that requires confirmation.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The rollback policy, which is installed if no confirmation arrives.
    #[prost(message, optional, tag = "2")]
    pub way_back: Option<PolicyBundle>,
    /// The ID of the boot in which the deadline was set.
    #[prost(string, tag = "3")]
    pub boot: String,
    /// The deadline, in milliseconds since that boot.
    #[prost(uint64, tag = "4")]
    pub deadline_ms: u64,
}

/// The rollback policy of an unconfirmed policy, and when it is due.
#[derive(Clone, Debug)]
pub(crate) struct PendingRollback {
    /// The version of the policy that requires confirmation.
    pub(crate) version: u64,
    /// The verified rollback policy, which has a higher version. It is installed if no confirmation arrives.
    pub(crate) way_back: Arc<VerifiedPolicy>,
    /// The deadline, as time since boot. It is zero if it was set in another boot.
    pub(crate) deadline: Duration,
    /// The earliest time for the next attempt, after the kernel has refused the rollback policy.
    pub(crate) retry: Option<Instant>,
}

impl PendingRollback {
    /// A rollback that is due `left_ms` from now.
    pub(crate) fn new(version: u64, way_back: Arc<VerifiedPolicy>, left_ms: u64, now: Now) -> Self {
        let left = Duration::from_millis(left_ms).min(MAX_CONFIRM);
        Self {
            version,
            way_back,
            deadline: now.since_boot.saturating_add(left),
            retry: None,
        }
    }

    /// Converts the rollback to the form that is stored on disk.
    pub(crate) fn stored(&self, boot: &str) -> StoredRollback {
        StoredRollback {
            version: self.version,
            way_back: Some(self.way_back.bundle().clone()),
            boot: boot.to_owned(),
            deadline_ms: u64::try_from(self.deadline.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// The deadline of a stored rollback, as time since the current boot.
    pub(crate) fn deadline(stored: &StoredRollback, boot: &str, now: Now) -> Duration {
        if stored.boot != boot {
            return Duration::ZERO;
        }
        // The cap keeps a damaged deadline from preventing the rollback.
        Duration::from_millis(stored.deadline_ms).min(now.since_boot.saturating_add(MAX_CONFIRM))
    }

    /// Whether the confirmation deadline has passed.
    pub(crate) fn is_over(&self, now: Now) -> bool {
        now.since_boot >= self.deadline
    }

    /// Whether the rollback policy should be installed now.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.is_over(now) && self.retry.is_none_or(|retry| now.at >= retry)
    }

    /// When the rollback policy is next due to be installed.
    pub(crate) fn next(&self, now: Now) -> Instant {
        let over = now.at + self.deadline.saturating_sub(now.since_boot);
        self.retry.map_or(over, |retry| retry.max(over))
    }
}
