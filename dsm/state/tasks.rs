// SPDX-License-Identifier: GPL-2.0

//! The ScID of each task. A task without an entry is in the default zone, and the kernel itself has
//! ScID 0. Entries are created at exec, at clone or by a manager's command, and are freed with
//! their task.

use crate::engine::ScId;
use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Context, Held, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, Hold, TaskRef};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use kernel::prelude::*;

struct Task {
    scid: AtomicU32,
    // The zone change of an exec in progress, as `from << 32 | to`. It is applied once the exec can
    // no longer fail.
    pending: AtomicU64,
    // Whether the policy assigned containers to the task's zone when the task entered it. This is
    // stored because a later policy may not define the zone at all.
    is_container: AtomicBool,
    // Whether the task has entered its zone by taking a uid, and has executed no program since.
    awaits_program: AtomicBool,
}

impl Task {
    fn new(scid: ScId, pending: u64) -> Self {
        Self {
            scid: AtomicU32::new(scid.0),
            pending: AtomicU64::new(pending),
            is_container: AtomicBool::new(false),
            awaits_program: AtomicBool::new(false),
        }
    }
}

fn step(from: ScId, to: ScId) -> u64 {
    u64::from(from.0) << 32 | u64::from(to.0)
}

static TASKS: PtrMap<Task, { 1 << 13 }> = PtrMap::new(Size::Tasks);

/// Frees the table of tasks. Called at unload, after all hooks have stopped.
pub(crate) fn exit() {
    TASKS.destroy();
}

/// Returns the number of tasks that have an entry.
pub(crate) fn count() -> u64 {
    Size::Tasks.exact()
}

/// Returns a task's ScID, which is the default zone's if the task has no entry.
#[inline(always)]
pub(crate) fn scid(task: TaskRef<'_>, held: &Held<'_>) -> ScId {
    match TASKS.get(task.key(), held) {
        Some(entry) => ScId(entry.scid.load(Ordering::Relaxed)),
        None => ScId::DEFAULT,
    }
}

/// Returns the ID of the running task's zone, or `ScId::KERNEL` in an interrupt, a softirq or a
/// kernel thread.
#[inline]
pub(crate) fn current(held: &Held<'_>) -> ScId {
    match task::current() {
        Some(task) => scid(task, held),
        None => ScId::KERNEL,
    }
}

/// Sets one task's ScID. The default zone needs no entry, so none is created for it.
pub(crate) fn set(task: TaskRef<'_>, scid: ScId, context: Context) -> Result {
    let store = || {
        ptrmap::read(|held| match TASKS.get(task.key(), held) {
            Some(entry) => {
                entry.scid.store(scid.0, Ordering::Relaxed);
                true
            }
            None => scid == ScId::DEFAULT,
        })
    };
    if store() {
        return Ok(());
    }
    TASKS.insert(task.key(), context, || Task::new(scid, step(scid, scid)))?;
    // Store the zone's ID again, because a concurrent exec may have added the task to `TASKS`
    // first, with another zone.
    store();
    Ok(())
}

/// Moves all threads of a process to a zone. Fails if another process traces or monitors the
/// process or shares its memory, because that access would continue in the new zone. Walks the
/// threads twice, to catch those that are being created. On failure, nothing has changed. Sleeps.
pub(crate) fn set_process(task: TaskRef<'_>, scid: ScId) -> Result {
    let process = Hold::on(task);
    let is_controlled_by_others = || process.is_watched() || process.is_shared();
    if is_controlled_by_others() {
        return Err(EBUSY);
    }
    let before = ptrmap::read(|held| self::scid(task, held));
    let set = task::for_each_thread(task, scid)
        .and_then(|()| task::for_each_thread(task, scid))
        .and_then(|()| {
            // Wait for running ptrace checks that still saw the process in its old zone, so that
            // the test below finds any tracer that they allowed.
            ptrmap::wait_for_readers();
            if is_controlled_by_others() {
                Err(EBUSY)
            } else {
                Ok(())
            }
        });
    if set.is_err() {
        // Restore the threads' old ScID. This cannot fail: every changed thread already has a table
        // entry, so no memory is needed.
        let _ = task::for_each_thread(task, before);
    }
    set
}

/// Gives a new task the ScID of the running task, which creates it.
pub(crate) fn inherit(child: TaskRef<'_>) -> Result {
    let Some(parent) = task::current() else {
        return Ok(());
    };
    let Some((scid, flags)) = ptrmap::read(|held| {
        let entry = TASKS.get(parent.key(), held)?;
        let flags =
            [&entry.is_container, &entry.awaits_program].map(|it| it.load(Ordering::Relaxed));
        Some((ScId(entry.scid.load(Ordering::Relaxed)), flags))
    }) else {
        return Ok(());
    };
    set(child, scid, Context::Process)?;
    if flags[0] {
        set_container(child, true);
    }
    if flags[1] {
        await_program(child);
    }
    Ok(())
}

/// Records that a task has entered its zone by taking a uid. That holds until it executes a program.
pub(crate) fn await_program(task: TaskRef<'_>) {
    ptrmap::read(|held| {
        if let Some(entry) = TASKS.get(task.key(), held) {
            entry.awaits_program.store(true, Ordering::Relaxed);
        }
    });
}

/// Whether [`await_program`] holds for a task.
pub(crate) fn awaits_program(task: TaskRef<'_>, held: &Held<'_>) -> bool {
    TASKS
        .get(task.key(), held)
        .is_some_and(|entry| entry.awaits_program.load(Ordering::Relaxed))
}

/// Whether a task counts as part of a container. It does if it entered its zone while the policy
/// assigned containers to that zone, or if it was forked from such a task.
pub(crate) fn is_container(task: TaskRef<'_>, held: &Held<'_>) -> bool {
    TASKS
        .get(task.key(), held)
        .is_some_and(|entry| entry.is_container.load(Ordering::Relaxed))
}

/// Records whether the policy assigns containers to the zone that a task has just entered.
pub(crate) fn set_container(task: TaskRef<'_>, is_container: bool) {
    ptrmap::read(|held| {
        if let Some(entry) = TASKS.get(task.key(), held) {
            entry.is_container.store(is_container, Ordering::Relaxed);
        }
    });
}

/// Removes the entry of a task that is being freed.
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}

/// Stores the zone change that a task's exec will make if it succeeds.
pub(crate) fn prepare(task: TaskRef<'_>, from: ScId, to: ScId) -> Result {
    let store = |held: &Held<'_>| match TASKS.get(task.key(), held) {
        Some(entry) => {
            entry.pending.store(step(from, to), Ordering::Relaxed);
            true
        }
        None => to == ScId::DEFAULT,
    };
    if ptrmap::read(store) {
        return Ok(());
    }
    TASKS.insert(task.key(), Context::Process, || {
        Task::new(ScId::DEFAULT, step(from, to))
    })
}

/// Applies the zone change of a completed exec, and returns the old and the new ScID. If the
/// manager has moved the task to another zone during the exec, the task stays there, and that
/// zone's ScID is returned twice.
pub(crate) fn commit(task: TaskRef<'_>) -> [ScId; 2] {
    ptrmap::read(|held| {
        let Some(entry) = TASKS.get(task.key(), held) else {
            return [ScId::DEFAULT; 2];
        };
        entry.awaits_program.store(false, Ordering::Relaxed);
        let pending = entry.pending.load(Ordering::Relaxed);
        let (from, to) = ((pending >> 32) as u32, pending as u32);
        let taken = entry
            .scid
            .compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
        match taken {
            Ok(_) => [ScId(from), ScId(to)],
            Err(now) => [ScId(now); 2],
        }
    })
}

/// The table that holds each task's zone, which is passed to the new module during an upgrade.
pub(crate) static TABLE: &dyn Table = &TASKS;

impl Entry for Task {
    fn export(&self, kind: u32, object: u64, sink: &mut Sink) {
        let (scid, pending) = (
            self.scid.load(Ordering::Relaxed),
            self.pending.load(Ordering::Relaxed),
        );
        sink.put(
            kind,
            &[
                object,
                scid.into(),
                pending,
                self.is_container.load(Ordering::Relaxed).into(),
                self.awaits_program.load(Ordering::Relaxed).into(),
            ],
            &[],
        );
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, scid, pending, is_container, awaits_program] = record.first();
        Self {
            is_container: AtomicBool::new(is_container != 0),
            awaits_program: AtomicBool::new(awaits_program != 0),
            ..Self::new(ScId(scid as u32), pending)
        }
    }
}
