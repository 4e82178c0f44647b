// SPDX-License-Identifier: GPL-2.0

//! Hooks for the life of a task and for exec.

use super::define::entries;
use super::errno::{errno, status};
use super::interface::on_interface;
use super::machine::on_machine;
use crate::engine::{Interface, ScId};
use crate::hooks::processes::exec;
use crate::state::{owners, tasks};
use crate::sys::bindings;
use crate::sys::sync::ptrmap::{self, Context};
use crate::sys::system;
use crate::sys::task::{Image, Program, TaskRef};
use kernel::ffi::c_int;
use kernel::prelude::*;

entries! {
    fn dsm_hook_task_free(task: *mut bindings::task_struct) {
        // SAFETY: the task is freed only after the hook.
        exec::ended(unsafe { TaskRef::from_raw(task) });
    }

    fn dsm_hook_task_alloc(task: *mut bindings::task_struct, flags: u64) -> c_int {
        // Enterprise Linux 9 has no hook for user namespaces.
        let refusal = match on_interface(Interface::of_clone(flags), "task_alloc") {
            0 => on_machine(system::of_clone(flags), "task_alloc", EPERM),
            refusal => refusal,
        };
        if refusal != 0 {
            return refusal;
        }
        // SAFETY: the task is being made.
        status(exec::cloned(unsafe { TaskRef::from_raw(task) }))
    }

    fn dsm_hook_bprm_creds_from_file(
        bprm: *mut bindings::linux_binprm,
        file: *const bindings::file,
    ) -> c_int {
        // SAFETY: the hook's arguments.
        errno(exec::execute(&unsafe { Program::from_raw(bprm, file) }), EACCES)
    }

    fn dsm_hook_bprm_committed_creds(bprm: *const bindings::linux_binprm) {
        // SAFETY: the hook's argument.
        exec::executed(&unsafe { Image::from_raw(bprm) });
    }

    fn dsm_on_thread(thread: *const bindings::task_struct, scid: u32) -> c_int {
        // SAFETY: the shim holds the RCU read lock, so the thread is not freed.
        let thread = unsafe { TaskRef::from_raw(thread) };
        let kept = ptrmap::read(|held| {
            let cred = thread.credentials(held);
            owners::CREDS.try_set(cred.key(), ScId(scid), Context::Atomic)
        });
        status(kept.and_then(|()| tasks::set(thread, ScId(scid), Context::Atomic)))
    }
}
