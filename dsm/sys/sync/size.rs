// SPDX-License-Identifier: GPL-2.0

//! The numbers of entries in the tables. They are the kernel's `percpu_counter`s, so that processors share no cache line
//! for them.

use crate::sys::bindings;

/// One of them. Valid from [`crate::sys::lsm::Memory::new`] on, while that value lives.
#[derive(Clone, Copy)]
#[repr(u32)]
pub(crate) enum Size {
    /// Tasks in a zone.
    Tasks = bindings::DSM_SIZE_TASKS,
    /// Tasks that PID 1 has started.
    Launches = bindings::DSM_SIZE_LAUNCHES,
    /// Files that send signals.
    Files = bindings::DSM_SIZE_FILES,
    /// Credentials.
    Creds = bindings::DSM_SIZE_CREDS,
    /// TCP and UDP sockets.
    Sockets = bindings::DSM_SIZE_SOCKETS,
    /// Other sockets.
    OtherSockets = bindings::DSM_SIZE_OTHER_SOCKETS,
    /// Files and System V objects that belong to a zone.
    Objects = bindings::DSM_SIZE_OBJECTS,
}

impl Size {
    /// Changes it. Any context.
    #[inline(always)]
    pub(super) fn add(self, entries: i32) {
        // SAFETY: tables are used only while the counters exist.
        unsafe { bindings::dsm_size_add(self as u32, entries) };
    }

    /// Its value. Takes a lock, and reads every processor's part. Any context.
    pub(crate) fn exact(self) -> u64 {
        // SAFETY: as above.
        unsafe { bindings::dsm_size_sum(self as u32) }
    }

    /// An upper bound for the sockets of all kinds, which is cheap to read. Any context.
    #[inline(always)]
    pub(crate) fn most_sockets() -> u64 {
        // SAFETY: as above.
        unsafe { bindings::dsm_most_sockets() }
    }
}
