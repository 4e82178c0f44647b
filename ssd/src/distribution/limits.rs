//! Concurrency limits for per-manager work. Without them a mass reconnect delays Raft heartbeats and triggers an
//! election, and the same then happens to the next leader.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Limits on the number of managers that the server works for at once. No semaphore is ever closed.
pub struct ConcurrencyLimits {
    /// Permits to derive a manager's keys, which takes milliseconds. Half of the processors stay free for other work.
    pub keys: Semaphore,
    /// Permits to sign a node's zone CAs. Separate from `keys`, so that a rotation of roots delays no node map.
    pub zone_cas: Arc<Semaphore>,
    /// Permits to store a manager's reports. An administrator's command waits behind at most this many commits.
    pub store: Semaphore,
    /// The time from which the schedule of [`crate::distribution::heartbeats`] counts.
    pub began: Instant,
}

impl Default for ConcurrencyLimits {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            keys: Semaphore::new(processors.div_ceil(2)),
            zone_cas: Arc::new(Semaphore::new(processors.div_ceil(4))),
            store: Semaphore::new(32),
            began: Instant::now(),
        }
    }
}
