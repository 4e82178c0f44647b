// SPDX-License-Identifier: GPL-2.0

//! Remembers, for one look-up of a path, the file names in the targets of the zone-made symbolic
//! links that it has followed.
//!
//! A zone could otherwise lead a process out of the zone's directories, by pointing its own link at
//! a link that root created there. A hook cannot see how a lookup reached root's link, but it can
//! check whether that link's name is among the remembered ones.
//!
//! The names matter for one look-up only, so they are not passed to the new module during an upgrade.

use crate::engine::files::components;
use crate::engine::instance::Name;
use crate::sys::files::call_signature;
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// Identifies a task's look-up of a path.
#[derive(Clone, Copy)]
pub(crate) struct Lookup(u64);

impl Lookup {
    /// The look-ups that systemd does itself, one name at a time. The module cannot see where one
    /// ends, so they count as one.
    pub(crate) const IN_SYSTEMD: Self = Self(u64::MAX);

    /// The look-ups of the running system call.
    pub(crate) fn of_call() -> Self {
        Self(call_signature())
    }
}

/// Maps each task to two words. The first is a [`Lookup`]. The second is a Bloom filter of
/// the file names in the targets of the zone-made symbolic links that it has followed. Only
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

fn names(lookup: Lookup) -> u64 {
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
        Some([last, names]) if last == lookup.0 => names,
        _ => 0,
    }
}

/// Remembers the file names in the path `target` for the rest of a look-up. Call this
/// when the running task follows a zone-made symbolic link that points to `target`. Sleeps.
pub(crate) fn add(lookup: Lookup, target: &[u8]) -> Result {
    let entry = [
        lookup.0,
        components(target).fold(names(lookup), |all, name| all | bits(name)),
    ];
    task::current().map_or(Ok(()), |task| {
        TASKS.replace(task.key(), Context::Process, || entry.map(AtomicU64::new))
    })
}

/// Whether `name` is a component of the target of a zone-made symbolic link that a look-up has
/// followed. False positives are possible.
pub(crate) fn has(lookup: Lookup, name: &[u8]) -> bool {
    names(lookup) & bits(name) == bits(name)
}

/// Forgets which symbolic links a task has followed, because the task is being freed. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}
