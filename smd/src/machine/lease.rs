//! The lease: how long this node trusts the other nodes while it reaches no server.
//!
//! Without it, a removed node could keep talking to the nodes that it has cut off from the servers, because they would never learn
//! of its removal. Restarting the manager restarts the lease, and nothing else extends it.

use std::time::{Duration, Instant};

use crate::time::Now;

/// The remaining time of the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lease {
    /// A server is connected, or the others are believed for good.
    #[default]
    Held,
    /// Until this moment, since the machine was started.
    Until(Duration),
    /// It has run out.
    Over,
}

impl Lease {
    /// Takes in whether a server is connected, and how long the others are believed without one; zero: for good.
    pub fn note(&mut self, connected: bool, length: Duration, now: Now) {
        *self = match *self {
            _ if connected || length.is_zero() => Self::Held,
            Self::Held => Self::Until(now.since_boot.saturating_add(length)),
            running => running,
        };
    }

    /// Whether it runs out now. True once.
    pub fn runs_out(&mut self, now: Now) -> bool {
        let over = matches!(*self, Self::Until(end) if now.since_boot >= end);
        if over {
            *self = Self::Over;
        }
        over
    }

    /// How long it still lasts; none if nothing ends it as things are.
    pub fn left(&self, now: Now) -> Option<Duration> {
        match self {
            Self::Held => None,
            Self::Until(end) => Some(end.saturating_sub(now.since_boot)),
            Self::Over => Some(Duration::ZERO),
        }
    }

    /// When to look at it again.
    pub fn next(&self, now: Now) -> Option<Instant> {
        match self {
            Self::Until(_) => now.at.checked_add(self.left(now)?),
            _ => None,
        }
    }
}
