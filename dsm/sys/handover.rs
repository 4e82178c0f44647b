// SPDX-License-Identifier: GPL-2.0

//! The module that this one replaces, and the records in which state passes between them.

use super::bindings;
use core::marker::PhantomData;
use core::slice::from_raw_parts;
use kernel::{error::to_result, prelude::*};

/// While it lives, no successor copies this module's state.
pub(crate) struct Unfrozen(PhantomData<*const ()>);

impl Unfrozen {
    /// `None` while the module is being replaced, and afterwards. Sleeps.
    pub(crate) fn enter() -> Option<Self> {
        // SAFETY: called in process context.
        unsafe { bindings::dsm_command_enter() }.then(|| Self(PhantomData))
    }
}

impl Drop for Unfrozen {
    fn drop(&mut self) {
        // SAFETY: `dsm_command_enter` has succeeded in this thread, since the type is not `Send`.
        unsafe { bindings::dsm_command_leave() };
    }
}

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
    pub(crate) fn take_over(
        &self,
        _slots: &super::lsm::Found,
        _out: &super::output::Out,
    ) -> Result {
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

/// The kinds of records. Each `export` shows their words.
pub(crate) mod kind {
    pub(crate) const IDENTITY: u32 = 1;
    pub(crate) const SECRET: u32 = 2;
    pub(crate) const NODE: u32 = 3;
    pub(crate) const NODE_KEY: u32 = 4;
    pub(crate) const NETWORKS: u32 = 5;
    pub(crate) const ANCHOR: u32 = 6;
    pub(crate) const SIGNERS: u32 = 7;
    pub(crate) const PROGRAM_SIGNER: u32 = 8;
    pub(crate) const POLICY: u32 = 9;
    pub(crate) const LEVELS: u32 = 10;
    pub(crate) const TRANSPORT: u32 = 11;
    pub(crate) const VERIFIED: u32 = 12;
    pub(crate) const HOST: u32 = 14;
    pub(crate) const LINKS: u32 = 15;
    pub(crate) const POD: u32 = 16;
    pub(crate) const BLOCKED: u32 = 17;
    pub(crate) const QUARANTINE: u32 = 18;
    // The rest is passed with interrupts off: neither side may sleep or allocate.
    pub(crate) const TASK: u32 = 32;
    pub(crate) const LAUNCH: u32 = 33;
    pub(crate) const FILE: u32 = 34;
    pub(crate) const CRED: u32 = 35;
    pub(crate) const SOCKET: u32 = 36;
    pub(crate) const OTHER_SOCKET: u32 = 37;
    pub(crate) const LAST_SOCKET: u32 = 38;
    pub(crate) const LOST_OWNERS: u32 = 39;
    pub(crate) const AUDIT: u32 = 42;
    pub(crate) const COUNTER: u32 = 43;
    pub(crate) const OBJECT: u32 = 44;
    pub(crate) const FLOW_KEYS: u32 = 45;
    pub(crate) const FLOW: u32 = 46;
    pub(crate) const ASSOCIATION: u32 = 47;
    pub(crate) const RECORDED: u32 = 48;
}

/// State beside kernel objects. A record's first word is the object's address.
pub(crate) trait Table: Sync {
    /// Keeps memory for exactly so many imports. Sleeps.
    fn reserve(&self, count: u64) -> Result;
    /// Passes each entry on.
    fn export(&self, kind: u32, sink: &mut Sink);
    /// Adds an entry, from the reserved memory.
    fn import(&self, record: &Record<'_>) -> Result;
}

/// An entry of a [`Table`].
pub(crate) trait Entry: Sync + Send + Sized {
    /// Passes it on.
    fn export(&self, kind: u32, object: u64, sink: &mut Sink);
    /// Reads it.
    fn import(record: &Record<'_>) -> Self;
}

/// A piece of state.
pub(crate) struct Record<'a> {
    /// One of [`kind`].
    pub(crate) kind: u32,
    /// Its numbers.
    pub(crate) words: &'a [u64],
    /// Its bytes.
    pub(crate) bytes: &'a [u8],
}

impl<'a> Record<'a> {
    /// # Safety
    ///
    /// Its pointers and lengths are those of slices that live as long as it does.
    pub(crate) unsafe fn from_raw(raw: &'a bindings::dsm_record) -> Self {
        // SAFETY: by the caller's promise.
        let (words, bytes) = unsafe {
            (
                from_raw_parts(raw.words, raw.count as usize),
                from_raw_parts(raw.bytes, raw.len),
            )
        };
        Self {
            kind: raw.kind,
            words,
            bytes,
        }
    }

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
        Self {
            put,
            result: Ok(()),
        }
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
