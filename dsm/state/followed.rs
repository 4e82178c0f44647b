// SPDX-License-Identifier: GPL-2.0

//! Remembers, for one look-up of a path, the file names in the targets of the zone-made symbolic
//! links that it has followed.
//!
//! A zone could otherwise lead a process out of the zone's directories, by pointing its own link at
//! a link that root created there. A hook cannot see how a lookup reached root's link, but it can
//! check whether that link's name is among the remembered ones.
//!
//! For a confined process it remembers instead which zone made the link, so that the file at the end
//! can be checked for that zone too.
//!
//! The names matter for one look-up only, so they are not passed to the new module during an upgrade.

use crate::engine::files::components;
use crate::engine::instance::Name;
use crate::engine::ScId;
use crate::sys::files::{call_path, call_signature};
use crate::sys::sync::ptrmap::{self, Context, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::task::{self, TaskRef};
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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

    /// The same for a confined process. A signature has 32 bits.
    fn of_confined_call() -> Self {
        Self(call_signature() | 1 << 32)
    }
}

/// Maps each task to two words. The first is a [`Lookup`]. The second is a Bloom filter of
/// the file names in the targets of the zone-made symbolic links that it has followed, or the
/// ScID of their maker below a hash of the call's path. Only the task itself uses its entry.
static TASKS: PtrMap<[AtomicU64; 2], { 1 << 6 }> = PtrMap::new(Size::Others);

/// Whether a confined process has ever followed another zone's link. Until then, no `open` needs a look-up.
static HAS_PLANTERS: AtomicBool = AtomicBool::new(false);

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

/// Remembers that the running call, of a confined process, follows a link that `zone` has made. Sleeps.
pub(crate) fn set_planter(zone: ScId) -> Result {
    if !HAS_PLANTERS.load(Ordering::Relaxed) {
        HAS_PLANTERS.store(true, Ordering::Relaxed);
    }
    let entry = [
        Lookup::of_confined_call().0,
        u64::from(call_path()) << 32 | u64::from(zone.0),
    ];
    task::current().map_or(Ok(()), |task| {
        TASKS.replace(task.key(), Context::Process, || entry.map(AtomicU64::new))
    })
}

/// The zone that [`set_planter`] has remembered for the running call. Does not sleep.
#[inline(always)]
pub(crate) fn planter() -> Option<ScId> {
    HAS_PLANTERS
        .load(Ordering::Relaxed)
        .then(|| find_planter(false))?
}

/// The same, for a call that has reached its file or socket. The zone is forgotten.
#[inline(always)]
pub(crate) fn take_planter() -> Option<ScId> {
    HAS_PLANTERS
        .load(Ordering::Relaxed)
        .then(|| find_planter(true))?
}

#[inline(never)]
fn find_planter(forgets: bool) -> Option<ScId> {
    ptrmap::read(|held| {
        let [lookup, zone] = TASKS.get(task::current()?.key(), held)?;
        let last = lookup.load(Ordering::Relaxed);
        if last >> 32 != 1 {
            return None;
        }
        // A server's loop repeats its registers. A path that cannot be read counts as the same.
        let zone = zone.load(Ordering::Relaxed);
        let is_same = |path: u32, now: u32| path == 0 || now == 0 || path == now;
        let is_current =
            last == Lookup::of_confined_call().0 && is_same((zone >> 32) as u32, call_path());
        if forgets || !is_current {
            lookup.store(0, Ordering::Relaxed);
        }
        is_current.then_some(ScId(zone as u32))
    })
}

/// Forgets which symbolic links a task has followed, because the task is being freed. Any context.
#[inline]
pub(crate) fn forget(task: TaskRef<'_>) {
    TASKS.remove(task.key());
}
