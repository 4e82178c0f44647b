// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The current time, and timestamps in RFC 3339.

/// Formats a time given in milliseconds since 1970, in UTC.
pub fn moment_ms(unix_ms: i64) -> String {
    u64::try_from(unix_ms).map_or_else(
        |_| "-".to_owned(),
        |ms| moment_ns(i128::from(ms) * 1_000_000),
    )
}

/// Now, in seconds since 1970.
pub fn now() -> u64 {
    dsi_time::now().as_secs()
}

/// Formats a time given in nanoseconds since 1970, in UTC and to the millisecond.
pub fn moment_ns(unix_ns: i128) -> String {
    /// The year 9999, the last that RFC 3339 can write.
    const LAST: i128 = 253_402_300_799 * 1_000_000_000;
    let Some(ns) = u64::try_from(unix_ns)
        .ok()
        .filter(|_| (1..LAST).contains(&unix_ns))
    else {
        return "-".to_owned();
    };
    let time = dsi_time::from_millis((ns / 1_000_000).cast_signed());
    humantime::format_rfc3339_millis(time).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_utc_and_impossible_ones_are_a_dash() {
        assert_eq!(moment_ms(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        for impossible in [i64::MIN, -1, 0] {
            assert_eq!(moment_ms(impossible), "-");
        }
        assert_eq!(moment_ns(i128::MAX), "-");
    }
}
