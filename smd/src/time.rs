//! The manager's clocks and intervals. They are passed in, so that tests can control time.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Tells the time of day.
pub type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// Reads the monotonic clocks.
pub type MonotonicClock = Arc<dyn Fn() -> Now + Send + Sync>;

/// The current time, by two monotonic clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// By the clock of timers, which stands still while the machine sleeps.
    pub at: Instant,
    /// Since the machine was started, by a clock that does not.
    pub since_boot: Duration,
}

impl Now {
    /// By the machine's clocks.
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
    /// How often it looks how the module is.
    pub poll: Duration,
    /// How often it looks for a module that is not there.
    pub kernel_retry: Duration,
    /// First pause after a lost connection, or when the disk has not taken something.
    pub reconnect_first: Duration,
    /// Longest pause between two attempts to connect, or to store it.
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
