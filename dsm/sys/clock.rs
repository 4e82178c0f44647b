// SPDX-License-Identifier: GPL-2.0

//! The time of day, and a call once a second.

use super::bindings;
use kernel::{error::to_result, prelude::*};

/// While it lives, `dsm_clock_on_wake` is called.
pub(crate) struct Clock(());

impl Clock {
    /// Sets it up; before the first policy is installed.
    pub(crate) fn new() -> Result<Self> {
        // SAFETY: process context, once.
        to_result(unsafe { bindings::dsm_clock_init() })?;
        Ok(Self(()))
    }
}

impl Drop for Clock {
    fn drop(&mut self) {
        // SAFETY: `new` came first.
        unsafe { bindings::dsm_clock_exit() };
    }
}

/// Seconds since 1970, UTC. Any context.
pub(crate) fn now() -> u64 {
    // SAFETY: any context.
    unsafe { bindings::dsm_clock_now() }
}
