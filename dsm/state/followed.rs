// SPDX-License-Identifier: GPL-2.0

//! Remembers the names in the targets of the zone-made symbolic links that a task has followed
//! during its current system call.
//!
//! A zone's link may stay within the zone's own paths, and yet lead on through one of root's links.
//! The kernel does not tell a hook how a lookup reached a link, but that link's name must have
//! appeared in the earlier target. A replacement module does not import this, because it matters
//! for one call only.

use crate::engine::files::components;
use crate::engine::instance::Name;
use crate::sys::files::call_signature;
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// For each task, a signature of its system call and a Bloom filter of the names in the link
/// targets. Only the task itself uses its entry.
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

/// Records that the running task follows a zone's link with this target. Sleeps.
pub(crate) fn add(target: &[u8]) -> Result {
    let entry = [
        call_signature(),
        components(target).fold(names(), |all, name| all | bits(name)),
    ];
    task::current().map_or(Ok(()), |task| {
        TASKS.replace(task.key(), Context::Process, || entry.map(AtomicU64::new))
    })
}

/// Whether this name may have appeared in the target of a zone's link that the task followed in the
/// current system call.
pub(crate) fn has(name: &[u8]) -> bool {
    names() & bits(name) == bits(name)
}

/// Removes the entry of a task that is being freed. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}
