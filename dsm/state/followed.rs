// SPDX-License-Identifier: GPL-2.0

//! Remembers, for the duration of a system call, the path components in the targets of the symbolic
//! links that a task has followed and that a zone has created.
//!
//! A zone's link can point into the zone's own directories, and still lead outside them through a
//! second link that root created there. A hook cannot see how a lookup reached the second link, but
//! can check whether its name appeared in the first link's target. A replacement module does not
//! import this state, because it matters for one call only.

use crate::engine::files::components;
use crate::engine::instance::Name;
use crate::sys::files::call_signature;
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// For each task, a value that identifies its current system call, and a Bloom filter of the path
/// components in the symbolic link targets followed during that call. Only the task itself uses its
/// entry.
static TASKS: PtrMap<[AtomicU64; 2], { 1 << 6 }> = PtrMap::new(Size::Others);

/// Frees the table of followed links. Called at unload, after all hooks have stopped.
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

/// Records the path components of `target`, because the running task is following a symbolic link
/// that a zone created with this target. Sleeps.
pub(crate) fn add(target: &[u8]) -> Result {
    let entry = [
        call_signature(),
        components(target).fold(names(), |all, name| all | bits(name)),
    ];
    task::current().map_or(Ok(()), |task| {
        TASKS.replace(task.key(), Context::Process, || entry.map(AtomicU64::new))
    })
}

/// Whether a file name may have appeared in the target of a symbolic link that a zone created and
/// that the running task followed in its current system call. False positives are possible.
pub(crate) fn has(name: &[u8]) -> bool {
    names() & bits(name) == bits(name)
}

/// Removes the entry of a task that is being freed. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}
