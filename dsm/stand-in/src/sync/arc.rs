// SPDX-License-Identifier: GPL-2.0

//! A value with several owners.

use crate::alloc::{AllocError, Flags, KBox};
use core::marker::PhantomData;
use core::ops::Deref;
use core::ptr::NonNull;
use core::sync::atomic::{fence, AtomicU64, Ordering};

struct Inner<T> {
    /// Nothing can overflow 64 bits by counting, so unlike `refcount_t` this need not saturate.
    owners: AtomicU64,
    value: T,
}

/// A reference-counted value, which its last owner drops.
///
/// # Invariants
///
/// The pointer comes from [`KBox::into_raw`], and `owners` counts the `Arc`s that have it.
pub struct Arc<T>(NonNull<Inner<T>>, PhantomData<Inner<T>>);

// SAFETY: another thread gets shared access to the value, and may drop it.
unsafe impl<T: Send + Sync> Send for Arc<T> {}

// SAFETY: as for `Send`, because a shared `Arc` can be cloned.
unsafe impl<T: Send + Sync> Sync for Arc<T> {}

impl<T> Arc<T> {
    /// Moves a value to the heap.
    pub fn new(value: T, flags: Flags) -> Result<Self, AllocError> {
        let owners = AtomicU64::new(1);
        let inner = KBox::into_raw(KBox::new(Inner { owners, value }, flags)?);
        // INVARIANT: this is the one owner.
        Ok(Self(NonNull::new(inner).ok_or(AllocError)?, PhantomData))
    }

    fn inner(&self) -> &Inner<T> {
        // SAFETY: by the invariant this `Arc` is counted, so the box has not been freed.
        unsafe { self.0.as_ref() }
    }
}

impl<T> Deref for Arc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner().value
    }
}

impl<T> Clone for Arc<T> {
    fn clone(&self) -> Self {
        // INVARIANT: the new owner is counted. `self` keeps the value alive, so no ordering is needed.
        self.inner().owners.fetch_add(1, Ordering::Relaxed);
        Self(self.0, PhantomData)
    }
}

impl<T> Drop for Arc<T> {
    fn drop(&mut self) {
        if self.inner().owners.fetch_sub(1, Ordering::Release) == 1 {
            // Pairs with the other owners' releases: all their uses of the value come before its drop.
            fence(Ordering::Acquire);
            // SAFETY: by the invariant the pointer is from `into_raw`, and no owner is left.
            drop(unsafe { KBox::from_raw(self.0.as_ptr()) });
        }
    }
}
