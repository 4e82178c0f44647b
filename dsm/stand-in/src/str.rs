// SPDX-License-Identifier: GPL-2.0

//! C's strings.

use crate::ffi::c_char;

pub use core::ffi::CStr;

/// What the kernel's crate adds to [`CStr`].
pub trait CStrExt {
    /// [`CStr::from_ptr`] for the kernel's unsigned `char`.
    ///
    /// # Safety
    ///
    /// `ptr` must point to a string with a terminating NUL, which stays valid and unchanged for `'a`.
    unsafe fn from_char_ptr<'a>(ptr: *const c_char) -> &'a Self;

    /// [`CStr::as_ptr`] for the kernel's unsigned `char`.
    fn as_char_ptr(&self) -> *const c_char;
}

impl CStrExt for CStr {
    #[inline]
    unsafe fn from_char_ptr<'a>(ptr: *const c_char) -> &'a Self {
        // SAFETY: the caller guarantees what `from_ptr` requires.
        unsafe { Self::from_ptr(ptr.cast()) }
    }

    #[inline]
    fn as_char_ptr(&self) -> *const c_char {
        self.as_ptr().cast()
    }
}
