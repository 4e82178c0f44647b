//! The time since the machine was started, and which start that was. Nobody sets this clock, it counts while the machine
//! sleeps, and it says nothing in the machine's next life.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// How long ago the machine was started.
pub fn elapsed() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or(0),
        u32::try_from(time.tv_nsec).unwrap_or(0),
    )
}

/// Eight hexadecimal digits that differ from start to start; none if the kernel does not tell.
pub fn id() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let digits: String = text
        .chars()
        .filter(char::is_ascii_hexdigit)
        .take(8)
        .collect();
    (digits.len() == 8).then_some(digits)
}
