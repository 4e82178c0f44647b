// SPDX-License-Identifier: GPL-2.0

//! The time of day, and a call once a second.

use super::bindings;

guard! {
    /// While it lives, `dsm_clock_on_wake` is called. Made before the first policy is installed.
    Clock: dsm_clock_init, dsm_clock_exit
}

/// Seconds since 1970, UTC. Any context.
pub(crate) fn now() -> u64 {
    // SAFETY: any context.
    unsafe { bindings::dsm_clock_now() }
}
