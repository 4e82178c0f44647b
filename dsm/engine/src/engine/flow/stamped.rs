// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A cached word, with a stamp that says what it is valid for.

use core::sync::atomic::{fence, AtomicU64, Ordering};

/// The stamp while the value is written. It matches nothing.
const BUSY: u64 = u64::MAX;

/// The stamp is also the sequence lock, so any value that is written with the same stamp must be as good.
#[derive(Debug, Default)]
pub(super) struct Stamped {
    stamp: AtomicU64,
    value: AtomicU64,
}

impl Stamped {
    #[inline(always)]
    pub(super) fn stamp(&self) -> u64 {
        self.stamp.load(Ordering::Acquire)
    }

    /// The value, if the stamp that the caller has read is still there.
    #[inline(always)]
    pub(super) fn value(&self, stamp: u64) -> Option<u64> {
        let value = self.value.load(Ordering::Relaxed);
        fence(Ordering::Acquire);
        (self.stamp.load(Ordering::Relaxed) == stamp).then_some(value)
    }

    /// Replaces both, unless another processor is doing so.
    #[inline(always)]
    pub(super) fn set(&self, stamp: u64, value: u64) {
        if self.stamp.swap(BUSY, Ordering::Acquire) != BUSY {
            fence(Ordering::Release);
            self.value.store(value, Ordering::Relaxed);
            self.stamp.store(stamp, Ordering::Release);
        }
    }
}
