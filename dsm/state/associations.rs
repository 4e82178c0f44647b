// SPDX-License-Identifier: GPL-2.0

//! The peer and the role of each SCTP association. An entry is found by the ports and the local
//! verification tag. These are in the peer's packets on every path, and stay the same when the
//! association moves to another socket.
//!
//! No hook reports the end of an association. Each round of [`expire`] therefore removes the
//! entries that the last two scans of the sockets have not seen.

use crate::engine::flow::tcp::Role;
use crate::engine::{Peer, Reason, ScId, SnId};
use crate::sys::handover::{Entry, Record, Sink, Table};
use crate::sys::sync::ptrmap::{Context, Held, PtrMap};
use crate::sys::sync::size::Size;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

const BUCKETS: usize = 1 << 10;
/// The most entries, including those of associations that have ended recently.
const LIMIT: u64 = 1 << 20;

static ENTRIES: PtrMap<Tracked, BUCKETS> = PtrMap::new(Size::Associations);
/// The table, which is passed to the new module during an upgrade.
pub(crate) static TABLE: &dyn Table = &ENTRIES;
/// The number of the current round of [`expire`].
static ROUND: AtomicU32 = AtomicU32::new(0);
/// Whether an association without an entry has had a packet since the last round.
static HAS_UNKNOWN: AtomicBool = AtomicBool::new(false);

/// What the module knows about an association.
#[derive(Clone, Copy)]
pub(crate) struct Association {
    /// The zone and node of the other end, or `outside` if it sends no labels.
    pub(crate) peer: Peer,
    /// The peer's port before NAT, or 0 if its packets show that port.
    pub(crate) port: u16,
    /// The role of the local end.
    pub(crate) role: Role,
}

struct Tracked {
    association: Association,
    /// The last round in which the association is known to have existed.
    seen: AtomicU32,
}

impl Tracked {
    fn new(association: Association) -> Self {
        Self {
            association,
            seen: AtomicU32::new(ROUND.load(Relaxed)),
        }
    }
}

/// The key of an association.
#[derive(Clone, Copy)]
pub(crate) struct Key(usize);

impl Key {
    /// Makes it from the ports and the tag of an incoming packet. An INIT has the tag 0, and no key.
    pub(crate) fn of(ports: u32, tag: u32) -> Option<Self> {
        (tag != 0).then_some(Self((tag as usize) << 32 | ports as usize))
    }

    /// Returns the association, and keeps its entry from expiring.
    pub(crate) fn get(self, held: &Held<'_>) -> Option<Association> {
        let tracked = ENTRIES.get(self.0, held)?;
        tracked.seen.store(ROUND.load(Relaxed), Relaxed);
        Some(tracked.association)
    }

    /// Records an association, unless its peer and role are already known. Fails without room, and if
    /// another peer's association happens to have the same key.
    pub(crate) fn set(self, association: Association, held: &Held<'_>) -> Result<(), Reason> {
        match self.get(held) {
            Some(known) if known.peer == association.peer && known.role != Role::Unknown => Ok(()),
            Some(known) if ![Peer::OUTSIDE, association.peer].contains(&known.peer) => {
                Err(Reason::NotBound)
            }
            _ if Size::Associations.estimate() >= LIMIT => Err(Reason::NoMemory),
            _ => ENTRIES
                .replace(self.0, Context::Atomic, || Tracked::new(association))
                .map_err(|_| Reason::NoMemory),
        }
    }
}

/// Records that an association without an entry may exist, so that the sockets are scanned.
pub(crate) fn note_unknown() {
    HAS_UNKNOWN.store(true, Relaxed);
}

/// Whether a round of [`expire`] is due in this second: once a minute if there are associations, and
/// always while the table is more than half full.
pub(crate) fn is_due(now: u32) -> bool {
    Size::Associations.estimate() > LIMIT / 2
        || now % 60 == 0 && (HAS_UNKNOWN.swap(false, Relaxed) || Size::Associations.exact() != 0)
}

/// Removes the entries of associations that have ended. `scan` must look up all that exist. It can
/// miss one that is moving to another socket, which is why an entry outlasts one round. Sleeps.
pub(crate) fn expire(scan: impl FnOnce()) {
    let round = ROUND.fetch_add(1, Relaxed).wrapping_add(1);
    scan();
    let is_old = |tracked: &Tracked| round.wrapping_sub(tracked.seen.load(Relaxed)) >= 2;
    ENTRIES.pick(
        0..BUCKETS,
        |object, tracked| is_old(tracked).then_some(object.key()),
        |key| {
            ENTRIES.remove_if(key, is_old);
        },
    );
}

/// Frees the table. Called at unload, after all hooks have stopped.
pub(crate) fn exit() {
    ENTRIES.destroy();
}

impl Entry for Tracked {
    fn export(&self, kind: u32, key: u64, sink: &mut Sink) {
        let Association { peer, port, role } = self.association;
        let role = match role {
            Role::Unknown => 0,
            Role::Active => 1,
            Role::Passive => 2,
        };
        let (scid, snid) = (peer.scid.0.into(), peer.snid.get().into());
        sink.put(kind, &[key, scid, snid, port.into(), role], &[]);
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, scid, snid, port, role] = record.first();
        Self::new(Association {
            peer: Peer {
                scid: ScId(scid as u32),
                snid: SnId::from_u16(snid as u16),
            },
            port: port as u16,
            role: match role {
                1 => Role::Active,
                2 => Role::Passive,
                _ => Role::Unknown,
            },
        })
    }
}
