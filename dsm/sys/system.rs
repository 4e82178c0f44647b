// SPDX-License-Identifier: GPL-2.0

//! Reads what the engine needs to find the system permission for an operation.

use super::bindings;
use super::files::Dentry;
use super::sync::ptrmap::{self, Held};
use super::task::TaskRef;
use crate::engine::files::NewAttributes;
use crate::engine::machine::{self, Identity, Part, TraceMode};
use crate::engine::system_call::{Architecture, SystemCall};
use crate::engine::SystemPermission;
use core::ptr::null;
use kernel::str::{CStr, CStrExt};

/// The values that this kernel's internal constants have.
#[inline(always)]
fn numbers() -> &'static bindings::dsm_numbers {
    // SAFETY: it is a constant.
    unsafe { &bindings::dsm_numbers }
}

/// The running process's credentials.
pub(super) fn identity() -> Identity {
    let mut raw = bindings::dsm_identity::default();
    // SAFETY: `raw` outlives the call, which any context may make.
    unsafe { bindings::dsm_identity(&mut raw) };
    Identity {
        real_user: raw.real_user,
        effective_user: raw.effective_user,
        file_user: raw.file_user,
        has_dac_override: raw.has_dac_override,
        maps_root: raw.maps_root,
        in_initial_namespace: raw.in_initial_namespace,
    }
}

/// The running system call.
#[inline]
pub(super) fn running_call() -> SystemCall {
    // The shim builds for no other architecture.
    let architecture = match cfg!(target_arch = "aarch64") {
        true => Architecture::Arm64,
        false => Architecture::X86_64,
    };
    // SAFETY: any context may call it.
    SystemCall::of(architecture, unsafe { bindings::dsm_native_call() })
}

/// An open file, or one that is being opened.
pub(crate) type Opened = bindings::dsm_file;

/// # Safety
///
/// `file` is a hook's argument.
#[inline]
pub(crate) unsafe fn opened(file: *const bindings::file) -> Opened {
    let mut opened = Opened::default();
    // SAFETY: by the caller's promise.
    unsafe { bindings::dsm_opened_file(file, &mut opened) };
    opened
}

impl Opened {
    /// Whether it is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.is_char_device && machine::is_terminal(self.major, self.minor)
    }

    /// Whether it is a device that not every zone may read and command.
    pub(crate) fn is_closed_device(&self) -> bool {
        self.is_block_device
            || self.is_terminal()
            || self.is_char_device && !machine::is_harmless_device(self.major, self.minor)
    }
}

/// What it takes to open a file: a disk without its file system, a device that reaches other machines, what a process shows
/// of itself, or what root may write in the kernel's file systems.
///
/// # Safety
///
/// The file is being opened.
#[inline]
pub(crate) unsafe fn of_file(opened: &Opened) -> Part {
    match opened {
        _ if opened.is_block_device => Part::Machine(SystemPermission::RawIo),
        _ if opened.is_char_device => machine::of_device(opened.major, opened.minor),
        // SAFETY: the file holds its dentry.
        _ if opened.writes => unsafe { of_kernel_file(opened.dentry) },
        _ => Part::None,
    }
}

/// What the running process changes by writing to a file. Sysctls name programs that the kernel runs, and a cgroup can kill
/// its processes. A file that was given to another user changes no part of the machine.
///
/// # Safety
///
/// The dentry lives during the call, and has an inode.
unsafe fn of_kernel_file(dentry: *const bindings::dentry) -> Part {
    // SAFETY: by the caller's promise.
    let magic = unsafe { bindings::dsm_file_system(dentry) };
    if magic != machine::PROC && machine::of_file_system(magic) == Part::None {
        return Part::None;
    }
    let part = ptrmap::read(|_: &Held<'_>| {
        let names = || {
            let mut names = [null(); bindings::DSM_TOP_NAMES as usize];
            // SAFETY: as above. The shim fills in C strings, which live under the RCU read lock. This is called only for file
            // systems whose names never change.
            unsafe {
                bindings::dsm_top_names(dentry, names.as_mut_ptr());
                names.map(|name| CStr::from_char_ptr(name.cast()).to_bytes())
            }
        };
        // SAFETY: as above.
        let is_users_own = || unsafe { bindings::dsm_is_users_own_sysctl(dentry) };
        match magic {
            machine::PROC => machine::of_proc(names(), is_users_own),
            _ if machine::is_query(magic, names) => Part::None,
            _ => machine::of_file_system(magic),
        }
    });
    // SAFETY: as above.
    let file = unsafe { Dentry::from_raw(dentry) };
    match part {
        Part::Machine(_) if !ptrmap::read(|held| file.is_used_as_root(held)) => Part::None,
        part => part,
    }
}

/// The process that a file of [`Part::Process`] is about, if there still is one.
///
/// # Safety
///
/// `file` is a file that is being opened.
pub(crate) unsafe fn process_of<'a>(
    file: *const bindings::file,
    _held: &'a Held<'_>,
) -> Option<TaskRef<'a>> {
    // SAFETY: by the caller's promise.
    let task = unsafe { bindings::dsm_process_of_file(file) };
    // SAFETY: the task is not freed for as long as the RCU read lock is held.
    (!task.is_null()).then(|| unsafe { TaskRef::from_raw(task) })
}

/// What it takes to change a file's attributes so. Another owner, group or mode opens it for others.
///
/// # Safety
///
/// `dentry` is that of a file whose attributes are about to be changed.
#[inline]
pub(crate) unsafe fn of_chown(
    dentry: *const bindings::dentry,
    attributes: &NewAttributes,
) -> Option<SystemPermission> {
    if !attributes.changes_access() {
        return None;
    }
    // SAFETY: by the caller's promise.
    match unsafe { of_kernel_file(dentry) } {
        Part::Machine(permission) => Some(permission),
        _ => None,
    }
}

/// The permission for an operation that lockdown would refuse.
pub(crate) fn of_lockdown(reason: u32) -> Option<SystemPermission> {
    // SAFETY: it accepts any number.
    let name = unsafe { bindings::dsm_lockdown_name(reason) };
    if name.is_null() {
        return None;
    }
    // SAFETY: it is a constant C string.
    machine::of_lockdown(unsafe { CStr::from_char_ptr(name.cast()) }.to_bytes())
}

/// The permission for a check of `perf_event_open`.
pub(crate) fn of_perf(kind: i32) -> Option<SystemPermission> {
    machine::of_perf(kind == numbers().perf_open)
}

/// The permission that the running process needs to create a task with these flags.
pub(crate) fn of_clone(flags: u64) -> Option<SystemPermission> {
    machine::of_clone(flags, identity)
}

/// Whether a capability check is only a probe, by the kernel or by the running system call.
pub(crate) fn is_quiet_capability(options: u32) -> bool {
    let arguments = || {
        let mut arguments = [0; 6];
        // SAFETY: the engine calls this only for a running system call. The array has room for six arguments.
        unsafe { bindings::dsm_call_arguments(arguments.as_mut_ptr()) };
        arguments.map(|it| it as u64)
    };
    // SAFETY: the engine calls this only for a running system call. It accepts any number.
    let is_unix_socket = |fd| unsafe { bindings::dsm_is_unix_socket(fd) };
    options & numbers().cap_noaudit != 0
        || running_call().probes_capability(arguments, is_unix_socket)
}

/// Decodes the flags of a ptrace access check.
pub(crate) fn trace_mode(mode: u32) -> TraceMode {
    TraceMode {
        attaches: mode & numbers().ptrace_attach != 0,
        uses_file_user: mode & numbers().ptrace_fscreds != 0,
        is_unaudited: mode & numbers().ptrace_noaudit != 0,
    }
}
