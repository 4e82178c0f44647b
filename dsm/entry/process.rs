// SPDX-License-Identifier: GPL-2.0

//! Hooks for what one process does to another: signals, tracing, limits and scheduling.

use super::define::entries;
use super::errno::errno;
use crate::hooks::processes::process;
use crate::state::owners;
use crate::sys::bindings;
use crate::sys::system;
use crate::sys::task::TaskRef;
use kernel::ffi::c_int;
use kernel::prelude::*;

entries! {
    fn dsm_hook_file_free_security(file: *mut bindings::file) {
        owners::FILES.forget(file as usize);
    }

    fn dsm_hook_file_set_fowner(file: *mut bindings::file) {
        process::set_signal_owner(file as usize);
    }

    fn dsm_hook_file_send_sigiotask(
        task: *mut bindings::task_struct,
        fown: *mut bindings::fown_struct,
        _signal: c_int,
    ) -> c_int {
        // SAFETY: the hook's argument.
        let file = unsafe { bindings::dsm_owned_file(fown) };
        // SAFETY: the hook's argument.
        errno(process::send_io_signal(file as usize, unsafe { TaskRef::from_raw(task) }), EPERM)
    }

    fn dsm_hook_task_kill(
        task: *mut bindings::task_struct,
        _info: *mut bindings::kernel_siginfo,
        _signal: c_int,
        _cred: *const bindings::cred,
    ) -> c_int {
        // SAFETY: the hook's argument.
        errno(process::signal(unsafe { TaskRef::from_raw(task) }), EPERM)
    }

    fn dsm_hook_task_setrlimit(
        task: *mut bindings::task_struct,
        _resource: u32,
        _limit: *mut bindings::rlimit,
    ) -> c_int {
        // SAFETY: the hook's argument.
        errno(process::limit(unsafe { TaskRef::from_raw(task) }), EPERM)
    }

    fn dsm_hook_task_setnice(task: *mut bindings::task_struct, _nice: c_int) -> c_int {
        // SAFETY: the hook's argument.
        errno(process::set_scheduling(unsafe { TaskRef::from_raw(task) }, "task_setnice"), EPERM)
    }

    fn dsm_hook_task_setioprio(task: *mut bindings::task_struct, _priority: c_int) -> c_int {
        // SAFETY: the hook's argument.
        errno(process::set_scheduling(unsafe { TaskRef::from_raw(task) }, "task_setioprio"), EPERM)
    }

    fn dsm_hook_task_setscheduler(task: *mut bindings::task_struct) -> c_int {
        // SAFETY: the hook's argument.
        errno(process::set_scheduling(unsafe { TaskRef::from_raw(task) }, "task_setscheduler"), EPERM)
    }

    fn dsm_hook_ptrace_access_check(child: *mut bindings::task_struct, mode: u32) -> c_int {
        let mode = system::trace_mode(mode);
        // SAFETY: the hook's argument.
        errno(process::trace(unsafe { TaskRef::from_raw(child) }, mode.look(), mode.reads_proc()), EPERM)
    }

    fn dsm_hook_ptrace_traceme(parent: *mut bindings::task_struct) -> c_int {
        // SAFETY: the hook's argument.
        errno(process::traced_by(unsafe { TaskRef::from_raw(parent) }), EPERM)
    }
}
