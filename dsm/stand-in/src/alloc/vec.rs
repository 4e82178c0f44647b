// SPDX-License-Identifier: GPL-2.0

//! A growable array.

use super::{allocate, free, AllocError, Allocator, Flags, KVmalloc, Kmalloc};
use core::marker::PhantomData;
use core::mem;
use core::ops::{Deref, DerefMut};
use core::ptr::NonNull;
use core::slice;

/// A vector in physically contiguous memory.
pub type KVec<T> = Vec<T, Kmalloc>;

/// A vector that may be large.
pub type KVVec<T> = Vec<T, KVmalloc>;

/// The value for which a vector had no room.
#[derive(Debug)]
pub struct PushError<T>(pub T);

/// The index is beyond the end of the vector.
#[derive(Debug)]
pub struct RemoveError;

/// A growable array. A method that returns an error leaves it unchanged.
///
/// # Invariants
///
/// - If `capacity` is zero, `start` is dangling. Otherwise it comes from `allocate` for `capacity` values, and only this vector
///   owns it.
/// - `len <= capacity`, and the first `len` values are valid.
pub struct Vec<T, A: Allocator> {
    start: NonNull<T>,
    len: usize,
    capacity: usize,
    _owns: PhantomData<(T, A)>,
}

// SAFETY: the vector owns its values, and any thread may free the memory.
unsafe impl<T: Send, A: Allocator> Send for Vec<T, A> {}

// SAFETY: a shared vector gives only shared access to its values.
unsafe impl<T: Sync, A: Allocator> Sync for Vec<T, A> {}

impl<T, A: Allocator> Vec<T, A> {
    /// An empty vector, without an allocation.
    pub const fn new() -> Self {
        Self {
            start: NonNull::dangling(),
            len: 0,
            capacity: 0,
            _owns: PhantomData,
        }
    }

    /// An empty vector with room for exactly `capacity` values.
    pub fn with_capacity(capacity: usize, flags: Flags) -> Result<Self, AllocError> {
        let mut vec = Self::new();
        if capacity > 0 {
            // INVARIANT: the memory is new, and `len` is zero.
            vec.start = allocate::<T, A>(capacity, flags)?;
            vec.capacity = capacity;
        }
        Ok(vec)
    }

    /// How many values fit without another allocation.
    pub const fn capacity(&self) -> usize {
        self.capacity
    }

    /// Makes room for `additional` more values. If the vector must grow, its capacity at least doubles.
    pub fn reserve(&mut self, additional: usize, flags: Flags) -> Result<(), AllocError> {
        let needed = self.len.checked_add(additional).ok_or(AllocError)?;
        if needed <= self.capacity {
            return Ok(());
        }
        let mut larger = Self::with_capacity(needed.max(self.capacity.saturating_mul(2)), flags)?;
        // SAFETY: the first `len` values are valid, and the new memory has room for them.
        unsafe { self.start.copy_to_nonoverlapping(larger.start, self.len) };
        // INVARIANT: the values have moved, so the old vector only frees its memory.
        larger.len = mem::take(&mut self.len);
        *self = larger;
        Ok(())
    }

    /// Appends a value.
    pub fn push(&mut self, value: T, flags: Flags) -> Result<(), AllocError> {
        self.reserve(1, flags)?;
        self.fill([value]);
        Ok(())
    }

    /// Appends a value without allocating, or returns it if there is no room.
    pub fn push_within_capacity(&mut self, value: T) -> Result<(), PushError<T>> {
        if self.len == self.capacity {
            return Err(PushError(value));
        }
        self.fill([value]);
        Ok(())
    }

    /// Appends values as long as there is room.
    fn fill(&mut self, values: impl IntoIterator<Item = T>) {
        for value in values.into_iter().take(self.capacity - self.len) {
            // SAFETY: `take` ends the loop before `len` reaches the capacity, so this is unused room of the allocation.
            unsafe { self.start.add(self.len).write(value) };
            // INVARIANT: one more value is valid.
            self.len += 1;
        }
    }

    /// Takes out the value at `index`, and keeps the order of the others.
    pub fn remove(&mut self, index: usize) -> Result<T, RemoveError> {
        let rest = self.get_mut(index..).filter(|rest| !rest.is_empty());
        rest.ok_or(RemoveError)?.rotate_left(1);
        // INVARIANT: the vector was not empty.
        self.len -= 1;
        // SAFETY: this was the last valid value, and it is no longer part of the vector.
        Ok(unsafe { self.start.add(self.len).read() })
    }

    /// Drops the values from index `len` on.
    pub fn truncate(&mut self, len: usize) {
        if let Some(rest) = self.get_mut(len..).map(NonNull::from) {
            // INVARIANT: `len` is not above the old length.
            self.len = len;
            // SAFETY: these values are valid, and no longer part of the vector.
            unsafe { rest.drop_in_place() };
        }
    }
}

impl<T: Clone, A: Allocator> Vec<T, A> {
    /// Appends clones of `values`.
    pub fn extend_from_slice(&mut self, values: &[T], flags: Flags) -> Result<(), AllocError> {
        self.reserve(values.len(), flags)?;
        self.fill(values.iter().cloned());
        Ok(())
    }

    /// Sets the length, by dropping values or by appending clones of `value`.
    pub fn resize(&mut self, len: usize, value: T, flags: Flags) -> Result<(), AllocError> {
        let missing = len.saturating_sub(self.len);
        self.reserve(missing, flags)?;
        self.fill(core::iter::repeat_n(value, missing));
        self.truncate(len);
        Ok(())
    }
}

impl<T, A: Allocator> Default for Vec<T, A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, A: Allocator> Deref for Vec<T, A> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        // SAFETY: by the invariants, `start` is aligned and not null, and the first `len` values are valid.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl<T, A: Allocator> DerefMut for Vec<T, A> {
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: as in `deref`, and the vector is borrowed exclusively.
        unsafe { slice::from_raw_parts_mut(self.start.as_ptr(), self.len) }
    }
}

impl<T, A: Allocator> Drop for Vec<T, A> {
    fn drop(&mut self) {
        self.truncate(0);
        if self.capacity > 0 {
            // SAFETY: by the invariants, the memory is from `allocate`. It is not used again.
            unsafe { free(self.start) };
        }
    }
}

impl<T, A: Allocator> IntoIterator for Vec<T, A> {
    type Item = T;
    type IntoIter = IntoIter<T, A>;

    fn into_iter(mut self) -> IntoIter<T, A> {
        // INVARIANT: the iterator takes over the values.
        IntoIter {
            left: 0..mem::take(&mut self.len),
            memory: self,
        }
    }
}

/// Moves the values out of a [`Vec`].
///
/// # Invariants
///
/// `memory` has length zero. The values at the indices `left` of its allocation are valid, and the iterator owns them.
pub struct IntoIter<T, A: Allocator> {
    memory: Vec<T, A>,
    left: core::ops::Range<usize>,
}

impl<T, A: Allocator> Iterator for IntoIter<T, A> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let index = self.left.next()?;
        // SAFETY: by the invariant the value is valid. Its index has left the range, so it is read only once.
        Some(unsafe { self.memory.start.add(index).read() })
    }
}

impl<T, A: Allocator> Drop for IntoIter<T, A> {
    fn drop(&mut self) {
        self.for_each(drop);
    }
}
