// SPDX-License-Identifier: GPL-2.0

//! Which part of the machine something belongs to, and whether the kernel only wonders.

use super::bindings;
use super::sync::ptrmap::{self, Held};
use super::task::TaskRef;
use crate::engine::machine::{self, Capability, Part};
use crate::engine::SystemPermission;
use core::ptr::null;
use kernel::str::{CStr, CStrExt};

/// How a process wants to look into another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Look {
    /// It has not asked to: the kernel wonders what it may show.
    Unasked,
    /// It reads what there is to read of it, as who lists all processes does with each.
    Reading,
    /// It takes hold of it.
    Attaching,
}

fn permission(part: u32) -> Option<SystemPermission> {
    match part {
        bindings::DSM_PART_LOAD_MODULE => Some(SystemPermission::LoadModule),
        bindings::DSM_PART_BPF => Some(SystemPermission::Bpf),
        bindings::DSM_PART_BOOT => Some(SystemPermission::Boot),
        bindings::DSM_PART_RAW_IO => Some(SystemPermission::RawIo),
        bindings::DSM_PART_TRACE_KERNEL => Some(SystemPermission::TraceKernel),
        bindings::DSM_PART_NET_ADMIN => Some(SystemPermission::NetAdmin),
        bindings::DSM_PART_SYS_ADMIN => Some(SystemPermission::SysAdmin),
        _ => None,
    }
}

/// What a capability takes besides itself; nothing in a user's own name space.
///
/// # Safety
///
/// `ns` is a user name space.
#[inline]
pub(crate) unsafe fn of_capability(
    ns: *const bindings::user_namespace,
    capability: i32,
) -> Option<Capability> {
    // SAFETY: by the caller's promise.
    machine::of_capability(capability).filter(|_| unsafe { bindings::dsm_is_initial_user_ns(ns) })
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
    let opens_as_root = || {
        // SAFETY: as above.
        unsafe { bindings::dsm_opens_as_root(dentry, machine::is_cgroups(magic)) }
    };
    match part {
        Part::Machine(_) if !opens_as_root() => Part::None,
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
    attributes: *const bindings::iattr,
) -> Option<SystemPermission> {
    // SAFETY: by the caller's promise.
    match unsafe { bindings::dsm_changes_access(attributes).then(|| of_kernel_file(dentry)) } {
        Some(Part::Machine(permission)) => Some(permission),
        _ => None,
    }
}

/// What a kernel that can be locked down would refuse.
pub(crate) fn of_lockdown(reason: u32) -> Option<SystemPermission> {
    // SAFETY: any number may be asked about.
    permission(unsafe { bindings::dsm_part_of_lockdown(reason) })
}

/// What a kind of performance event takes.
pub(crate) fn of_perf(kind: i32) -> Option<SystemPermission> {
    // SAFETY: any number may be asked about.
    permission(unsafe { bindings::dsm_part_of_perf(kind) })
}

/// What it takes to make a task so.
pub(crate) fn of_clone(flags: u64) -> Option<SystemPermission> {
    // SAFETY: called in process context; any number may be asked about.
    permission(unsafe { bindings::dsm_part_of_clone(flags) })
}

/// Whether the kernel asks for a capability without the caller having asked for what needs it.
pub(crate) fn is_quiet_capability(options: u32) -> bool {
    // SAFETY: any number may be asked about.
    unsafe { bindings::dsm_capability_quiet(options) }
}

/// What for the kernel asks for access to a process.
pub(crate) fn look_of_trace(mode: u32) -> Look {
    // SAFETY: any number may be asked about.
    match unsafe { bindings::dsm_look_of_ptrace(mode) } {
        bindings::DSM_LOOK_UNASKED => Look::Unasked,
        bindings::DSM_LOOK_READING => Look::Reading,
        _ => Look::Attaching,
    }
}

/// Whether it asks because a file in /proc is read.
pub(crate) fn reads_proc(mode: u32) -> bool {
    // SAFETY: any number may be asked about.
    unsafe { bindings::dsm_ptrace_reads_proc(mode) }
}
