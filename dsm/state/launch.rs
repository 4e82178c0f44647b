// SPDX-License-Identifier: GPL-2.0

//! Which processes of the default zone PID 1 is starting, or has started in a sandbox.
//!
//! A sandbox can steer the program that runs in it, so a sandboxed process may not enter a zone, unless the node's
//! systemd built the sandbox. A parent's pid cannot prove that, because orphans are adopted by PID 1. So children of
//! PID 1 are marked when they are created.

use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// How a process came from PID 1.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Launch {
    /// It still runs systemd's own code, and prepares a unit's command or socket.
    Launcher,
    /// It runs a unit's command, in the sandbox that systemd built and no other.
    Service,
}

/// Stands for [`Launch::Launcher`]; any other value is the [`task::sandbox`] that systemd built.
const LAUNCHER: u64 = u64::MAX;

static TASKS: PtrMap<AtomicU64, { 1 << 10 }> = PtrMap::new(Size::Others);

/// Frees the table; no hook runs any more.
pub(crate) fn exit() {
    TASKS.destroy();
}

#[inline]
fn mark() -> Option<u64> {
    let task = task::current()?;
    ptrmap::read(|held| Some(TASKS.get(task.key(), held)?.load(Ordering::Relaxed)))
}

/// How the running process came from PID 1, if it did.
#[inline]
pub(crate) fn current() -> Option<Launch> {
    match mark()? {
        LAUNCHER => Some(Launch::Launcher),
        sandbox => (sandbox == task::sandbox()).then_some(Launch::Service),
    }
}

/// Whether the running process is PID 1 or one of its launchers.
pub(crate) fn is_service_manager() -> bool {
    task::is_init() || mark() == Some(LAUNCHER)
}

/// The running process creates a task. Sleeps.
#[inline]
pub(crate) fn inherit(child: TaskRef<'_>) -> Result {
    match task::is_init().then_some(LAUNCHER).or_else(mark) {
        Some(mark) => TASKS.insert(child.key(), Context::Process, || AtomicU64::new(mark)),
        None => Ok(()),
    }
}

/// The running task, a launcher, has executed a unit's command and is still in the default zone. Its sandbox stays
/// trusted, if it has one: the command may be a script that goes on to execute the labelled program.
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

/// It no longer matters where a task came from. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}

/// The table, for a successor.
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
