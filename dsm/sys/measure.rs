// SPDX-License-Identifier: GPL-2.0

//! The SHA-256 of programs, as IMA measures it. Process context; sleeps.

use super::bindings;
use super::errors;
use super::task::{self, Image, TaskRef};
use kernel::{error::to_result, prelude::*};

/// A program's SHA-256.
pub(crate) type Digest = [u8; 32];

/// Measures the file that an exec loads.
pub(crate) fn of_image(image: &Image<'_>) -> Result<Digest> {
    let mut digest = Digest::default();
    // SAFETY: the parameters hold the file while the hook runs; there is room for a SHA-256.
    to_result(unsafe { bindings::dsm_bprm_measure(image.as_raw(), digest.as_mut_ptr()) })?;
    Ok(digest)
}

/// Measures the program that a task runs.
pub(crate) fn of_task(task: TaskRef<'_>) -> Result<Digest> {
    let mut digest = Digest::default();
    // SAFETY: the task is not freed meanwhile, by the type's promise; there is room for a SHA-256.
    to_result(unsafe { bindings::dsm_task_measure(task.as_raw(), digest.as_mut_ptr()) })?;
    Ok(digest)
}

/// Whether the kernel has IMA with SHA-256. It does not export that, so this tries it on the caller's program.
pub(crate) fn is_available() -> bool {
    task::current().is_none_or(|caller| of_task(caller) != Err(errors::not_supported()))
}
