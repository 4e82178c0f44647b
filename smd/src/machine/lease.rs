//! The lease: how long this node trusts the other nodes while it reaches no server.
//!
//! Without it, a removed node could keep talking to the nodes that it has cut off from the servers, because they would never learn
//! of its removal. Restarting the manager restarts the lease, and nothing else extends it.

use std::time::{Duration, Instant};

use crate::runtime::time::Now;

/// The remaining time of the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lease {
    /// A server is connected, or the other nodes are trusted without a time limit.
    #[default]
    Held,
    /// The lease expires at this time since boot.
    Until(Duration),
    /// The lease has expired.
    Over,
}

impl Lease {
    /// Updates the lease. `length` is how long the other nodes are trusted without a server; zero means no limit.
    pub(crate) fn note(&mut self, connected: bool, length: Duration, now: Now) {
        *self = match *self {
            _ if connected || length.is_zero() => Self::Held,
            Self::Held => Self::Until(now.since_boot.saturating_add(length)),
            running => running,
        };
    }

    /// Whether the lease expires now. Returns true only once for each expiry.
    pub(crate) fn runs_out(&mut self, now: Now) -> bool {
        let over = matches!(*self, Self::Until(end) if now.since_boot >= end);
        if over {
            *self = Self::Over;
        }
        over
    }

    /// The remaining time of the lease; `None` if it is not counting down.
    pub(crate) fn left(&self, now: Now) -> Option<Duration> {
        match self {
            Self::Held => None,
            Self::Until(end) => Some(end.saturating_sub(now.since_boot)),
            Self::Over => Some(Duration::ZERO),
        }
    }

    /// When the lease expires, if it is counting down.
    pub(crate) fn next(&self, now: Now) -> Option<Instant> {
        match self {
            Self::Until(_) => now.at.checked_add(self.left(now)?),
            _ => None,
        }
    }
}
