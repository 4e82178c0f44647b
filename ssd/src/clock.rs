//! An injectable clock, so that tests can move the time.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_daemon::boot;

use crate::state::Deadline;

/// Provides the time of day, and the time since the machine booted.
#[derive(Clone)]
pub struct Clock {
    now: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    elapsed: Arc<dyn Fn() -> Duration + Send + Sync>,
    boot: Arc<str>,
}

impl Clock {
    /// The machine's clocks.
    pub fn system() -> Self {
        Self {
            now: Arc::new(SystemTime::now),
            elapsed: Arc::new(boot::elapsed),
            // If the boot id is unavailable, a random id ensures that no two boots are confused.
            boot: boot::id()
                .unwrap_or_else(|| uuid::Uuid::new_v4().to_string())
                .into(),
        }
    }

    /// A clock that takes its time from `now`, as if the machine had booted in 1970.
    pub fn new(now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        let now = Arc::new(now);
        let elapsed = now.clone();
        Self {
            now,
            elapsed: Arc::new(move || dsi_time::since_epoch(elapsed())),
            boot: "1970".into(),
        }
    }

    /// The current time of day.
    pub fn now(&self) -> SystemTime {
        (self.now)()
    }

    /// Now, in milliseconds since 1970.
    pub(crate) fn unix_ms(&self) -> i64 {
        dsi_time::millis(self.now())
    }

    /// The time since the machine booted.
    pub(crate) fn elapsed(&self) -> Duration {
        (self.elapsed)()
    }

    /// The deadline that is `within` from now.
    pub(crate) fn deadline(&self, within: Duration) -> Deadline {
        let at = (self.elapsed)().saturating_add(within);
        Deadline {
            boot: self.boot.to_string(),
            since_boot_ms: u64::try_from(at.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// The time left until a deadline. Zero if the deadline was set during another boot, because the time since then is
    /// unknown.
    pub(crate) fn left(&self, deadline: &Deadline) -> Duration {
        if *deadline.boot != *self.boot {
            return Duration::ZERO;
        }
        Duration::from_millis(deadline.since_boot_ms).saturating_sub((self.elapsed)())
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_expires_on_time_and_after_a_reboot() {
        let clock = Clock::new(|| SystemTime::UNIX_EPOCH + Duration::from_secs(100));
        let deadline = clock.deadline(Duration::from_secs(7));
        assert_eq!(clock.left(&deadline), Duration::from_secs(7));
        let later = Clock::new(|| SystemTime::UNIX_EPOCH + Duration::from_secs(107));
        assert_eq!(later.left(&deadline), Duration::ZERO);
        let reboot = Deadline {
            boot: "another".into(),
            ..deadline
        };
        assert_eq!(clock.left(&reboot), Duration::ZERO);
    }

    #[test]
    fn system_clock_counts_down_to_a_deadline() {
        let clock = Clock::system();
        let deadline = clock.deadline(Duration::from_secs(3600));
        let left = clock.left(&deadline);
        assert!(left > Duration::ZERO && left <= Duration::from_secs(3600));
    }
}
