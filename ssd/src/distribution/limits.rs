//! Concurrency limits for per-manager work. Without them a mass reconnect delays Raft heartbeats and triggers an
//! election, and the same then happens to the next leader.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Bounds on how many managers are worked for at once. No semaphore is ever closed.
pub struct ConcurrencyLimits {
    /// To derive a manager's keys, which takes milliseconds of a processor: half of those are left for all else.
    pub keys: Semaphore,
    /// To sign a node's CAs for its zones. Apart from `keys`, so that a rotation of roots delays no node map.
    pub zone_cas: Arc<Semaphore>,
    /// To store what a manager says of itself. An administrator's command waits behind so many at most.
    pub store: Semaphore,
    /// From when the turns of [`crate::distribution::heartbeats`] count.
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
