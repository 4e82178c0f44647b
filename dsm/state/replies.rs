// SPDX-License-Identifier: GPL-2.0

//! Which peers each UDP socket has exchanged datagrams with lately, so that a reply can be told from a request.
//!
//! Two tables of fixed size hold keyed hashes of socket, address and port. They prove only that a datagram went the
//! other way: whether its rule still allows it is checked for the reply. A full table evicts old entries first, which
//! can only cause a denial. Entries are written on the slow path; [`age`] invalidates the cached verdicts once a minute,
//! so a flow that is in use comes by there again.

use crate::engine::outside::Address;
use crate::engine::Prf;
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::prf::{self, KernelPrf};
use core::sync::atomic::{AtomicU64, AtomicU8, Ordering};

const BUCKETS: usize = 1 << 14;
const WAYS: usize = 4;
/// The bits of an entry that hold the tick at which it was written. The others are of the hash; zero is no entry.
const TICK_BITS: u64 = 0xFF;
/// Ticks after which an entry expires.
const LIFETIME: u8 = 3;
/// Seconds between ticks, at least.
const INTERVAL: u64 = 50;

/// Stands for any address: the reply to a broadcast or multicast comes from a member of the group.
pub(crate) const ANYWHERE: Address = Address(0, 0);

/// Flows, by the hash of socket and peer.
pub(crate) struct Flows([[AtomicU64; WAYS]; BUCKETS]);

/// Flows that sockets have opened, as clients.
pub(crate) static SENT: Flows = Flows::new();
/// Flows that their peers have opened. A table of its own, so that a flood cannot evict the entries of this node's clients.
pub(crate) static RECEIVED: Flows = Flows::new();

static KEY: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
static TICK: AtomicU8 = AtomicU8::new(0);
/// When the last tick was, in seconds since 1970.
static TICKED: AtomicU64 = AtomicU64::new(0);

/// Draws the key of the hash; before any hook runs.
pub(crate) fn init() {
    for word in &KEY {
        word.store(prf::random(), Ordering::Relaxed);
    }
}

/// How many ticks ago an entry was written.
fn age_of(entry: u64, tick: u8) -> u8 {
    tick.wrapping_sub(entry as u8)
}

impl Flows {
    const fn new() -> Self {
        Self([const { [const { AtomicU64::new(0) }; WAYS] }; BUCKETS])
    }

    /// The bucket of a flow, and its hash.
    fn find(&self, socket: u64, Address(a, b): Address, port: u16) -> (&[AtomicU64; WAYS], u64) {
        let [low, high] = KEY.each_ref().map(|word| word.load(Ordering::Relaxed));
        let key = (u128::from(high) << 64 | u128::from(low)).to_le_bytes();
        let hash = KernelPrf::siphash_u64x4(&key, [socket, a, b, port.into()]);
        // The index is below the table's length.
        (&self.0[(hash >> 8) as usize % BUCKETS], hash | 1 << 63)
    }

    /// Records a flow of the socket with this id. Any context.
    pub(crate) fn record(&self, socket: u64, address: Address, port: u16) {
        let (bucket, hash) = self.find(socket, address, port);
        let tick = TICK.load(Ordering::Relaxed);
        // Its own entry, else a free one, else the oldest; of equals the hash chooses.
        let preference = |(way, slot): &(usize, &AtomicU64)| {
            let entry = slot.load(Ordering::Relaxed);
            let is_own = (entry ^ hash) & !TICK_BITS == 0;
            (is_own, entry == 0, age_of(entry, tick), (way ^ hash as usize) % WAYS)
        };
        if let Some((_, slot)) = bucket.iter().enumerate().max_by_key(preference) {
            slot.store(hash & !TICK_BITS | u64::from(tick), Ordering::Relaxed);
        }
    }

    /// Whether it has been recorded, and has not expired. Any context.
    pub(crate) fn contains(&self, socket: u64, address: Address, port: u16) -> bool {
        let (bucket, hash) = self.find(socket, address, port);
        bucket
            .iter()
            .any(|slot| (slot.load(Ordering::Relaxed) ^ hash) & !TICK_BITS == 0)
    }

    /// The same, and keeps it from expiring. Any context.
    pub(crate) fn renew(&self, socket: u64, address: Address, port: u16) -> bool {
        let (bucket, hash) = self.find(socket, address, port);
        let is_own = |slot: &&AtomicU64| (slot.load(Ordering::Relaxed) ^ hash) & !TICK_BITS == 0;
        let entry = hash & !TICK_BITS | u64::from(TICK.load(Ordering::Relaxed));
        let found = bucket.iter().find(is_own);
        found.inspect(|slot| slot.store(entry, Ordering::Relaxed)).is_some()
    }

    /// Forgets a flow. Its slot stays in use until it expires, so that the next tick invalidates the cached verdicts. Any
    /// context.
    pub(crate) fn forget(&self, socket: u64, address: Address, port: u16) {
        let (bucket, hash) = self.find(socket, address, port);
        for slot in bucket {
            let entry = slot.load(Ordering::Relaxed);
            if (entry ^ hash) & !TICK_BITS == 0 {
                slot.store(entry & !(1 << 63), Ordering::Relaxed);
            }
        }
    }

    /// Removes what has expired. Whether the table held anything.
    fn expire(&self, tick: u8) -> bool {
        let mut used = false;
        for slot in self.0.as_flattened() {
            let entry = slot.load(Ordering::Relaxed);
            used |= entry != 0;
            if entry != 0 && age_of(entry, tick) >= LIFETIME {
                // If it fails, the flow was recorded again just now.
                let _ = slot.compare_exchange(entry, 0, Ordering::Relaxed, Ordering::Relaxed);
            }
        }
        used
    }
}

/// Expires flows that have not been recorded for two to three minutes. Called about once a minute by the clock's worker.
pub(crate) fn age(now: u64) {
    if TICKED.load(Ordering::Relaxed).abs_diff(now) < INTERVAL {
        return;
    }
    TICKED.store(now, Ordering::Relaxed);
    let tick = TICK.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
    if SENT.expire(tick) | RECEIVED.expire(tick) {
        super::changed();
    }
}

/// Passes on the key and the entries. The hash and the tables' size are thus part of the format.
pub(crate) fn export(sink: &mut Sink) {
    let [low, high, ticked] = [&KEY[0], &KEY[1], &TICKED].map(|word| word.load(Ordering::Relaxed));
    sink.put(kind::REPLY_KEY, &[low, high, ticked, TICK.load(Ordering::Relaxed).into()], &[]);
    for (is_received, flows) in [(0, &SENT), (1, &RECEIVED)] {
        for (index, slot) in (0..).zip(flows.0.as_flattened()) {
            let entry = slot.load(Ordering::Relaxed);
            if entry != 0 {
                sink.put(kind::REPLY, &[is_received, index, entry], &[]);
            }
        }
    }
}

/// Takes one of these records.
pub(crate) fn import(record: &Record<'_>) {
    if record.kind == kind::REPLY {
        let [is_received, index, entry] = record.first();
        let flows = if is_received != 0 { &RECEIVED } else { &SENT };
        if let Some(slot) = flows.0.as_flattened().get(index as usize) {
            slot.store(entry, Ordering::Relaxed);
        }
        return;
    }
    let [low, high, ticked, tick] = record.first();
    for (to, from) in [(&KEY[0], low), (&KEY[1], high), (&TICKED, ticked)] {
        to.store(from, Ordering::Relaxed);
    }
    TICK.store(tick as u8, Ordering::Relaxed);
}
