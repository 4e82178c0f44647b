// SPDX-License-Identifier: GPL-2.0

//! Containers whose allocations can fail. Allocating and freeing memory of [`KVmalloc`] may sleep.

mod boxed;
mod vec;

pub use boxed::KBox;
pub use vec::{IntoIter, KVVec, KVec, PushError, RemoveError, Vec};

use crate::bindings;
use crate::ffi::c_void;
use core::alloc::Layout;
use core::ptr::NonNull;

/// The kernel has not provided the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocError;

/// How to allocate. There is only one way, because the values of the kernel's flags differ between kernels.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Flags;

/// The values of [`Flags`].
pub mod flags {
    /// The allocation may sleep.
    pub const GFP_KERNEL: super::Flags = super::Flags;
}

/// One of the kernel's allocators.
///
/// # Safety
///
/// `ALLOCATE` must return null, or new memory of the given size that `kvfree` frees. The memory must be aligned to the largest
/// power of two that divides the size, or to a page. `kmalloc` guarantees this since Linux 6.11.
pub unsafe trait Allocator {
    #[doc(hidden)]
    const ALLOCATE: unsafe extern "C" fn(usize) -> *mut c_void;
}

/// Physically contiguous memory.
pub struct Kmalloc;

// SAFETY: the helper calls `kmalloc`.
unsafe impl Allocator for Kmalloc {
    const ALLOCATE: unsafe extern "C" fn(usize) -> *mut c_void = bindings::stand_in_kmalloc;
}

/// Memory that is only virtually contiguous if it is large.
pub struct KVmalloc;

// SAFETY: the helper calls `kvmalloc`, which calls `kmalloc` or returns whole pages.
unsafe impl Allocator for KVmalloc {
    const ALLOCATE: unsafe extern "C" fn(usize) -> *mut c_void = bindings::stand_in_kvmalloc;
}

const PAGE_SIZE: usize = 4096;

/// Uninitialized room for `count` values, which must not be zero. Types without a size do not compile: dsm has no use for them.
fn allocate<T, A: Allocator>(count: usize, _: Flags) -> Result<NonNull<T>, AllocError> {
    const { assert!(size_of::<T>() > 0 && align_of::<T>() <= PAGE_SIZE) };
    let layout = Layout::array::<T>(count).map_err(|_| AllocError)?;
    // SAFETY: any size is valid. It is a multiple of the alignment, so the memory is aligned for `T`.
    let memory = unsafe { A::ALLOCATE(layout.size()) };
    NonNull::new(memory.cast()).ok_or(AllocError)
}

/// Frees memory without dropping what is in it.
///
/// # Safety
///
/// `memory` must come from [`allocate`], and must not be used afterwards.
unsafe fn free<T>(memory: NonNull<T>) {
    // SAFETY: `kvfree` frees the memory of every `Allocator`.
    unsafe { bindings::stand_in_kvfree(memory.as_ptr().cast()) };
}
