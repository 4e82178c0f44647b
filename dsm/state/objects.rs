// SPDX-License-Identifier: GPL-2.0

//! Records in memory which zone created a file in a shared directory or a System V IPC object, and
//! into which zones' containers a directory is mounted. Also records which zone made a symbolic
//! link, set-id program or device node, until that is written to the file's extended attribute
//! `trusted.dsi.zone`.
//!
//! A file is identified by a number that stays the same when the kernel evicts and rereads its
//! inode, and a System V object by its kernel address.

use crate::engine::files::Creator;
use crate::engine::ScId;
use crate::sys::files::{Dentry, Inode, Pinned};
use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Context, Held, PtrMap};
use crate::sys::sync::size::Size;
use core::sync::atomic::{AtomicU32, Ordering};

/// The zones associated with one file or System V IPC object, such as its creator. In a field that
/// holds a ScID, 0 means no zone.
#[derive(Default)]
struct Object {
    creator: AtomicU32,
    user: AtomicU32,
    /// The zones whose containers were last started with this file mounted, newest first.
    given: [AtomicU32; 4],
    /// The device number of the file system that holds the file. Set only if the file was mounted
    /// into a container.
    device: AtomicU32,
    maker: AtomicU32,
}

const BUCKETS: usize = 1 << 10;

static OBJECTS: PtrMap<Object, BUCKETS> = PtrMap::new(Size::Others);

/// Frees the table that associates files and System V IPC objects with zones. Called at unload,
/// after all hooks have stopped.
pub(crate) fn exit() {
    OBJECTS.destroy();
}

/// Applies `change` to the entry of a file or System V IPC object, and creates the entry first if
/// needed. Any context.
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

/// Returns the zone that created a file or System V IPC object, if that is recorded. Any context.
pub(crate) fn creator(id: u64, held: &Held<'_>) -> Creator {
    match OBJECTS
        .get(id as usize, held)
        .map(|it| ScId(it.creator.load(Ordering::Relaxed)))
    {
        None | Some(ScId::KERNEL) => Creator::Unknown,
        Some(zone) => Creator::Zone(zone),
    }
}

/// Records a zone as the creator of a file or System V IPC object, unless a creator is already
/// recorded. Returns whether the creator is now this zone. Any context.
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

/// Forgets that the default zone created this user's files and System V IPC objects. Call this
/// after moving one of the user's running processes to another zone, which can then become the
/// recorded creator of the objects that the process still uses. Sleeps.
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

/// Returns the last four zones into whose containers a container engine has mounted a file. Unused
/// slots hold `ScId::KERNEL`. Any context.
pub(crate) fn given(inode: &Inode, held: &Held<'_>) -> [ScId; 4] {
    // Match the device number as well as the file's ID, because a FUSE server chooses its own inode
    // numbers and could imitate another file. A stored device of 0 matches any: it comes from an
    // upgrade from a module that does not pass on device numbers (export format 3).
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

/// Records that a container engine has mounted a file into a container of this zone. Any context.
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

/// Removes the in-memory records of the files on `device` that were mounted into containers. Call
/// this when the file system is unmounted, because another one may reuse its device and inode
/// numbers. Sleeps.
pub(crate) fn forget_device(device: u32) {
    let _inside = ptrmap::read(|_| Sleeper::enter());
    let choose = |key: &ptrmap::Object<'_>, object: &Object| {
        (object.device.load(Ordering::Relaxed) == device).then(|| key.key())
    };
    OBJECTS.pick(0..BUCKETS, choose, |key| forget(key as u64));
}

/// Records that a zone whose file access is confined has made or moved a symbolic link, set-id
/// program or device node. The zone's ID is kept in memory, and written later to the file's
/// extended attribute `trusted.dsi.zone`. Any context.
pub(crate) fn set_maker(file: Dentry<'_>, id: u64, zone: ScId, held: &Held<'_>) {
    if file.has_marks() {
        change(id, |object| object.maker.store(zone.0, Ordering::Relaxed));
        file.mark_soon(id, zone.0, held);
    }
}

/// Removes the in-memory record of which zone made a file. Call this after the zone's ID has been
/// written to the file's attribute `trusted.dsi.zone`. The record stays if it also says who created
/// the file in a shared directory, or into which containers the file was mounted. Any context.
pub(crate) fn marked(id: u64) {
    let is_unused = |object: &Object| {
        [&object.creator, &object.given[0]]
            .iter()
            .all(|it| it.load(Ordering::Relaxed) == 0)
    };
    OBJECTS.remove_if(id as usize, is_unused);
}

/// Returns the zone that made a symbolic link, set-id program or device node. Only zones whose file
/// access is confined are recorded; for any other creator, returns `ScId::KERNEL`. Returns `None`
/// if the file system cannot provide the record. Sleeps.
pub(crate) fn maker(file: Pinned<'_>, inside: &Sleeper) -> Option<ScId> {
    // Look for the zone in the in-memory table before reading the file's extended attribute. The
    // table entry is removed after the attribute is written, so the opposite order could miss both.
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

/// Forgets the zones that are recorded for a file or System V IPC object, because it no longer
/// exists. Any context.
#[inline]
pub(crate) fn forget(id: u64) {
    OBJECTS.remove(id as usize);
}

/// The table that associates files and System V IPC objects with zones. It is passed to the new
/// module during an upgrade.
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
