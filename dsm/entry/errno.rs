// SPDX-License-Identifier: GPL-2.0

//! Converts a hook's answer into the errno that the kernel expects.

use crate::hooks::Verdict;
use kernel::ffi::c_int;
use kernel::prelude::*;

pub(super) fn errno(verdict: Verdict, error: Error) -> c_int {
    match verdict {
        Ok(()) => 0,
        Err(_) => error.to_errno(),
    }
}

pub(super) fn status(result: Result) -> c_int {
    match result {
        Ok(()) => 0,
        Err(error) => error.to_errno(),
    }
}
