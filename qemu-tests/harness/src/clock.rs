//! Slows the guests' clocks for suites that need [`Need::Timers`] on the debug kernel.
//!
//! libfaketime slows QEMU's own clock, so all timers of a guest stay consistent. The rate belongs to the thread that runs
//! the suite, like the guests themselves.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::fault::Fault;
use crate::images::Images;
use crate::suite::Need;

const LIBFAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";
const DEBUG_SLOWDOWN: u32 = 5;

thread_local! {
    /// Seconds of the host per second of a guest.
    static SLOWDOWN: Cell<u32> = const { Cell::new(1) };
}

/// Sets the rate for the guests that this thread boots from now on.
pub(crate) fn select(needs: &[Need], images: &Images) {
    let is_slow = images.is_debug() && needs.contains(&Need::Timers);
    SLOWDOWN.set(if is_slow { DEBUG_SLOWDOWN } else { 1 });
}

/// Whether the selected rate is not the host's.
pub(crate) fn is_slowed() -> bool {
    SLOWDOWN.get() != 1
}

/// Makes QEMU run at the selected rate.
pub(crate) fn configure(qemu: &mut Command) -> Result<(), Fault> {
    if !is_slowed() {
        return Ok(());
    }
    // The loader would only print a warning.
    if !Path::new(LIBFAKETIME).exists() {
        return Err(Fault::Prepare {
            what: "the guests' clocks".into(),
            detail: format!("{LIBFAKETIME} is missing; run: apt-get install libfaketime"),
        });
    }
    let rate = 1.0 / f64::from(SLOWDOWN.get());
    qemu.env("LD_PRELOAD", LIBFAKETIME)
        .env("FAKETIME", format!("+0 x{rate}"));
    Ok(())
}

/// How long a guest's duration lasts on the host.
pub fn on_host(duration: Duration) -> Duration {
    duration.saturating_mul(SLOWDOWN.get())
}
