//! The manager's clocks and intervals. They are passed in, so that tests can control time.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Reads the wall clock.
pub type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// Reads the monotonic clocks.
pub type MonotonicClock = Arc<dyn Fn() -> Now + Send + Sync>;

/// The current time, by two monotonic clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The time on the clock that timers use, which stops during a suspend.
    pub at: Instant,
    /// The time since boot, including suspends.
    pub since_boot: Duration,
}

impl Now {
    /// Reads the machine's monotonic clocks.
    pub fn read() -> Self {
        Self {
            at: Instant::now(),
            since_boot: dsi_daemon::boot::elapsed(),
        }
    }
}

/// The polling and retry intervals.
#[derive(Clone, Debug)]
pub struct Timing {
    /// How often the manager polls the module's status.
    pub poll: Duration,
    /// How often the manager checks for a module that is not loaded.
    pub kernel_retry: Duration,
    /// The first pause after a lost connection or a failed write.
    pub reconnect_first: Duration,
    /// The longest pause between two attempts to connect or to write.
    pub reconnect_longest: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            poll: Duration::from_secs(5),
            kernel_retry: Duration::from_secs(2),
            reconnect_first: Duration::from_millis(250),
            reconnect_longest: Duration::from_secs(30),
        }
    }
}
