// SPDX-License-Identifier: GPL-2.0

//! The clock by which UDP flows expire. It counts the timer's ticks, so setting the time of day
//! does not affect it.

use core::sync::atomic::{AtomicU32, Ordering};

static NOW: AtomicU32 = AtomicU32::new(0);

/// Returns the seconds since the module was loaded. It lags if the timer runs late.
#[inline(always)]
pub(crate) fn now() -> u32 {
    NOW.load(Ordering::Relaxed)
}

/// Advances the clock by which UDP flows expire by one second, and returns the new time.
pub(crate) fn tick() -> u32 {
    NOW.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
}
