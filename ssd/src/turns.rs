//! What thousands of managers need at once is done for a few at a time. Otherwise the signs of life for the other servers wait
//! behind all of it, and they elect another one, to whom the same happens.

use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Neither semaphore is ever closed.
pub struct Turns {
    /// To derive a manager's keys, which takes milliseconds of a processor: half of those are left for all else.
    pub keys: Semaphore,
    /// To store what a manager says of itself. An administrator's command waits behind so many at most.
    pub store: Semaphore,
    /// From when the turns of [`crate::heartbeats`] count.
    pub began: Instant,
}

impl Default for Turns {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            keys: Semaphore::new(processors.div_ceil(2)),
            store: Semaphore::new(32),
            began: Instant::now(),
        }
    }
}
