//! Unix time, as messages and certificates hold it. No conversion fails: a time before 1970 counts as 1970, and a number
//! that is too large becomes the largest.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The current time since 1970.
pub fn now() -> Duration {
    since_epoch(SystemTime::now())
}

/// The time from 1970 to `time`.
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A time in seconds since 1970.
pub fn seconds(time: SystemTime) -> i64 {
    since_epoch(time).as_secs().try_into().unwrap_or(i64::MAX)
}

/// A time in milliseconds since 1970.
pub fn millis(time: SystemTime) -> i64 {
    since_epoch(time).as_millis().try_into().unwrap_or(i64::MAX)
}

/// A time in nanoseconds since 1970.
pub fn nanos(time: SystemTime) -> i64 {
    since_epoch(time).as_nanos().try_into().unwrap_or(i64::MAX)
}

/// The inverse of [`seconds`].
pub fn from_seconds(seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0))
}

/// The inverse of [`millis`].
pub fn from_millis(millis: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(millis.try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversions_truncate_and_saturate() {
        let time = from_millis(1_999);
        assert_eq!(
            (seconds(time), millis(time), nanos(time)),
            (1, 1_999, 1_999_000_000)
        );
        assert_eq!(from_seconds(-1), UNIX_EPOCH);
        assert_eq!(seconds(UNIX_EPOCH - Duration::from_secs(1)), 0);
        assert_eq!(nanos(from_seconds(i64::MAX)), i64::MAX);
    }
}
