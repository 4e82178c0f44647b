//! The time since boot, and the ID of the boot. This clock cannot be set and counts during suspend, and its readings
//! are meaningless after a reboot.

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

/// Eight hexadecimal digits that differ from boot to boot; `None` if the kernel provides no boot ID.
pub fn id() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let digits: String = text
        .chars()
        .filter(char::is_ascii_hexdigit)
        .take(8)
        .collect();
    (digits.len() == 8).then_some(digits)
}
