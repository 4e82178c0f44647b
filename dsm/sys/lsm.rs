// SPDX-License-Identifier: GPL-2.0

//! The claim on LSM slots as a value: found, live, given back.

use super::bindings;
use kernel::prelude::*;
use kernel::str::CStrExt;

/// Vacant slots for every hook, not claimed yet.
pub(crate) struct Found(());

/// Claimed slots: the hooks are being called.
///
/// # Invariants
///
/// Made only by [`Found::claim`].
pub(crate) struct Claimed(());

guard! {
    /// The shim's counters and caches for the tables. Made before the first table is used.
    Memory: dsm_mem_init, dsm_mem_exit
}

/// Looks for a vacant slot for each hook; says which hook has none.
pub(crate) fn find() -> Result<Found> {
    let mut missing = core::ptr::null();
    // SAFETY: `missing` outlives the call; init is the only caller, so no slot is claimed yet.
    let ret = unsafe { bindings::dsm_slots_find(&mut missing) };
    if ret == 0 {
        return Ok(Found(()));
    }
    if missing.is_null() {
        pr_err!("cannot find the LSM hook table; the kernel needs CONFIG_KPROBES and CONFIG_KALLSYMS_ALL\n");
    } else {
        // SAFETY: on -EBUSY the shim stores the name of the hook, a string constant.
        let name = unsafe { CStr::from_char_ptr(missing) }
            .to_str()
            .unwrap_or("?");
        pr_err!("no vacant slot for the LSM hook '{name}'; boot with fewer LSMs (parameter lsm=) and load again\n");
    }
    Err(Error::from_errno(ret))
}

impl Found {
    /// Takes the slots; from here on the hooks run.
    pub(crate) fn claim(self) -> Claimed {
        // SAFETY: `find` succeeded, so each hook has its slot.
        unsafe { bindings::dsm_slots_claim() };
        Claimed(())
    }
}

/// How many hooks are claimed.
pub(crate) fn count() -> u32 {
    // SAFETY: the count is a constant of the shim.
    unsafe { bindings::dsm_slots_count() }
}

/// Each hook's name, and which of the hook's slots is claimed.
pub(crate) fn hooks() -> impl Iterator<Item = (&'static str, u32)> {
    (0..count()).map(|hook| {
        // SAFETY: below the count, the shim returns a string constant.
        let name = unsafe { CStr::from_char_ptr(bindings::dsm_slots_name(hook)) };
        // SAFETY: the shim checks the number.
        let slot = unsafe { bindings::dsm_slots_index(hook) };
        (name.to_str().unwrap_or_default(), slot)
    })
}

impl Claimed {
    /// Ends new calls of the hook that refuses packets.
    pub(crate) fn deafen(&self) {
        // SAFETY: the slots are claimed, by the type's invariant.
        unsafe { bindings::dsm_slots_disable_receive() };
    }

    /// Ends new calls of the hooks, waits for those still inside, then gives the slots back.
    pub(crate) fn release(self) {
        // SAFETY: the slots are claimed, by the type's invariant. Whoever is inside without sleeping is waited for by the
        // grace periods, whoever sleeps by its count, and whoever returns from sleeping by the
        // last grace period; kfree_rcu has nothing of the module's to call, but the tables are to
        // be freed after the last of its entries.
        unsafe {
            bindings::dsm_slots_disable();
            bindings::dsm_slots_quiesce();
            bindings::dsm_slots_release();
            bindings::dsm_sleepers_wait();
            bindings::dsm_slots_quiesce();
            bindings::dsm_barrier();
        }
    }
}
