// SPDX-License-Identifier: GPL-2.0

//! Records the owning zone of objects that the kernel uses later in another context: files with I/O
//! signals (`F_SETOWN`), and credentials, with which the kernel acts for their creator. An object
//! without an entry belongs to the default zone, or is older than the module.

use crate::engine::ScId;
use crate::sys::handover::{kind, Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Context, Held, PtrMap};
use crate::sys::sync::size::Size;
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use kernel::prelude::*;

/// Maps the kernel address of an object to the zone that owns it.
pub(crate) struct Owners<const BUCKETS: usize> {
    zones: PtrMap<AtomicU32, BUCKETS>,
    // The address of the object whose owning zone could not be recorded for lack of memory; `NONE`
    // if there is no such object, or `MANY` if there are several. With `MANY`, an object without an
    // entry cannot be assumed to belong to the default zone.
    lost: AtomicUsize,
    // The name for this kind of object, such as "credentials", in log messages.
    name: &'static str,
}

const NONE: usize = 0;
const MANY: usize = 1;

/// Maps each file to the zone that requested its I/O signals.
pub(crate) static FILES: Owners<{ 1 << 8 }> = Owners::new("I/O signals (F_SETOWN)");
/// Maps credentials to the zone that created them.
pub(crate) static CREDS: Owners<{ 1 << 12 }> = Owners::new("credentials");

/// Frees the tables that map files and credentials to their owning zones. Called at unload, after
/// all hooks have stopped.
pub(crate) fn exit() {
    CREDS.zones.destroy();
    FILES.zones.destroy();
}

impl<const BUCKETS: usize> Owners<BUCKETS> {
    const fn new(name: &'static str) -> Self {
        Self {
            zones: PtrMap::new(Size::Others),
            lost: AtomicUsize::new(NONE),
            name,
        }
    }

    fn is_lost(&self, object: usize) -> bool {
        let lost = self.lost.load(Ordering::Relaxed);
        lost == MANY || lost == object
    }

    /// Records a zone as the owner of a file or of credentials. Fails if memory is short.
    pub(crate) fn try_set(&self, object: usize, scid: ScId, context: Context) -> Result {
        let known = ptrmap::read(|held| match self.zones.get(object, held) {
            Some(zone) => {
                zone.store(scid.0, Ordering::Relaxed);
                true
            }
            None => scid == ScId::DEFAULT && !self.is_lost(object),
        });
        if known {
            return Ok(());
        }
        self.zones
            .insert(object, context, || AtomicU32::new(scid.0))
    }

    /// Records a zone as the owner of a file or of credentials. If memory is short, marks the owner
    /// as unknown and logs an error. Any context.
    pub(crate) fn set(&self, object: usize, scid: ScId) {
        if self.try_set(object, scid, Context::Atomic).is_ok() || self.is_lost(object) {
            return;
        }
        let scope = if self
            .lost
            .compare_exchange(NONE, object, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
        {
            "the running program"
        } else {
            self.lost.store(MANY, Ordering::Relaxed);
            "any program"
        };
        pr_err!("out of memory: {} of {scope} may have no known zone, and be denied: restart a program that fails\n", self.name);
    }

    /// Returns the zone that owns a file or credentials; `None` if the owner could not be recorded
    /// for lack of memory. Any context.
    pub(crate) fn get(&self, object: usize, held: &Held<'_>) -> Option<ScId> {
        match self.zones.get(object, held) {
            Some(zone) => Some(ScId(zone.load(Ordering::Relaxed))),
            None if self.is_lost(object) => None,
            None => Some(ScId::DEFAULT),
        }
    }

    /// Forgets which zone owns a file or credentials, because the object is being freed. Any
    /// context.
    #[inline]
    pub(crate) fn forget(&self, object: usize) {
        self.zones.remove(object);
        if self.lost.load(Ordering::Relaxed) == object {
            // Clear the note that this object's owner is unknown. Compare and exchange, so that the
            // value `MANY` survives if recording another object's owner has failed meanwhile.
            let _ = self
                .lost
                .compare_exchange(object, NONE, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

/// The table that maps each file to the zone that requested its I/O signals (`F_SETOWN`). It is
/// passed to the new module during an upgrade.
pub(crate) static FILE_TABLE: &dyn Table = &FILES.zones;
/// The table that maps credentials to the zone that created them. It is passed to the new module
/// during an upgrade.
pub(crate) static CRED_TABLE: &dyn Table = &CREDS.zones;

impl Entry for AtomicU32 {
    fn export(&self, kind: u32, object: u64, sink: &mut Sink) {
        sink.put(kind, &[object, self.load(Ordering::Relaxed).into()], &[]);
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, scid] = record.first();
        Self::new(scid as u32)
    }
}

/// Tells the new module during an upgrade for which files and credentials the owning zone could not
/// be recorded for lack of memory.
pub(crate) fn export(sink: &mut Sink) {
    sink.put(
        kind::LOST_OWNERS,
        &[&FILES.lost, &CREDS.lost].map(|it| it.load(Ordering::Relaxed) as u64),
        &[],
    );
}

/// Imports, from the module being replaced, which files and credentials have an unknown owning zone
/// because memory was short.
pub(crate) fn import(record: &Record<'_>) {
    let [files, creds] = record.first();
    FILES.lost.store(files as usize, Ordering::Relaxed);
    CREDS.lost.store(creds as usize, Ordering::Relaxed);
}
