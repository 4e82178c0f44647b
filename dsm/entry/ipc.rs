// SPDX-License-Identifier: GPL-2.0

//! Hooks for System V message queues, semaphores and shared memory.

use super::define::entries;
use super::errno::errno;
use crate::hooks::files::shared;
use crate::state::objects;
use crate::sys::bindings::{self, kern_ipc_perm};
use kernel::ffi::{c_int, c_short};
use kernel::prelude::*;

fn on_creation(object: *const kern_ipc_perm) -> c_int {
    shared::created_ipc(object as u64);
    0
}

/// # Safety
///
/// `object` is a hook's argument. It is null for a command that is about no object.
unsafe fn on_use(object: *const kern_ipc_perm, hook: &'static str) -> c_int {
    if object.is_null() {
        return 0;
    }
    errno(
        shared::use_ipc(
            object as u64,
            // SAFETY: by the caller's promise.
            unsafe { bindings::dsm_ipc_user(object) },
            hook,
        ),
        EACCES,
    )
}

entries! {
    fn dsm_hook_msg_queue_alloc_security(object: *mut kern_ipc_perm) -> c_int {
        on_creation(object)
    }

    fn dsm_hook_sem_alloc_security(object: *mut kern_ipc_perm) -> c_int {
        on_creation(object)
    }

    fn dsm_hook_shm_alloc_security(object: *mut kern_ipc_perm) -> c_int {
        on_creation(object)
    }

    fn dsm_hook_msg_queue_free_security(object: *mut kern_ipc_perm) {
        objects::forget(object as u64);
    }

    fn dsm_hook_sem_free_security(object: *mut kern_ipc_perm) {
        objects::forget(object as u64);
    }

    fn dsm_hook_shm_free_security(object: *mut kern_ipc_perm) {
        objects::forget(object as u64);
    }

    fn dsm_hook_ipc_permission(object: *mut kern_ipc_perm, _flags: c_short) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_use(object, "ipc_permission") }
    }

    fn dsm_hook_msg_queue_msgctl(object: *mut kern_ipc_perm, _command: c_int) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_use(object, "msg_queue_msgctl") }
    }

    fn dsm_hook_sem_semctl(object: *mut kern_ipc_perm, _command: c_int) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_use(object, "sem_semctl") }
    }

    fn dsm_hook_shm_shmctl(object: *mut kern_ipc_perm, _command: c_int) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_use(object, "shm_shmctl") }
    }
}
