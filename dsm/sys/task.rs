// SPDX-License-Identifier: GPL-2.0

//! Tasks and the files that they execute.

use super::net::Sleeper;
use super::sync::ptrmap::Held;
use super::{bindings, errors};
use crate::engine::instance::{Instance, MAX_LEVELS, MAX_PATH};
use crate::engine::ScId;
use core::marker::PhantomData;
use kernel::error::to_result;
use kernel::prelude::*;
use kernel::str::CStrExt;

/// Bytes of the longest name of a file.
pub(crate) const NAME_MAX: usize = 255;

/// A task that is not freed while the value lives.
#[derive(Clone, Copy)]
pub(crate) struct TaskRef<'a>(*const bindings::task_struct, PhantomData<&'a ()>);

impl TaskRef<'_> {
    /// # Safety
    ///
    /// The task is not freed while the value lives.
    #[inline(always)]
    pub(crate) unsafe fn from_raw(task: *const bindings::task_struct) -> Self {
        Self(task, PhantomData)
    }

    /// Whether it is one of the kernel's own.
    pub(crate) fn is_kernel(self) -> bool {
        // SAFETY: the task is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_task_kernel(self.0) }
    }

    /// Whether another process traces or measures it.
    pub(crate) fn is_watched(self) -> bool {
        // SAFETY: the task is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_watched(self.0) }
    }

    /// Whether another process shares its memory.
    pub(crate) fn shares_memory(self) -> bool {
        // SAFETY: the task is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_shares_memory(self.0) }
    }

    /// What its state is found by.
    #[inline(always)]
    pub(crate) fn key(self) -> usize {
        self.0 as usize
    }

    /// The path of its cgroup. Does not sleep.
    pub(crate) fn cgroup(self, path: &mut [u8; MAX_PATH]) -> &[u8] {
        let (to, size) = (path.as_mut_ptr(), path.len());
        // SAFETY: the task is not freed meanwhile, by the type's promise; the path has as much room as is said.
        let len = unsafe { bindings::dsm_cgroup_path(self.0, to, size, MAX_LEVELS as u32) };
        path.get(..len).unwrap_or_default()
    }

    /// Its effective uid.
    pub(crate) fn user(self) -> u32 {
        // SAFETY: the task is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_task_user(self.0) }
    }

    /// Its credentials.
    pub(crate) fn credentials<'a>(self, _held: &'a Held<'_>) -> CredRef<'a> {
        // SAFETY: the task is not freed meanwhile, by the type's promise; its credentials are not
        // for as long as the RCU read lock is held.
        unsafe { CredRef::from_raw(bindings::dsm_task_cred(self.0)) }
    }

    /// Whether it is the machine's PID 1.
    pub(crate) fn is_init(self) -> bool {
        with_init(|init| init.0 == self.0)
    }

    /// For the shim.
    pub(super) fn as_raw(self) -> *const bindings::task_struct {
        self.0
    }
}

/// The task that acts, or `None` where the kernel itself does: in softirq, in a kernel thread.
#[inline(always)]
pub(crate) fn current<'a>() -> Option<TaskRef<'a>> {
    // SAFETY: may be asked in any context.
    let task = unsafe { bindings::dsm_current() };
    // SAFETY: the running task is not freed while it runs; values do not leave its hook.
    (!task.is_null()).then(|| unsafe { TaskRef::from_raw(task) })
}

/// Whether a process' context is running, so that its id and name mean something.
pub(crate) fn in_task() -> bool {
    // SAFETY: may be asked in any context.
    unsafe { bindings::dsm_in_task() }
}

/// Whether the node's first process acts.
pub(crate) fn is_init() -> bool {
    // SAFETY: may be asked in any context.
    unsafe { bindings::dsm_is_init() }
}

/// Shows PID 1 to `f`, which may sleep.
pub(crate) fn with_init<R>(f: impl FnOnce(TaskRef<'_>) -> R) -> R {
    // SAFETY: may be called in any context.
    let init = unsafe { bindings::dsm_get_init_task() };
    // SAFETY: the reference is held until `f` has returned.
    let result = f(unsafe { TaskRef::from_raw(init) });
    // SAFETY: releases the reference that was taken above.
    unsafe { bindings::dsm_put_task(init) };
    result
}

/// Whether the running process has `no_new_privs`, or is in a user namespace.
pub(crate) fn is_sandboxed() -> bool {
    // SAFETY: called in process context.
    unsafe { bindings::dsm_is_sandboxed() }
}

/// A number that changes when the running process adds to its sandbox.
pub(crate) fn sandbox() -> u64 {
    // SAFETY: called in process context.
    unsafe { bindings::dsm_sandbox() }
}

/// Whether the running process has another root directory than PID 1. Sleeps.
pub(crate) fn is_chrooted() -> bool {
    current().is_some_and(super::mounts::has_other_root)
}

/// Whether the running task may change labels.
pub(crate) fn may_label() -> bool {
    // SAFETY: called in process context.
    unsafe { bindings::dsm_may_label() }
}

/// Whether the running process was started by root.
pub(crate) fn is_root() -> bool {
    // SAFETY: may be asked in process context.
    unsafe { bindings::dsm_is_root() }
}

/// Whose the running process is. `path` takes the path of its cgroup. Process context; does not sleep.
pub(crate) fn whose(path: &mut [u8; MAX_PATH]) -> Instance<'_> {
    Instance {
        cgroup: current().map_or(&[][..], |task| task.cgroup(path)),
        // SAFETY: called in process context.
        user: unsafe { bindings::dsm_real_user() },
    }
}

/// Has the running process leave no image of its memory behind. Process context.
pub(crate) fn drop_core() {
    // SAFETY: called in process context, and no task is locked.
    unsafe { bindings::dsm_drop_core() };
}

/// Whether events of performance counters are attached to the running task. Process context.
pub(crate) fn is_measured() -> bool {
    // SAFETY: called in process context.
    unsafe { bindings::dsm_measured() }
}

/// Whether the running process has descriptors of rings whose requests their makers' threads take up.
pub(crate) fn holds_polled_ring() -> bool {
    // SAFETY: called in process context, with no descriptors locked.
    unsafe { bindings::dsm_holds_polled_ring() }
}

/// Closes them. Sleeps.
pub(crate) fn close_polled_rings(_inside: &Sleeper) {
    // SAFETY: called in process context, with no descriptors locked; the module stays meanwhile, since the caller is
    // counted among those that sleep.
    unsafe { bindings::dsm_close_polled_rings() };
}

/// Ends the running process before its next instruction, unless it is the node's first one. Process context.
pub(crate) fn end() {
    // SAFETY: called in process context, with no signal handlers locked.
    unsafe { bindings::dsm_end_current() };
}

/// The number of the system call that the running task is in, or 0.
pub(crate) fn system_call() -> u32 {
    // SAFETY: may be asked in any context.
    unsafe { bindings::dsm_system_call() }
}

/// Whether the running task is in a system call for keys.
pub(crate) fn is_key_call() -> bool {
    // SAFETY: may be asked in any context.
    unsafe { bindings::dsm_is_key_call() }
}

/// Credentials that are not freed while the value lives.
#[derive(Clone, Copy)]
pub(crate) struct CredRef<'a>(*const bindings::cred, PhantomData<&'a ()>);

impl CredRef<'_> {
    /// # Safety
    ///
    /// The credentials are not freed while the value lives.
    #[inline(always)]
    pub(crate) unsafe fn from_raw(cred: *const bindings::cred) -> Self {
        Self(cred, PhantomData)
    }

    /// Whether they are the running task's own.
    pub(crate) fn is_own(self) -> bool {
        // SAFETY: only the address is looked at.
        unsafe { bindings::dsm_cred_own(self.0) }
    }

    /// Whether the running task acts with them, and they are not its own.
    pub(crate) fn is_lent(self) -> bool {
        // SAFETY: only the address is looked at.
        unsafe { bindings::dsm_cred_lent(self.0) }
    }

    /// What their state is found by.
    #[inline(always)]
    pub(crate) fn key(self) -> usize {
        self.0 as usize
    }
}

/// A process that, where that could be had, nobody begins to trace or measure while the value lives, but by
/// asking its parent to trace it.
///
/// # Invariants
///
/// If `held`, the shim's hold on the task's process has been taken.
pub(crate) struct Hold<'a> {
    task: TaskRef<'a>,
    held: bool,
}

impl<'a> Hold<'a> {
    /// Tries to take it. Sleeps, a tenth of a second at most.
    pub(crate) fn on(task: TaskRef<'a>) -> Self {
        // SAFETY: the task is not freed meanwhile, by the type's promise; called in process context.
        let held = unsafe { bindings::dsm_hold(task.0) };
        // INVARIANT: as the shim says.
        Self { task, held }
    }

    /// Whether somebody traces or measures it.
    pub(crate) fn is_watched(&self) -> bool {
        self.task.is_watched()
    }

    /// Whether another process shares its memory.
    pub(crate) fn is_shared(&self) -> bool {
        self.task.shares_memory()
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        if self.held {
            // SAFETY: the task is not freed meanwhile; the hold has been taken, by the type's invariant.
            unsafe { bindings::dsm_release(self.task.0) };
        }
    }
}

/// Gives each thread of a task's process a ScID, without sleeping.
pub(crate) fn for_each_thread(task: TaskRef<'_>, scid: ScId) -> Result {
    // SAFETY: the task is not freed meanwhile, by the type's promise.
    to_result(unsafe { bindings::dsm_threads(task.0, scid.0) })
}

/// A file that is being renamed over a program.
pub(crate) struct Replacement<'a> {
    new: *mut bindings::dentry,
    old: *mut bindings::dentry,
    hook: PhantomData<&'a ()>,
}

impl Replacement<'_> {
    /// `None` for any other rename.
    ///
    /// # Safety
    ///
    /// Source and target are the arguments of `inode_rename`, which runs as long as the value lives.
    pub(crate) unsafe fn of(
        new: *mut bindings::dentry,
        old: *mut bindings::dentry,
    ) -> Option<Self> {
        // SAFETY: by the caller's promise.
        unsafe { bindings::dsm_replaces_program(new, old) }.then_some(Self {
            new,
            old,
            hook: PhantomData,
        })
    }

    /// Gives the new file the program's label, if the running process could have set it. Sleeps.
    pub(crate) fn carry_label(&self, _inside: &Sleeper) -> Result {
        // SAFETY: by the promise of `of`: the hook's caller has locked the directories, and not the files.
        to_result(unsafe { bindings::dsm_carry_label(self.new, self.old) })
    }
}

/// The file that an exec loads.
pub(crate) struct Image<'a>(*const bindings::linux_binprm, PhantomData<&'a ()>);

impl Image<'_> {
    /// # Safety
    ///
    /// It is the argument of a hook of exec, which runs as long as the value lives.
    pub(crate) unsafe fn from_raw(bprm: *const bindings::linux_binprm) -> Self {
        Self(bprm, PhantomData)
    }

    /// For the shim.
    pub(super) fn as_raw(&self) -> *const bindings::linux_binprm {
        self.0
    }

    /// Its file.
    pub(crate) fn file(&self) -> super::files::Pinned<'_> {
        // SAFETY: the parameters hold the file while the hook runs, and the file holds its dentry.
        unsafe {
            let dentry = super::files::Dentry::from_raw(bindings::dsm_code_of_exec(self.0));
            super::files::Pinned::new(dentry)
        }
    }

    /// Its name, or as much of it as fits.
    pub(crate) fn name<'b>(&self, buffer: &'b mut [u8]) -> &'b [u8] {
        // SAFETY: the parameters hold the file while the hook runs; the buffer is as long as it says.
        let len = unsafe { bindings::dsm_bprm_name(self.0, buffer.as_mut_ptr(), buffer.len()) };
        buffer.get(..len).unwrap_or_default()
    }
}

/// A program about to be executed.
pub(crate) struct Program<'a> {
    bprm: *mut bindings::linux_binprm,
    file: *const bindings::file,
    hook: PhantomData<&'a ()>,
}

impl Program<'_> {
    /// # Safety
    ///
    /// Both are the arguments of `bprm_creds_from_file`, which runs as long as the value lives.
    pub(crate) unsafe fn from_raw(
        bprm: *mut bindings::linux_binprm,
        file: *const bindings::file,
    ) -> Self {
        Self {
            bprm,
            file,
            hook: PhantomData,
        }
    }

    /// The value of its label: so many bytes of the buffer, or none if it has no label. On a nosuid mount it has
    /// none, unless `on_nosuid`. Sleeps.
    pub(crate) fn label<'b>(
        &self,
        on_nosuid: bool,
        buffer: &'b mut [u8],
    ) -> Result<Option<&'b [u8]>> {
        let (value, size) = (buffer.as_mut_ptr(), buffer.len());
        // SAFETY: the file is open while the hook runs; the buffer is as long as it says.
        let len = unsafe { bindings::dsm_file_label(self.file, on_nosuid, value, size) };
        if let Ok(len) = usize::try_from(len) {
            return Ok(buffer.get(..len));
        }
        match Error::from_errno(len) {
            e if e == errors::no_data() || e == errors::not_supported() => Ok(None),
            e => Err(e),
        }
    }

    /// Whether another process traces or measures it, or shares its root directory.
    pub(crate) fn is_watched(&self) -> bool {
        // SAFETY: the program's parameters do not change while the hook runs.
        unsafe { bindings::dsm_bprm_watched(self.bprm) }
    }

    /// The path that was passed to `execve`.
    pub(crate) fn path(&self) -> &[u8] {
        // SAFETY: a string among the program's parameters, which do not change while the hook runs.
        unsafe { CStr::from_char_ptr(bindings::dsm_bprm_filename(self.bprm)) }.to_bytes()
    }

    /// The path of its interpreter, if it is a script.
    pub(crate) fn interpreter(&self) -> Option<&[u8]> {
        // SAFETY: the program's parameters do not change while the hook runs.
        let path = unsafe { bindings::dsm_bprm_interpreter(self.bprm) };
        // SAFETY: as above; it is a string if it is not null.
        (!path.is_null()).then(|| unsafe { CStr::from_char_ptr(path) }.to_bytes())
    }

    /// The file that is loaded.
    pub(crate) fn image(&self) -> Image<'_> {
        Image(self.bprm, PhantomData)
    }

    /// Whether a path in PID 1's mount namespace leads to it, or to its script. An error if the path can be neither
    /// resolved nor ruled out. Sleeps.
    pub(crate) fn is(&self, path: &CStr) -> Result<bool> {
        // SAFETY: the parameters hold the file while the hook runs; process context.
        let same = unsafe { bindings::dsm_bprm_is(self.bprm, path.as_char_ptr()) };
        kernel::error::to_result(same).map(|()| same > 0)
    }

    /// The credentials that the process has afterwards.
    pub(crate) fn credentials(&self) -> CredRef<'_> {
        // SAFETY: the program's parameters, which hold them, do not change while the hook runs.
        unsafe { CredRef::from_raw(bindings::dsm_bprm_cred(self.bprm)) }
    }

    /// Its file, if that gives the process another user or group, or further capabilities.
    pub(crate) fn privileged_file(&self) -> Option<super::files::Pinned<'_>> {
        // SAFETY: the program's parameters do not change while the hook runs, and the file is open until then.
        unsafe {
            bindings::dsm_bprm_gains(self.bprm)
                .then(|| super::files::Pinned::new(super::files::Dentry::of_file(self.file)))
        }
    }

    /// Tells the loader not to trust its caller's environment.
    pub(crate) fn secure(&self) {
        // SAFETY: the hook may change the program's parameters while it runs.
        unsafe { bindings::dsm_bprm_secure(self.bprm) };
    }
}
