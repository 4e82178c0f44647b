// SPDX-License-Identifier: GPL-2.0

//! Hooks for files and devices, and for the extended attribute that labels a program.

use super::define::entries;
use super::errno::errno;
use crate::engine::machine::Part;
use crate::hooks::{machine, option, process, socket};
use crate::sys::sync::ptrmap;
use crate::sys::system;
use crate::sys::bindings;
use kernel::ffi::{c_char, c_int, c_void};
use kernel::prelude::*;
use kernel::str::CStrExt;

/// A file is used otherwise than to read or write it.
///
/// # Safety
///
/// `file` is an open file.
unsafe fn on_device(file: *const bindings::file, hook: &'static str) -> c_int {
    // SAFETY: by the caller's promise.
    if unsafe { bindings::dsm_is_past_sockets(file) } {
        errno(socket::unmediated(hook), EACCES)
    } else {
        0
    }
}

/// An attribute's name.
///
/// # Safety
///
/// `name` is a NUL-terminated string.
unsafe fn on_attribute(name: *const c_char) -> c_int {
    // SAFETY: by the caller's promise.
    let name = unsafe { CStr::from_char_ptr(name) };
    errno(option::attribute(name), EPERM)
}

entries! {
    fn dsm_hook_inode_setxattr(
        _idmap: *mut bindings::mnt_idmap,
        _dentry: *mut bindings::dentry,
        name: *const c_char,
        _value: *const c_void,
        _size: usize,
        _flags: c_int,
    ) -> c_int {
        // SAFETY: an attribute's name is a string.
        unsafe { on_attribute(name) }
    }

    fn dsm_hook_inode_removexattr(
        _idmap: *mut bindings::mnt_idmap,
        _dentry: *mut bindings::dentry,
        name: *const c_char,
    ) -> c_int {
        // SAFETY: an attribute's name is a string.
        unsafe { on_attribute(name) }
    }

    fn dsm_hook_inode_xattr_skipcap(name: *const c_char) -> c_int {
        // SAFETY: an attribute's name is a string.
        option::is_label(unsafe { CStr::from_char_ptr(name) }).into()
    }

    fn dsm_hook_file_open(file: *mut bindings::file) -> c_int {
        // SAFETY: the hook's argument.
        match unsafe { system::of_file(file) } {
            Part::None => 0,
            Part::Network => errno(socket::unmediated("file_open"), EACCES),
            // SAFETY: the hook's argument.
            Part::Process => ptrmap::read(|held| match unsafe { system::process_of(file, held) } {
                Some(task) => errno(process::pace(task, "file_open"), EACCES),
                None => 0,
            }),
            Part::Machine(part) => errno(machine::access(part, "file_open"), EACCES),
        }
    }

    fn dsm_hook_file_ioctl(
        file: *mut bindings::file,
        _command: u32,
        _argument: c_ulong,
    ) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_device(file, "file_ioctl") }
    }

    fn dsm_hook_file_ioctl_compat(
        file: *mut bindings::file,
        _command: u32,
        _argument: c_ulong,
    ) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_device(file, "file_ioctl_compat") }
    }

    fn dsm_hook_mmap_file(
        file: *mut bindings::file,
        _asked: c_ulong,
        _protection: c_ulong,
        _flags: c_ulong,
    ) -> c_int {
        if file.is_null() {
            return 0;
        }
        // SAFETY: the hook's argument.
        unsafe { on_device(file, "mmap_file") }
    }

    fn dsm_hook_inode_setattr(
        _idmap: *mut bindings::mnt_idmap,
        dentry: *mut bindings::dentry,
        attributes: *mut bindings::iattr,
    ) -> c_int {
        // SAFETY: the hook's arguments.
        match unsafe { system::of_chown(dentry, attributes) } {
            Some(part) => errno(machine::access(part, "inode_setattr"), EACCES),
            None => 0,
        }
    }

    fn dsm_hook_tun_dev_create() -> c_int {
        errno(socket::unmediated("tun_dev_create"), EACCES)
    }

    fn dsm_hook_tun_dev_open(_security: *mut c_void) -> c_int {
        errno(socket::unmediated("tun_dev_open"), EACCES)
    }

    fn dsm_hook_tun_dev_attach_queue(_security: *mut c_void) -> c_int {
        errno(socket::unmediated("tun_dev_attach_queue"), EACCES)
    }

    fn dsm_on_device() -> c_int {
        errno(socket::unmediated("file_permission"), EACCES)
    }
}
