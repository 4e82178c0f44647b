// SPDX-License-Identifier: GPL-2.0

//! The module that this one replaces, and the records in which state passes between them.

use super::bindings;
use kernel::{error::to_result, prelude::*};

/// The running module, while this one is being loaded. Dropping it retires that module after a takeover, and otherwise
/// lets it go on.
pub(crate) struct Predecessor(());

impl Predecessor {
    /// Finds it, and takes its parameters. The first step of the module's init.
    pub(crate) fn find() -> Result<Option<Self>> {
        // SAFETY: process context, once, and nothing has read a parameter yet.
        let found = unsafe { bindings::dsm_predecessor_find() };
        to_result(found)?;
        Ok((found > 0).then(|| Self(())))
    }

    /// Copies its state, and handles the hooks from then on. On failure, the predecessor keeps handling them.
    pub(crate) fn take_over(&self, _slots: &super::lsm::Found, _out: &super::output::Out) -> Result {
        // SAFETY: the arguments show that the slots are found and the netfilter hooks registered.
        to_result(unsafe { bindings::dsm_predecessor_take_over() })
    }
}

impl Drop for Predecessor {
    fn drop(&mut self) {
        // SAFETY: `find` has found one.
        unsafe { bindings::dsm_predecessor_release() };
    }
}

/// Lets commands run, and a successor begin.
pub(crate) fn ready() {
    // SAFETY: process context.
    unsafe { bindings::dsm_handover_ready() };
}

/// Whether a successor has taken over. This module's tables then hold freed objects.
pub(crate) fn is_retired() -> bool {
    // SAFETY: it is written only while a successor holds a reference on this module, and read only at unload.
    unsafe { bindings::dsm_param_retired }
}

/// A piece of state.
pub(crate) struct Record<'a> {
    /// One of [`crate::handover::kind`].
    pub(crate) kind: u32,
    /// Its numbers.
    pub(crate) words: &'a [u64],
    /// Its bytes.
    pub(crate) bytes: &'a [u8],
}

impl Record<'_> {
    /// The first words. Those that an earlier release did not send are zero.
    pub(crate) fn first<const N: usize>(&self) -> [u64; N] {
        core::array::from_fn(|at| self.words.get(at).copied().unwrap_or(0))
    }
}

/// Passes records to the successor, up to the first error.
pub(crate) struct Sink {
    put: bindings::dsm_put_t,
    result: Result,
}

impl Sink {
    /// # Safety
    ///
    /// `put` may be called with a valid record for as long as the value lives.
    pub(crate) unsafe fn new(put: bindings::dsm_put_t) -> Self {
        Self { put, result: Ok(()) }
    }

    /// Passes one.
    pub(crate) fn put(&mut self, kind: u32, words: &[u64], bytes: &[u8]) {
        let record = bindings::dsm_record {
            kind,
            count: words.len() as u32,
            words: words.as_ptr(),
            bytes: bytes.as_ptr(),
            len: bytes.len(),
        };
        if let (Ok(()), Some(put)) = (self.result, self.put) {
            // SAFETY: by the promise of `new`; the slices outlive the call.
            self.result = to_result(unsafe { put(&record) });
        }
    }

    /// Ends the export with an error.
    pub(crate) fn fail(&mut self, error: Error) {
        self.result = Err(error);
    }

    /// Whether the successor has taken all.
    pub(crate) fn finish(self) -> Result {
        self.result
    }
}
