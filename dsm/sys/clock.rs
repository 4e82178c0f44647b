// SPDX-License-Identifier: GPL-2.0

//! The time of day, and a call when it is to be looked at again.

use super::bindings;
use kernel::{error::to_result, prelude::*};

/// Who is woken, while somebody may be.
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
        // SAFETY: `new` came first; no policy is installed any more.
        unsafe { bindings::dsm_clock_exit() };
    }
}

/// Seconds since 1970, UTC. Any context.
pub(crate) fn now() -> u64 {
    // SAFETY: any context.
    unsafe { bindings::dsm_clock_now() }
}

/// Has `dsm_clock_on_wake` called after so many seconds, and not when it was asked for before. Any context.
pub(crate) fn wake_in(seconds: u32) {
    // SAFETY: there is a worker: only commands, which begin after `Clock::new` and end before its drop, and the worker
    // itself look at the time of a policy.
    unsafe { bindings::dsm_clock_wake_in(seconds) };
}
