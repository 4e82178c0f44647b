// SPDX-License-Identifier: GPL-2.0

//! Tracks the processes in the default zone that systemd (PID 1) is starting, or has started in a
//! sandbox. A sandbox here means `no_new_privs` or a user namespace.
//!
//! Whoever sets up a sandbox can control the program inside it, so a sandboxed process may enter a
//! zone only if systemd set up its sandbox. Having PID 1 as the parent does not prove that, because
//! PID 1 adopts orphans. Children of PID 1 are therefore recorded when they are created.

use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// Whether a process that systemd has started is still preparing a unit's command, or already runs
/// it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Launch {
    /// The process was forked by systemd and has not executed a unit's command. It is preparing
    /// that command, or a unit's socket.
    Launcher,
    /// The process runs a systemd unit's command in a sandbox that systemd set up, such as
    /// `NoNewPrivileges=yes`, and has not changed that sandbox.
    Service,
}

/// Marks a child of PID 1 that has not yet executed its systemd unit's command.
const LAUNCHER: u64 = u64::MAX;
/// Marks such a child after a zone's symbolic link has led it to a handle (`O_PATH`) outside that
/// zone's paths. Any other value in [`TASKS`] is the result of [`task::sandbox`] at the time when
/// the command was executed.
const WITH_PLANTED_HANDLE: u64 = u64::MAX - 1;

static TASKS: PtrMap<AtomicU64, { 1 << 10 }> = PtrMap::new(Size::Others);

/// Frees the table of PID 1's children. Called at unload, after all hooks have stopped.
pub(crate) fn exit() {
    TASKS.destroy();
}

#[inline]
fn mark() -> Option<u64> {
    let task = task::current()?;
    ptrmap::read(|held| Some(TASKS.get(task.key(), held)?.load(Ordering::Relaxed)))
}

/// Returns whether the running process is still preparing a systemd unit's command, or already runs
/// it in a sandbox that systemd set up. Returns `None` in any other case, such as after the process
/// has changed that sandbox.
#[inline]
pub(crate) fn current() -> Option<Launch> {
    match mark()? {
        LAUNCHER | WITH_PLANTED_HANDLE => Some(Launch::Launcher),
        sandbox => (sandbox == task::sandbox()).then_some(Launch::Service),
    }
}

/// Whether the running process is PID 1, or a child that still runs systemd's own code.
pub(crate) fn is_service_manager() -> bool {
    task::is_init() || matches!(mark(), Some(LAUNCHER | WITH_PLANTED_HANDLE))
}

/// Records that a zone's symbolic link is leading the running process to a handle. Returns false,
/// and records nothing, unless the process is preparing a unit's command.
pub(crate) fn note_planted_handle() -> bool {
    let Some(task) = task::current().filter(|_| current() == Some(Launch::Launcher)) else {
        return false;
    };
    ptrmap::read(|held| {
        let mark = TASKS.get(task.key(), held);
        mark.inspect(|mark| mark.store(WITH_PLANTED_HANDLE, Ordering::Relaxed))
            .is_some()
    })
}

/// Whether [`note_planted_handle`] has marked the running process.
#[inline]
pub(crate) fn has_planted_handle() -> bool {
    mark() == Some(WITH_PLANTED_HANDLE)
}

/// Records a new task as running systemd's own code if PID 1 creates it. Any other new task
/// inherits its parent's [`Launch`] state, if the parent has one. Sleeps.
#[inline]
pub(crate) fn inherit(child: TaskRef<'_>) -> Result {
    match task::is_init().then_some(LAUNCHER).or_else(mark) {
        Some(mark) => TASKS.insert(child.key(), Context::Process, || AtomicU64::new(mark)),
        None => Ok(()),
    }
}

/// Records that a child of PID 1 has executed its systemd unit's command and stays in the default
/// zone. If systemd has sandboxed the process, remembers that sandbox, so that the process may
/// still enter a zone later. For example, the command may be a script that executes a zone's
/// program.
pub(crate) fn leave(task: TaskRef<'_>) {
    if !task::is_sandboxed() {
        return forget(task);
    }
    ptrmap::read(|held| {
        if let Some(mark) = TASKS.get(task.key(), held) {
            mark.store(task::sandbox(), Ordering::Relaxed);
        }
    });
}

/// Stops tracking a task as one that PID 1 has started. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}

/// The table of the tasks that PID 1 has started. It is passed to the new module during an upgrade.
pub(crate) static TABLE: &dyn Table = &TASKS;

impl Entry for AtomicU64 {
    fn export(&self, kind: u32, object: u64, sink: &mut Sink) {
        sink.put(kind, &[object, self.load(Ordering::Relaxed)], &[]);
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, mark] = record.first();
        Self::new(mark)
    }
}
