// SPDX-License-Identifier: GPL-2.0

//! Which zone has created a file in a shared place or a System V object, which zones an engine has given a directory, and
//! which zone has made a file whose mark is not on its disk yet.
//!
//! A file is known by a number that stays the same while the kernel drops and reads its inode, and a System V object by
//! its address.

use crate::engine::files::Creator;
use crate::engine::ScId;
use crate::sys::files::{Dentry, Inode, Pinned};
use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Context, Held, PtrMap};
use crate::sys::sync::size::Size;
use core::sync::atomic::{AtomicU32, Ordering};

/// The kernel's ScID, 0, stands for none.
#[derive(Default)]
struct Object {
    creator: AtomicU32,
    user: AtomicU32,
    /// The zones whose containers were last started with it, newest first.
    given: [AtomicU32; 4],
    /// The device of a file that was given.
    device: AtomicU32,
    maker: AtomicU32,
}

const BUCKETS: usize = 1 << 10;

static OBJECTS: PtrMap<Object, BUCKETS> = PtrMap::new(Size::Others);

/// Frees the table; no hook runs any more.
pub(crate) fn exit() {
    OBJECTS.destroy();
}

/// Changes an entry, and adds it first if there is none. Any context.
fn change(id: u64, change: impl FnOnce(&Object)) {
    ptrmap::read(|held| {
        if OBJECTS.get(id as usize, held).is_none() {
            let _ = OBJECTS.insert(id as usize, Context::Atomic, Object::default);
        }
        match OBJECTS.get(id as usize, held) {
            Some(object) => change(object),
            None => kernel::pr_warn_once!(
                "out of memory recording the zone of a file; it counts as older than the policy\n"
            ),
        }
    });
}

/// Who has created an object. Any context.
pub(crate) fn creator(id: u64, held: &Held<'_>) -> Creator {
    match OBJECTS
        .get(id as usize, held)
        .map(|it| ScId(it.creator.load(Ordering::Relaxed)))
    {
        None | Some(ScId::KERNEL) => Creator::Unknown,
        Some(zone) => Creator::Zone(zone),
    }
}

/// Records the creator of an object that has none. Returns whether it is this zone. Any context.
pub(crate) fn set_creator(id: u64, zone: ScId, user: u32) -> bool {
    let mut is_set = false;
    change(id, |object| {
        let before =
            object
                .creator
                .compare_exchange(0, zone.0, Ordering::Relaxed, Ordering::Relaxed);
        is_set = before.is_ok() || before == Err(zone.0);
        if before.is_ok() {
            object.user.store(user, Ordering::Relaxed);
        }
    });
    is_set
}

/// A running process of this user has been moved out of `default`. What `default` has created for that user now counts
/// as older than the policy, so the process can adopt its own. Sleeps.
pub(crate) fn release_defaults(user: u32) {
    for bucket in 0..BUCKETS {
        OBJECTS.with_bucket(bucket, |_, object| {
            if object.user.load(Ordering::Relaxed) == user {
                let _ = object.creator.compare_exchange(
                    ScId::DEFAULT.0,
                    0,
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                );
            }
        });
    }
}

/// The zones into whose containers an engine has mounted a file, or the kernel in place of none. Any context.
pub(crate) fn given(inode: &Inode, held: &Held<'_>) -> [ScId; 4] {
    // A FUSE server chooses its inodes' numbers. Records of handover version 3 have no device.
    let object = OBJECTS
        .get(inode.id as usize, held)
        .filter(|it| [0, inode.device].contains(&it.device.load(Ordering::Relaxed)));
    object.map_or([ScId::KERNEL; 4], |object| {
        object
            .given
            .each_ref()
            .map(|it| ScId(it.load(Ordering::Relaxed)))
    })
}

/// Adds a zone to those. Any context.
pub(crate) fn give(inode: &Inode, zone: ScId) {
    change(inode.id, |object| {
        object.device.store(inode.device, Ordering::Relaxed);
        let mut next = zone.0;
        for place in &object.given {
            next = place.swap(next, Ordering::Relaxed);
            if next == zone.0 {
                break;
            }
        }
    });
}

/// A file system is gone, and the next one may get its device and its inodes' numbers. Sleeps.
pub(crate) fn forget_device(device: u32) {
    let _inside = ptrmap::read(|_| Sleeper::enter());
    let choose = |key: &ptrmap::Object<'_>, object: &Object| {
        (object.device.load(Ordering::Relaxed) == device).then(|| key.key())
    };
    OBJECTS.pick(0..BUCKETS, choose, |key| forget(key as u64));
}

/// A confined zone makes or moves a file that could lend it another process's rights. Any context.
pub(crate) fn set_maker(file: Dentry<'_>, id: u64, zone: ScId, held: &Held<'_>) {
    if file.has_marks() {
        change(id, |object| object.maker.store(zone.0, Ordering::Relaxed));
        file.mark_soon(id, zone.0, held);
    }
}

/// That is now on the file's disk. Any context.
pub(crate) fn marked(id: u64) {
    let is_unused = |object: &Object| {
        [&object.creator, &object.given[0]]
            .iter()
            .all(|it| it.load(Ordering::Relaxed) == 0)
    };
    OBJECTS.remove_if(id as usize, is_unused);
}

/// The confined zone that has made a file; the kernel if none has, and `None` if its file system cannot tell. Sleeps.
pub(crate) fn maker(file: Pinned<'_>, inside: &Sleeper) -> Option<ScId> {
    // In this order, because the record is dropped after the mark is written.
    let recorded = ptrmap::read(|held| {
        Some(
            OBJECTS
                .get(file.dentry().inode(held)?.id as usize, held)?
                .maker
                .load(Ordering::Relaxed),
        )
    });
    recorded
        .filter(|zone| *zone != 0)
        .or_else(|| file.mark(inside))
        .map(ScId)
}

/// An object is gone. Any context.
#[inline]
pub(crate) fn forget(id: u64) {
    OBJECTS.remove(id as usize);
}

/// The table, for a successor.
pub(crate) static TABLE: &dyn Table = &OBJECTS;

impl Entry for Object {
    fn export(&self, kind: u32, id: u64, sink: &mut Sink) {
        let load = |field: &AtomicU32| u64::from(field.load(Ordering::Relaxed));
        let [a, b, c, d] = self.given.each_ref().map(load);
        sink.put(
            kind,
            &[
                id,
                load(&self.creator),
                load(&self.user),
                a,
                b,
                c,
                d,
                load(&self.device),
                load(&self.maker),
            ],
            &[],
        );
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, creator, user, given @ .., device, maker] =
            record.first::<9>().map(|word| AtomicU32::new(word as u32));
        Self {
            creator,
            user,
            given,
            device,
            maker,
        }
    }
}
