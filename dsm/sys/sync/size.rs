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
    /// TCP and UDP sockets.
    Sockets = bindings::DSM_SIZE_SOCKETS,
    /// Other sockets.
    OtherSockets = bindings::DSM_SIZE_OTHER_SOCKETS,
    /// UDP flows that are not their socket's first.
    Flows = bindings::DSM_SIZE_FLOWS,
    /// SCTP associations.
    Associations = bindings::DSM_SIZE_ASSOCIATIONS,
    /// The entries of the tables that have no limit.
    Others = bindings::DSM_SIZE_OTHERS,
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

    /// Its value without the processors' latest changes, which is cheap to read. Any context.
    #[inline(always)]
    pub(crate) fn estimate(self) -> u64 {
        // SAFETY: as above.
        unsafe { bindings::dsm_size_estimate(self as u32) }
    }

    /// The same for the sockets of all kinds. It is off by at most 1/32 of their limit.
    #[inline(always)]
    pub(crate) fn estimate_sockets() -> u64 {
        // SAFETY: as above.
        unsafe { bindings::dsm_sockets_estimate() }
    }
}
