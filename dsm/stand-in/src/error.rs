// SPDX-License-Identifier: GPL-2.0

//! The kernel's error numbers.

use crate::alloc::AllocError;
use crate::ffi::c_int;
use core::num::{NonZeroI32, TryFromIntError};

const MAX_ERRNO: c_int = 4095;

/// An error number.
///
/// # Invariants
///
/// The number is in `-MAX_ERRNO..0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Error(NonZeroI32);

/// A result whose error is an error number unless another type is given.
pub type Result<T = (), E = Error> = core::result::Result<T, E>;

/// The errors by their names in C.
pub mod code {
    macro_rules! declare {
        ($($name:ident = $number:literal,)*) => {$(
            #[doc = concat!("`-", stringify!($name), "`.")]
            pub const $name: super::Error = super::Error::checked(-$number).unwrap();
        )*};
    }

    declare! {
        EPERM = 1,
        ENOENT = 2,
        ESRCH = 3,
        EAGAIN = 11,
        ENOMEM = 12,
        EACCES = 13,
        EBUSY = 16,
        EEXIST = 17,
        EINVAL = 22,
        EFBIG = 27,
        ENOSPC = 28,
    }
}

impl Error {
    const fn checked(errno: c_int) -> Option<Self> {
        match NonZeroI32::new(errno) {
            // INVARIANT: the guard checks the range.
            Some(number) if errno < 0 && errno >= -MAX_ERRNO => Some(Self(number)),
            _ => None,
        }
    }

    /// The error for a negative number that C has returned, or [`code::EINVAL`] for a number that is no error.
    #[inline]
    pub fn from_errno(errno: c_int) -> Self {
        Self::checked(errno).unwrap_or(code::EINVAL)
    }

    /// The negative number to return to C.
    #[inline]
    pub fn to_errno(self) -> c_int {
        self.0.get()
    }
}

impl From<AllocError> for Error {
    fn from(_: AllocError) -> Self {
        code::ENOMEM
    }
}

impl From<TryFromIntError> for Error {
    fn from(_: TryFromIntError) -> Self {
        code::EINVAL
    }
}

/// Converts the result of a C function that returns a negative number on failure.
#[inline]
pub fn to_result(result: c_int) -> Result {
    if result < 0 {
        Err(Error::from_errno(result))
    } else {
        Ok(())
    }
}
