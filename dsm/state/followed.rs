// SPDX-License-Identifier: GPL-2.0

//! Remembers, for one system call, the file names in the targets of the zone-made symbolic links
//! that the call has followed.
//!
//! A zone could otherwise lead a process out of the zone's directories, by pointing its own link at
//! a link that root created there. A hook cannot see how a lookup reached root's link, but it can
//! check whether that link's name is among the remembered ones.
//!
//! The names matter for one call only, so they are not passed to the new module during an upgrade.

use crate::engine::files::components;
use crate::engine::instance::Name;
use crate::sys::files::call_signature;
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// Maps each task to two words. The first identifies a system call. The second is a Bloom filter of
/// the file names in the targets of the zone-made symbolic links that the call has followed. Only
/// the task itself uses its entry.
static TASKS: PtrMap<[AtomicU64; 2], { 1 << 6 }> = PtrMap::new(Size::Others);

/// Frees the table that records which zone-made symbolic links each task has followed. Called at
/// unload, after all hooks have stopped.
pub(crate) fn exit() {
    TASKS.destroy();
}

fn bits(name: &[u8]) -> u64 {
    let hash = Name::whole(name).hash();
    1 << (hash & 63) | 1 << (hash >> 58)
}

fn names() -> u64 {
    let of_task = |task: TaskRef<'_>| {
        ptrmap::read(|held| {
            Some(
                TASKS
                    .get(task.key(), held)?
                    .each_ref()
                    .map(|it| it.load(Ordering::Relaxed)),
            )
        })
    };
    match task::current().and_then(of_task) {
        Some([call, names]) if call == call_signature() => names,
        _ => 0,
    }
}

/// Remembers the file names in the path `target` for the rest of the current system call. Call this
/// when the running task follows a zone-made symbolic link that points to `target`. Sleeps.
pub(crate) fn add(target: &[u8]) -> Result {
    let entry = [
        call_signature(),
        components(target).fold(names(), |all, name| all | bits(name)),
    ];
    task::current().map_or(Ok(()), |task| {
        TASKS.replace(task.key(), Context::Process, || entry.map(AtomicU64::new))
    })
}

/// Whether `name` is a component of the target of a zone-made symbolic link that the current system
/// call has followed. False positives are possible.
pub(crate) fn has(name: &[u8]) -> bool {
    names() & bits(name) == bits(name)
}

/// Forgets which symbolic links a task has followed, because the task is being freed. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}
