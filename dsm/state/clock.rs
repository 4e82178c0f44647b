// SPDX-License-Identifier: GPL-2.0

//! The time by which flows expire. It counts the wake-ups of the clock's worker, so setting the time of day does not move it.

use core::sync::atomic::{AtomicU32, Ordering};

static NOW: AtomicU32 = AtomicU32::new(0);

/// Seconds since the module was loaded, or fewer.
#[inline(always)]
pub(crate) fn now() -> u32 {
    NOW.load(Ordering::Relaxed)
}

/// A second has passed. Returns the new time.
pub(crate) fn tick() -> u32 {
    NOW.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
}
