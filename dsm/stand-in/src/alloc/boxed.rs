// SPDX-License-Identifier: GPL-2.0

//! A value on the heap.

use super::{allocate, free, AllocError, Flags, Kmalloc};
use core::marker::PhantomData;
use core::mem::ManuallyDrop;
use core::ops::{Deref, DerefMut};
use core::ptr::NonNull;

/// A value in memory of [`Kmalloc`]. It can be dropped in any context that its value can.
///
/// # Invariants
///
/// The pointer comes from `allocate`, points to a valid `T`, and is owned by this box alone.
#[repr(transparent)]
pub struct KBox<T>(NonNull<T>, PhantomData<T>);

// SAFETY: the box owns its value, and any thread may free the memory.
unsafe impl<T: Send> Send for KBox<T> {}

// SAFETY: a shared box gives only shared access to its value.
unsafe impl<T: Sync> Sync for KBox<T> {}

impl<T> KBox<T> {
    /// Moves a value to the heap.
    pub fn new(value: T, flags: Flags) -> Result<Self, AllocError> {
        let memory = allocate::<T, Kmalloc>(1, flags)?;
        // SAFETY: the memory is new, and has the size and the alignment of `T`.
        unsafe { memory.write(value) };
        // INVARIANT: it was allocated and initialized above.
        Ok(Self(memory, PhantomData))
    }

    /// Passes the ownership to the caller, who can return it with [`Self::from_raw`].
    pub fn into_raw(this: Self) -> *mut T {
        ManuallyDrop::new(this).0.as_ptr()
    }

    /// Takes the ownership back.
    ///
    /// # Safety
    ///
    /// `raw` must come from [`Self::into_raw`], and nothing else may use it afterwards.
    pub const unsafe fn from_raw(raw: *mut T) -> Self {
        // SAFETY: a box's pointer is not null.
        // INVARIANT: it held when `into_raw` was called.
        Self(unsafe { NonNull::new_unchecked(raw) }, PhantomData)
    }
}

impl<T> Deref for KBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: by the invariant, the value is valid and the box owns it.
        unsafe { self.0.as_ref() }
    }
}

impl<T> DerefMut for KBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: as in `deref`, and the box is borrowed exclusively.
        unsafe { self.0.as_mut() }
    }
}

impl<T> Drop for KBox<T> {
    fn drop(&mut self) {
        // SAFETY: by the invariant, the value is valid and the memory is from `allocate`. Neither is used again.
        unsafe {
            self.0.drop_in_place();
            free(self.0);
        }
    }
}
