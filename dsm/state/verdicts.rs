// SPDX-License-Identifier: GPL-2.0

//! Caches of what a socket was allowed to send and receive, and of its labels.
//!
//! A UDP socket keeps its last entry of each kind itself. Those for its other peers, and those of TCP sockets, are in shared
//! tables. An entry holds all that its answer depends on, so an eviction only costs time.

use super::sockets::{Socket, Udp};
use crate::engine::packet::LabelWords;
use crate::sys::sync::seqcell::SeqCell;
use core::sync::atomic::{AtomicU32, Ordering};

/// Added to the era in a key of IPv6, so that it never equals one of IPv4, which has fewer words.
pub(crate) const V6: u64 = 1 << 46;
/// Likewise in the labels of a connection's segments, so that none equals a datagram's.
pub(crate) const STREAM: u64 = 1 << 45;

const SETS: usize = 1 << 12;
/// With a single entry for each hash, half of 4,096 peers would evict each other.
const WAYS: usize = 4;

/// A UDP socket's own entry, of at most `N` words.
pub(crate) struct Last<const N: usize> {
    entry: SeqCell<N>,
    // The hash of the key that was last found in the shared table.
    turn: AtomicU32,
}

impl<const N: usize> Last<N> {
    pub(super) const fn new() -> Self {
        Self { entry: SeqCell::new(), turn: AtomicU32::new(0) }
    }

    /// The value of a key, if it is this entry's.
    #[inline(always)]
    pub(crate) fn get<const M: usize, const VALUE: usize>(&self, key: &[u64; M]) -> Option<[u64; VALUE]> {
        self.entry.behind(key)
    }

    /// Until it has, its socket has nothing in the shared table.
    #[inline(always)]
    fn has_had_several(&self) -> bool {
        self.entry.writes() > 2
    }
}

/// A cache whose keys start with the socket's era, and end with an address and the ports. A key and its value have at most
/// `N` words. A shared entry has one more, for the socket's id.
pub(crate) struct Cache<const N: usize, const SHARED: usize, const VALUE: usize>([[SeqCell<SHARED>; WAYS]; SETS]);

/// Calls to send a datagram.
pub(crate) static SENT: Cache<5, 6, 0> = Cache::new();
/// Labels.
pub(crate) static DEPARTED: Cache<9, 10, { size_of::<LabelWords>() / 8 }> = Cache::new();
/// Packets that have arrived.
pub(crate) static ARRIVED: Cache<9, 10, 0> = Cache::new();

#[inline(always)]
fn hash(socket: u64, key: &[u64]) -> u32 {
    let [address, ports] = key.last_chunk().copied().unwrap_or_default();
    let mixed = ports.rotate_left(32) ^ address.rotate_left(23) ^ socket.rotate_left(11);
    (mixed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as u32
}

impl<const N: usize, const SHARED: usize, const VALUE: usize> Cache<N, SHARED, VALUE> {
    const fn new() -> Self {
        Self([const { [const { SeqCell::new() }; WAYS] }; SETS])
    }

    #[inline(always)]
    fn set(&self, hash: u32) -> &[SeqCell<SHARED>; WAYS] {
        // The index is below the number of sets.
        &self.0[(hash >> (u32::BITS - SETS.ilog2())) as usize]
    }

    /// The value of a key in the shared table.
    #[inline(always)]
    fn shared<const M: usize>(&self, socket: &Socket, key: &[u64; M]) -> Option<[u64; VALUE]> {
        self.set(hash(socket.id(), key)).iter().find_map(|way| way.tagged(socket.id(), key))
    }

    /// Whether a UDP socket has a key. `key` is called again for the shared table, so that it stays in registers.
    #[inline(always)]
    pub(crate) fn has<const M: usize>(&self, udp: &Udp, last: &Last<N>, key: impl Fn() -> [u64; M]) -> bool {
        last.entry.is(&key()) || self.has_other_peer(udp, last, key)
    }

    #[inline(never)]
    fn has_other_peer<const M: usize>(&self, udp: &Udp, last: &Last<N>, key: impl Fn() -> [u64; M]) -> bool {
        self.of_other_peer(udp, last, key()).is_some()
    }

    /// The value of a UDP socket's key.
    #[inline(always)]
    pub(crate) fn of_any_peer<const M: usize>(&self, udp: &Udp, last: &Last<N>, key: [u64; M]) -> Option<[u64; VALUE]> {
        last.get(&key).or_else(|| self.of_other_peer(udp, last, key))
    }

    /// The same, if it is not the socket's last one.
    #[inline(always)]
    pub(crate) fn of_other_peer<const M: usize>(&self, udp: &Udp, last: &Last<N>, key: [u64; M]) -> Option<[u64; VALUE]> {
        if !last.has_had_several() {
            return None;
        }
        let value = self.shared(udp, &key)?;
        // The same peer twice in a row: the socket no longer talks with many in turn.
        match hash(udp.id(), &key) {
            turn if turn == last.turn.load(Ordering::Relaxed) => last.entry.set_both(key, value),
            turn => last.turn.store(turn, Ordering::Relaxed),
        }
        Some(value)
    }

    /// The value of any socket's key.
    #[inline(always)]
    pub(crate) fn find<const M: usize>(&self, socket: &Socket, last: Option<&Last<N>>, key: &[u64; M]) -> Option<[u64; VALUE]> {
        match last.and_then(|last| last.get(key)) {
            None if last.is_none_or(Last::has_had_several) => self.shared(socket, key),
            found => found,
        }
    }

    /// Adds an entry that [`Self::find`] has not found.
    #[inline(always)]
    pub(crate) fn add<const M: usize>(&self, socket: &Socket, last: Option<&Last<N>>, key: [u64; M], value: [u64; VALUE]) {
        if let Some(last) = last {
            // A socket's first peer of an era stays out of the shared table, so most clients never write to that.
            let era = key.first().map(|era| era & !V6);
            let is_first = last.entry.get().is_some_and(|[before]| Some(before & !V6) != era);
            last.entry.set_both(key, value);
            if is_first {
                return;
            }
        }
        let [first, others @ ..] = self.set(hash(socket.id(), &key));
        // The entries are written in turn, so the oldest is the first with fewer writes than the first.
        let writes = first.writes();
        let oldest = others.iter().find(|way| way.writes() < writes).unwrap_or(first);
        oldest.set_tagged(socket.id(), key, value);
    }
}
