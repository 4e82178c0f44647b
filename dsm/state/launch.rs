// SPDX-License-Identifier: GPL-2.0

//! Tracks the processes in the default zone that PID 1 is starting, or has started in a sandbox.
//!
//! The creator of a sandbox can control the program inside it, so a sandboxed process may enter a
//! zone only if the node's systemd built the sandbox. The parent's PID cannot prove that, because
//! PID 1 adopts orphans. Children of PID 1 are therefore recorded when they are created.

use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// The stage of a process that PID 1 has started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Launch {
    /// The process still runs systemd's own code, and prepares a unit's command or socket.
    Launcher,
    /// The process runs a unit's command in the sandbox that systemd built, and has not changed
    /// that sandbox.
    Service,
}

/// The value stored for a child of PID 1 that still runs systemd's own code. Any other stored value
/// identifies the [`task::sandbox`] that systemd built for the process.
const LAUNCHER: u64 = u64::MAX;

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

/// Returns whether the running process is still in systemd's own code or already runs a unit's
/// command; `None` if it is not tracked as started by PID 1, or has changed its sandbox since.
#[inline]
pub(crate) fn current() -> Option<Launch> {
    match mark()? {
        LAUNCHER => Some(Launch::Launcher),
        sandbox => (sandbox == task::sandbox()).then_some(Launch::Service),
    }
}

/// Whether the running process is PID 1, or a child that still runs systemd's own code.
pub(crate) fn is_service_manager() -> bool {
    task::is_init() || mark() == Some(LAUNCHER)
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

/// Records that a child of PID 1 has executed a unit's command and stays in the default zone. The
/// sandbox that systemd built for it remains trusted, because the command may be a script that then
/// executes a program that enters a zone.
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

/// The table of the tasks that PID 1 has started, for export to a replacement module.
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
