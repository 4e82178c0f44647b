// SPDX-License-Identifier: GPL-2.0

//! Whose something is that the kernel uses later, from wherever it is then: a file's readiness that
//! somebody asked to be told of by signals (`F_SETOWN`), and credentials, with which the kernel acts in
//! the name of whoever made them. What has no entry is older than the module, or the default zone's.

use crate::engine::ScId;
use crate::sys::handover::{kind, Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Context, Held, PtrMap};
use crate::sys::sync::size::Size;
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use kernel::prelude::*;

/// The zones of a kind of object, by the object's address.
pub(crate) struct Owners<const BUCKETS: usize> {
    zones: PtrMap<AtomicU32, BUCKETS>,
    // The object whose entry could not be allocated, or `NONE`, or `MANY`: then no missing entry means the default zone.
    lost: AtomicUsize,
    // What the objects stand for, in the log.
    name: &'static str,
}

const NONE: usize = 0;
const MANY: usize = 1;

/// Files, by who asked for their signals.
pub(crate) static FILES: Owners<{ 1 << 8 }> = Owners::new("I/O signals (F_SETOWN)");
/// Credentials, by who made them.
pub(crate) static CREDS: Owners<{ 1 << 12 }> = Owners::new("credentials");

/// Frees the tables; no hook runs any more.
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

    /// It is this zone's; fails if that cannot be kept.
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

    /// It is this zone's. Any context.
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

    /// Whose it is; `None` if that is not known. Any context.
    pub(crate) fn get(&self, object: usize, held: &Held<'_>) -> Option<ScId> {
        match self.zones.get(object, held) {
            Some(zone) => Some(ScId(zone.load(Ordering::Relaxed))),
            None if self.is_lost(object) => None,
            None => Some(ScId::DEFAULT),
        }
    }

    /// It is no more. Any context.
    #[inline]
    pub(crate) fn forget(&self, object: usize) {
        self.zones.remove(object);
        if self.lost.load(Ordering::Relaxed) == object {
            // It fails if another entry has been lost meanwhile.
            let _ = self
                .lost
                .compare_exchange(object, NONE, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

/// The files' table, for a successor.
pub(crate) static FILE_TABLE: &dyn Table = &FILES.zones;
/// The credentials' table, for a successor.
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

/// Passes on which entries the tables have lost.
pub(crate) fn export(sink: &mut Sink) {
    sink.put(
        kind::LOST_OWNERS,
        &[&FILES.lost, &CREDS.lost].map(|it| it.load(Ordering::Relaxed) as u64),
        &[],
    );
}

/// Takes that.
pub(crate) fn import(record: &Record<'_>) {
    let [files, creds] = record.first();
    FILES.lost.store(files as usize, Ordering::Relaxed);
    CREDS.lost.store(creds as usize, Ordering::Relaxed);
}
