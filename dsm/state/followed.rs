// SPDX-License-Identifier: GPL-2.0

//! The names in the targets of the zones' symbolic links that a task has followed in its current system call.
//!
//! A zone's link may stay within its own paths, and yet lead on through a link of root's. The kernel does not tell a hook
//! how a look-up came to a link, but that link's name must have been in the earlier target. This is not passed to a
//! successor, because it matters for one call only.

use crate::engine::files::components;
use crate::engine::instance::Name;
use crate::sys::files::call_signature;
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// The signature of a call, and a Bloom filter of names. Only the task itself uses its entry.
static TASKS: PtrMap<[AtomicU64; 2], { 1 << 6 }> = PtrMap::new(Size::Others);

/// Frees the table; no hook runs any more.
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

/// The running task follows a link with this target. Sleeps.
pub(crate) fn add(target: &[u8]) -> Result {
    let entry = [
        call_signature(),
        components(target).fold(names(), |all, name| all | bits(name)),
    ];
    task::current().map_or(Ok(()), |task| {
        TASKS.replace(task.key(), Context::Process, || entry.map(AtomicU64::new))
    })
}

/// Whether such a link may have led the running task to this name.
pub(crate) fn has(name: &[u8]) -> bool {
    names() & bits(name) == bits(name)
}

/// A task is no more. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}
