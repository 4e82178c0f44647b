// SPDX-License-Identifier: GPL-2.0

//! Hooks for the life of credentials, for a change of uid, and for their use by io_uring.

use super::define::entries;
use super::errno::{errno, status};
use crate::hooks::processes::{cred, user};
use crate::sys::bindings;
use crate::sys::task::CredRef;
use kernel::ffi::c_int;
use kernel::prelude::*;

entries! {
    fn dsm_hook_cred_free(cred: *mut bindings::cred) {
        // SAFETY: the credentials are freed only after the hook.
        cred::ended(unsafe { CredRef::from_raw(cred) });
    }

    fn dsm_hook_cred_prepare(
        new: *mut bindings::cred,
        old: *const bindings::cred,
        _flags: bindings::gfp_t,
    ) -> c_int {
        // SAFETY: the hook's arguments.
        let (new, old) = unsafe { (CredRef::from_raw(new), CredRef::from_raw(old)) };
        status(cred::prepared(new, old))
    }

    fn dsm_hook_cred_transfer(new: *mut bindings::cred, old: *const bindings::cred) {
        // SAFETY: the hook's arguments.
        let (new, old) = unsafe { (CredRef::from_raw(new), CredRef::from_raw(old)) };
        cred::transferred(new, old);
    }

    fn dsm_hook_task_fix_setuid(new: *mut bindings::cred, old: *const bindings::cred, _flags: c_int) -> c_int {
        // SAFETY: the hook's arguments.
        match unsafe { (CredRef::from_raw(new), bindings::dsm_new_user(new, old)) } {
            (_, 0) => 0,
            (new, uid) => errno(user::becomes(new, uid), EPERM),
        }
    }

    fn dsm_hook_uring_override_creds(new: *const bindings::cred) -> c_int {
        // SAFETY: the hook's argument.
        errno(cred::borrow(unsafe { CredRef::from_raw(new) }), EACCES)
    }
}
