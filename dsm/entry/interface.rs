// SPDX-License-Identifier: GPL-2.0

//! Hooks that only the kernel's interfaces need: user namespaces, io_uring, userfaultfd, keyrings
//! and the loading of modules on demand.

use super::define::entries;
use super::errno::errno;
use crate::engine::Interface;
use crate::hooks::processes::interfaces;
use crate::sys::{bindings, task};
use kernel::ffi::{c_char, c_int, c_ulong};
use kernel::prelude::*;
use kernel::str::CStrExt;

/// The running process opens an interface, or none.
#[inline(always)]
pub(super) fn on_interface(interface: Option<Interface>, hook: &'static str) -> c_int {
    match interface {
        Some(it) if interfaces::open(it, hook).is_err() => it.errno().wrapping_neg(),
        _ => 0,
    }
}

/// File systems and signature checks use keys on behalf of any process, so only the system calls
/// for keys count.
fn on_key(hook: &'static str) -> c_int {
    on_interface(task::is_key_call().then_some(Interface::Keyrings), hook)
}

entries! {
    fn dsm_hook_userns_create(_cred: *const bindings::cred) -> c_int {
        on_interface(Some(Interface::UserNamespaces), "userns_create")
    }

    fn dsm_on_anonymous_file(name: *const u8, len: usize) -> c_int {
        // SAFETY: the name is the hook's argument.
        let name = unsafe { core::slice::from_raw_parts(name, len) };
        on_interface(Interface::of_anonymous_file(name), "inode_init_security_anon")
    }

    fn dsm_hook_key_alloc(_key: *mut bindings::key, _cred: *const bindings::cred, _flags: c_ulong) -> c_int {
        on_key("key_alloc")
    }

    fn dsm_hook_key_permission(_key: *mut bindings::__key_reference_with_attributes, _cred: *const bindings::cred, _need: u32) -> c_int {
        on_key("key_permission")
    }

    fn dsm_hook_kernel_module_request(alias: *mut c_char) -> c_int {
        // SAFETY: the hook's argument is a C string.
        let alias = unsafe { CStr::from_char_ptr(alias) };
        errno(interfaces::autoload(alias.to_bytes()), EPERM)
    }
}
