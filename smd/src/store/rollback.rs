//! The rollback policy of an unconfirmed policy and its deadline, in memory and on disk.
//!
//! The deadline is relative to the current boot. After a reboot the downtime is unknown, so the deadline counts as passed: the node
//! rolls back, and a server sends the policy again if it was confirmed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1::PolicyBundle;
use dsi_bundle::policy::{MAX_CONFIRM, VerifiedPolicy};

use crate::time::Now;

/// A [`PendingRollback`] as it is stored on disk.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StoredRollback {
    /// The policy that has to be confirmed.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// What is in force if it is not.
    #[prost(message, optional, tag = "2")]
    pub way_back: Option<PolicyBundle>,
    /// Which life of the machine the deadline is in.
    #[prost(string, tag = "3")]
    pub boot: String,
    /// The deadline, since that life began.
    #[prost(uint64, tag = "4")]
    pub deadline_ms: u64,
}

/// The rollback policy of an unconfirmed policy, and when it is due.
#[derive(Clone, Debug)]
pub struct PendingRollback {
    /// The policy that has to be confirmed.
    pub version: u64,
    /// What is in force if it is not; believed, and of a higher version.
    pub way_back: Arc<VerifiedPolicy>,
    /// When the time is out, since the machine was started; at once if that was in another life.
    pub deadline: Duration,
    /// Not before: the kernel did not take the way back the last time.
    pub retry: Option<Instant>,
}

impl PendingRollback {
    /// A trial for so long from now on.
    pub fn new(version: u64, way_back: Arc<VerifiedPolicy>, left_ms: u64, now: Now) -> Self {
        let left = Duration::from_millis(left_ms).min(MAX_CONFIRM);
        Self {
            version,
            way_back,
            deadline: now.since_boot.saturating_add(left),
            retry: None,
        }
    }

    /// As it is kept.
    pub fn stored(&self, boot: &str) -> StoredRollback {
        StoredRollback {
            version: self.version,
            way_back: Some(self.way_back.bundle().clone()),
            boot: boot.to_owned(),
            deadline_ms: u64::try_from(self.deadline.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// The deadline of a stored one, in this life of the machine.
    pub fn deadline(stored: &StoredRollback, boot: &str, now: Now) -> Duration {
        if stored.boot != boot {
            return Duration::ZERO;
        }
        // A damaged one does not keep the node from going back.
        Duration::from_millis(stored.deadline_ms).min(now.since_boot.saturating_add(MAX_CONFIRM))
    }

    /// Whether the time is out.
    pub fn is_over(&self, now: Now) -> bool {
        now.since_boot >= self.deadline
    }

    /// Whether the way back is to be handed to the kernel.
    pub fn is_due(&self, now: Now) -> bool {
        self.is_over(now) && self.retry.is_none_or(|retry| now.at >= retry)
    }

    /// When to look at it again.
    pub fn next(&self, now: Now) -> Instant {
        let over = now.at + self.deadline.saturating_sub(now.since_boot);
        self.retry.map_or(over, |retry| retry.max(over))
    }
}
