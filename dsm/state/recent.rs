// SPDX-License-Identifier: GPL-2.0

//! What was decided on datagrams lately, for sockets that talk with many peers in turn and remember
//! the last one only; on the ends of handshakes, for the sockets that come of them; and what the policy has
//! answered, for all that open connections between the same zones. Each line is
//! found by a hash, or by the processor, and holds all that its answer depends on; a line that has been
//! taken by another packet is as if nothing had been remembered.

use super::sockets::{Proof, Role};
use crate::engine::counting::Lane;
use crate::engine::packet::{LabelWords, Tuple};
use crate::engine::{Peer, ScId, SnId, SocketPermission};
use crate::sys::count;
use crate::sys::sync::seqcell::SeqCell;

const BITS: u32 = 9;
const SETS: usize = 1 << 12;
const WAYS: usize = 4;

/// An entry for each peer of a socket. With a single line for each hash, half of 4,096 peers would evict each other.
struct Peers<const N: usize>([[SeqCell<N>; WAYS]; SETS]);

impl<const N: usize> Peers<N> {
    const fn new() -> Self {
        Self([const { [const { SeqCell::new() }; WAYS] }; SETS])
    }

    /// What follows these words in an entry.
    #[inline(always)]
    fn behind<const M: usize, const L: usize>(&self, ports: u32, address: u64, key: &[u64; M]) -> Option<[u64; L]> {
        line(&self.0, ports, address).iter().find_map(|way| way.behind(key))
    }

    #[inline(always)]
    fn has<const M: usize>(&self, ports: u32, address: u64, key: &[u64; M]) -> bool {
        self.behind::<M, 0>(ports, address, key).is_some()
    }

    /// Replaces the oldest entry of the set, unless the set has this one.
    fn set<const M: usize>(&self, ports: u32, address: u64, words: [u64; M]) {
        let oldest = line(&self.0, ports, address).iter().min_by_key(|way| way.writes());
        if let Some(way) = oldest.filter(|_| !self.has(ports, address, &words)) {
            way.set(words);
        }
    }
}

/// Datagrams that were let in, by socket, generation, addresses, ports and label.
static ARRIVED: Peers<10> = Peers::new();
/// Labels that were made, by generation, addresses, ports and ScID.
static DEPARTED: Peers<6> = Peers::new();

/// Calls to send a datagram over IPv4 that were let through, by socket, generation, port, sender and
/// address, whatever room for a label they need.
static SENT: Peers<4> = Peers::new();

/// Whether such a call was let through.
#[inline(always)]
pub(crate) fn has_sent(socket: u64, [g, subject, word]: [u64; 3]) -> bool {
    SENT.has((subject >> 32) as u32, word, &[subject, word, socket, g])
}

/// It was let through.
pub(crate) fn note_sent(socket: u64, [g, subject, word]: [u64; 3]) {
    SENT.set((subject >> 32) as u32, word, [subject, word, socket, g]);
}

/// The line of ports and an address.
#[inline(always)]
fn line<T, const LINES: usize>(table: &[T; LINES], ports: u32, address: u64) -> &T {
    let mixed = (u64::from(ports) ^ address.rotate_left(23)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    // The index is below the table's length.
    &table[(mixed >> (u64::BITS - LINES.ilog2())) as usize]
}

/// Whether a datagram was let in to a socket, over IPv4.
#[inline(always)]
pub(crate) fn has_arrived(socket: u64, ports: u32, [g, addrs, p, a, b]: [u64; 5]) -> bool {
    ARRIVED.has(ports, addrs, &[p, g, socket, addrs, a, b])
}

/// It was let in.
pub(crate) fn note_arrived(socket: u64, ports: u32, [g, addrs, p, a, b]: [u64; 5]) {
    ARRIVED.set(ports, addrs, [p, g, socket, addrs, a, b]);
}

/// As [`has_arrived`], over IPv6.
#[inline(always)]
pub(crate) fn has_arrived6(socket: u64, ports: u32, words: [u64; 9]) -> bool {
    let [g, p, s0, s1, d0, d1, a, b, c] = words;
    ARRIVED.has(ports, s1, &[p, g, socket, s0, s1, d0, d1, a, b, c])
}

/// As [`note_arrived`], over IPv6.
pub(crate) fn note_arrived6(socket: u64, ports: u32, words: [u64; 9]) {
    let [g, p, s0, s1, d0, d1, a, b, c] = words;
    ARRIVED.set(ports, s1, [p, g, socket, s0, s1, d0, d1, a, b, c]);
}

/// The label of a datagram over IPv4 in a generation.
#[inline(always)]
pub(crate) fn label(ports: u32, [g, addrs, p]: [u64; 3]) -> Option<[u64; 3]> {
    DEPARTED.behind(ports, addrs, &[p, addrs, g])
}

/// It was made.
pub(crate) fn note_label(ports: u32, [g, addrs, p]: [u64; 3], [x, y, z]: [u64; 3]) {
    DEPARTED.set(ports, addrs, [p, addrs, g, x, y, z]);
}

/// Labels that were sealed again after NAT, by a [`Translation`].
static RESEALED: [SeqCell<17>; 1 << BITS] = [const { SeqCell::new() }; 1 << BITS];

/// All that a translated datagram's new label depends on: its old label, the generation, its way through the node, and its
/// ports and addresses before and after.
pub(crate) struct Translation(pub(crate) [u64; 14]);

impl Translation {
    #[inline(always)]
    fn line(&self) -> &'static SeqCell<17> {
        // The old label's MAC differs between flows.
        let [a, b, c, ..] = self.0;
        line(&RESEALED, c as u32, a ^ b ^ c)
    }

    /// The new label, if it is cached.
    #[inline(always)]
    pub(crate) fn label(&self) -> Option<LabelWords> {
        self.line().behind(&self.0)
    }

    /// Caches the new label. The old one has been verified.
    pub(crate) fn note(&self, label: LabelWords) {
        let mut words = [0; 17];
        for (word, value) in words.iter_mut().zip(self.0.into_iter().chain(label)) {
            *word = value;
        }
        self.line().set(words);
    }
}

/// What the policy grants without a word to the audit, by generation, zones, node, what is asked, and ports; then the rule.
static GRANTED: [SeqCell<5>; 1 << BITS] = [const { SeqCell::new() }; 1 << BITS];

/// A question to the policy, whose answer depends on zones, nodes and ports alone.
pub(crate) struct Asked([u64; 3]);

impl Asked {
    /// May a node's packet reach a socket of one ScID, owned by a process of another or the same? `role` is the
    /// socket's in its connection; a datagram has none. `ports`: those that rules can depend on.
    #[inline(always)]
    pub(crate) fn of_packet(
        source: Peer,
        [scid, owner]: [ScId; 2],
        role: Option<Role>,
        ports: u32,
    ) -> Self {
        let kind = role.map_or(0, |role| 1 + role as u64);
        let node = u64::from(source.snid.get());
        Self([
            u64::from(source.scid.0) << 32 | u64::from(scid.0),
            u64::from(owner.0) << 32 | node << 16 | kind,
            u64::from(ports),
        ])
    }

    /// May a process of one ScID do this with a socket of another or the same?
    #[inline(always)]
    pub(crate) fn of_call(subject: ScId, target: ScId, permission: SocketPermission) -> Self {
        // Above the kinds of packets.
        let kind = 1 << 8 | u64::from(permission.bit());
        Self([u64::from(subject.0) << 32 | u64::from(target.0), kind, 0])
    }

    /// Whether that was granted in a generation.
    #[inline(always)]
    pub(crate) fn was_granted(&self, generation: u64) -> bool {
        self.granting_rule(generation).is_some()
    }

    /// The rule that was noted with the grant, if it was granted in a generation.
    #[inline(always)]
    pub(crate) fn granting_rule(&self, generation: u64) -> Option<u32> {
        let [zones, kind, ports] = self.0;
        let [rule] = line(&GRANTED, (kind ^ ports) as u32, zones).behind(&[generation, zones, kind, ports])?;
        Some(rule as u32)
    }

    /// It is granted.
    pub(crate) fn grant(&self, generation: u64) {
        self.grant_by(generation, 0);
    }

    /// It is granted by this rule.
    pub(crate) fn grant_by(&self, generation: u64, rule: u32) {
        let [zones, kind, ports] = self.0;
        line(&GRANTED, (kind ^ ports) as u32, zones).set([generation, zones, kind, ports, rule.into()]);
    }
}

/// Who has ended a handshake by a labelled segment, by its addresses, ports and sequence numbers, on each
/// processor: in the same softirq the kernel makes the socket of the connection.
static OPENED: [Lane<SeqCell<11>>; 1 << BITS] = [const { Lane(SeqCell::new()) }; 1 << BITS];

/// What the segment that ends a handshake has shown.
pub(crate) struct Shown {
    /// Who its sender is.
    pub(crate) peer: Peer,
    /// How it has shown that.
    pub(crate) proof: Proof,
    /// The generation in which it was let in.
    pub(crate) generation: u64,
    /// Its label, as [`crate::engine::packet::Headers::label_words`].
    pub(crate) label: LabelWords,
}

/// A handshake: addresses and ports as its connecting end's packets have them, and where the sequence
/// numbers start, the connecting end's first.
pub(crate) struct Handshake {
    /// Its addresses and ports.
    pub(crate) tuple: Tuple,
    /// The connecting end's, and ours.
    pub(crate) starts: [u32; 2],
}

impl Handshake {
    fn words(&self) -> [u64; 6] {
        let (Tuple { saddr: [a, b], daddr: [c, d], ports }, [theirs, ours]) = (self.tuple, self.starts);
        let starts = u64::from(theirs) << 32 | u64::from(ours);
        [a, b, c, d, u64::from(ports), starts]
    }

    /// The kernel runs on one processor from the segment that ends a handshake to the socket that it makes.
    fn line() -> &'static SeqCell<11> {
        // The index is below the table's length.
        &OPENED[count::processor() & ((1 << BITS) - 1)].0
    }

    /// Its connecting end has shown who it is, by the segment that ends it. Softirq.
    pub(crate) fn note(&self, shown: &Shown) {
        let [a, b, c, d, e, f] = self.words();
        let stream = u64::from(shown.proof == Proof::Stream);
        let peer = shown.peer;
        let who = u64::from(peer.scid.0) << 32 | stream << 16 | u64::from(peer.snid.get());
        let [x, y, z] = shown.label;
        Self::line().set([a, b, c, d, e, f, who, shown.generation, x, y, z]);
    }

    /// What its connecting end has shown. Softirq, the same as [`Self::note`]'s.
    pub(crate) fn shown(&self) -> Option<Shown> {
        let [who, generation, x, y, z] = Self::line().behind(&self.words())?;
        Some(Shown {
            peer: Peer {
                scid: ScId((who >> 32) as u32),
                snid: SnId::from_u16(who as u16),
            },
            proof: if who >> 16 & 1 == 0 {
                Proof::Packet
            } else {
                Proof::Stream
            },
            generation,
            label: [x, y, z],
        })
    }
}
