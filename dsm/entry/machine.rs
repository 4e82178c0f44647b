// SPDX-License-Identifier: GPL-2.0

//! Hooks for system permissions: capabilities, lockdown, BPF and performance events.

use super::define::entries;
use super::errno::errno;
use super::interface::on_interface;
use crate::engine::{self, machine::Capability, Interface, SystemPermission};
use crate::hooks::processes::{interfaces, machine};
use crate::sys::bindings;
use crate::sys::system;
use crate::sys::task::CredRef;
use kernel::ffi::c_int;
use kernel::prelude::*;

/// Whoever acts uses a part of the machine, or none.
#[inline(always)]
pub(super) fn on_machine(
    part: Option<SystemPermission>,
    hook: &'static str,
    error: Error,
) -> c_int {
    match part {
        Some(part) => errno(machine::access(part, hook), error),
        None => 0,
    }
}

entries! {
    fn dsm_is_network_driver(name: *const u8, len: usize) -> bool {
        // SAFETY: the name of a module that an open file holds.
        engine::machine::is_network_driver(unsafe { core::slice::from_raw_parts(name, len) })
    }

    fn dsm_hook_capable(
        cred: *const bindings::cred,
        ns: *mut bindings::user_namespace,
        capability: c_int,
        options: u32,
    ) -> c_int {
        let Some(part) = engine::machine::of_capability(capability) else {
            return 0;
        };
        // SAFETY: the hook's arguments.
        let (cred, is_initial) = unsafe { (CredRef::from_raw(cred), bindings::dsm_is_initial_user_ns(ns)) };
        let is_quiet = system::is_quiet_capability(options);
        let verdict = match part {
            _ if is_initial => machine::capability(part, cred, is_quiet),
            Capability::Of(_) if !is_quiet => interfaces::capability_in_namespace(cred),
            _ => Ok(()),
        };
        errno(verdict, EPERM)
    }

    fn dsm_hook_locked_down(what: u32) -> c_int {
        on_machine(system::of_lockdown(what), "locked_down", EPERM)
    }

    fn dsm_hook_bpf(
        _command: c_int,
        _attributes: *mut bindings::bpf_attr,
        _size: u32,
        kernel: bool,
    ) -> c_int {
        let part = (!kernel).then_some(SystemPermission::Bpf);
        on_machine(part, "bpf", EPERM)
    }

    fn dsm_hook_perf_event_open(kind: c_int) -> c_int {
        match system::of_perf(kind) {
            None => on_interface(Some(Interface::PerfEvents), "perf_event_open"),
            permission => on_machine(permission, "perf_event_open", EACCES),
        }
    }
}
