// SPDX-License-Identifier: GPL-2.0

//! Finds tasks and sockets by the pids and descriptors of the running process. Process context.

use super::bindings;
use super::net::{self, SockRef};
use super::task::TaskRef;
use core::ptr;

/// What [`for_each_task`] calls, with a thread and the leader of its process.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(TaskRef<'_>, TaskRef<'_>);

/// Calls `f`, which may sleep, with the task that has this pid. Without a pid that is the running task.
pub(crate) fn with_task<R>(pid: Option<u32>, f: impl FnOnce(TaskRef<'_>) -> R) -> Option<R> {
    // SAFETY: the pointer is null or valid for the call.
    let task =
        unsafe { bindings::dsm_lookup_task(pid.as_ref().map_or(ptr::null(), ptr::from_ref)) };
    if task.is_null() {
        return None;
    }
    // SAFETY: the shim has taken a reference, which is held until `f` has returned.
    let result = f(unsafe { TaskRef::from_raw(task) });
    // SAFETY: releases that reference.
    unsafe { bindings::dsm_put_task(task) };
    Some(result)
}

/// A task's pid in the namespace of the running process, or 0 if it has none there.
pub(crate) fn visible_pid(task: TaskRef<'_>) -> u32 {
    // SAFETY: the task is not freed meanwhile, by the type's promise.
    unsafe { bindings::dsm_visible_pid(task.as_raw()) }
}

/// Visits every thread of the machine under the RCU read lock, so the visitor must not sleep.
pub(crate) fn for_each_task(mut visitor: Visitor<'_>) {
    // SAFETY: the shim only passes the pointer to `dsm_on_listed_task` during the call, which expects a `Visitor`.
    unsafe { bindings::dsm_list_tasks(ptr::from_mut(&mut visitor).cast()) };
}

/// Calls `f` with the socket that has this descriptor.
pub(crate) fn with_socket<R>(fd: u32, f: impl FnOnce(SockRef<'_>) -> R) -> Option<R> {
    // SAFETY: called in process context; any number may be passed.
    let socket = unsafe { bindings::dsm_lookup_socket(fd) };
    if socket.is_null() {
        return None;
    }
    // SAFETY: the shim has taken a reference on the socket's file, which is held until `f` has returned.
    let result = unsafe { net::sock_of(socket) }.map(f);
    // SAFETY: releases that reference.
    unsafe { bindings::dsm_put_socket(socket) };
    result
}
