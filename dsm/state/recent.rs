// SPDX-License-Identifier: GPL-2.0

//! What was decided on datagrams lately, for sockets that talk with many peers in turn and remember
//! the last one only; on the ends of handshakes, for the sockets that come of them; and what the policy has
//! answered, for all that open connections between the same zones. Each line is
//! found by a hash, or by the processor, and holds all that its answer depends on; a line that has been
//! taken by another packet is as if nothing had been remembered.

use super::sockets::{Proof, Role};
use crate::engine::{Peer, ScId, SnId, SocketPermission};
use crate::sys::count;
use crate::sys::net::LabelWords;
use crate::sys::sync::seqcell::SeqCell;

const BITS: u32 = 9;
/// Lines of the tables that hold an entry for each peer of a socket.
const PEERS: usize = 1 << 12;

/// Datagrams that were let in, by socket, generation, addresses, ports and label.
static ARRIVED: [SeqCell<10>; PEERS] = [const { SeqCell::new() }; PEERS];
/// Labels that were made, by generation, addresses, ports and ScID.
static DEPARTED: [SeqCell<6>; PEERS] = [const { SeqCell::new() }; PEERS];

/// Calls to send a datagram over IPv4 that were let through, by socket, generation, port, sender and
/// address, whatever room for a label they need.
static SENT: [SeqCell<4>; PEERS] = [const { SeqCell::new() }; PEERS];

/// Whether such a call was let through.
#[inline(always)]
pub(crate) fn has_sent(socket: u64, [g, subject, word]: [u64; 3]) -> bool {
    line(&SENT, (subject >> 32) as u32, word).is(&[socket, g, subject, word])
}

/// It was let through.
pub(crate) fn note_sent(socket: u64, [g, subject, word]: [u64; 3]) {
    line(&SENT, (subject >> 32) as u32, word).set([socket, g, subject, word]);
}

/// The line of ports and an address.
#[inline(always)]
fn line<const N: usize, const LINES: usize>(table: &[SeqCell<N>; LINES], ports: u32, address: u64) -> &SeqCell<N> {
    let mixed = (u64::from(ports) ^ address.rotate_left(23)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    // The index is below the table's length.
    &table[(mixed >> (u64::BITS - LINES.ilog2())) as usize]
}

/// Whether a datagram was let in to a socket, over IPv4.
#[inline(always)]
pub(crate) fn has_arrived(socket: u64, ports: u32, [g, addrs, p, a, b]: [u64; 5]) -> bool {
    line(&ARRIVED, ports, addrs).is(&[socket, g, addrs, p, a, b])
}

/// It was let in.
pub(crate) fn note_arrived(socket: u64, ports: u32, [g, addrs, p, a, b]: [u64; 5]) {
    line(&ARRIVED, ports, addrs).set([socket, g, addrs, p, a, b]);
}

/// As [`has_arrived`], over IPv6.
#[inline(always)]
pub(crate) fn has_arrived6(socket: u64, ports: u32, words: [u64; 9]) -> bool {
    let [g, p, s0, s1, d0, d1, a, b, c] = words;
    line(&ARRIVED, ports, s1).is(&[socket, g, p, s0, s1, d0, d1, a, b, c])
}

/// As [`note_arrived`], over IPv6.
pub(crate) fn note_arrived6(socket: u64, ports: u32, words: [u64; 9]) {
    let [g, p, s0, s1, d0, d1, a, b, c] = words;
    line(&ARRIVED, ports, s1).set([socket, g, p, s0, s1, d0, d1, a, b, c]);
}

/// The label of a datagram over IPv4 in a generation.
#[inline(always)]
pub(crate) fn label(ports: u32, key: [u64; 3]) -> Option<[u64; 3]> {
    let [_, addrs, _] = key;
    line(&DEPARTED, ports, addrs).behind(&key)
}

/// It was made.
pub(crate) fn note_label(ports: u32, [g, a, p]: [u64; 3], [x, y, z]: [u64; 3]) {
    line(&DEPARTED, ports, a).set([g, a, p, x, y, z]);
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
static OPENED: [SeqCell<11>; 1 << BITS] = [const { SeqCell::new() }; 1 << BITS];

/// What the segment that ends a handshake has shown.
pub(crate) struct Shown {
    /// Who its sender is.
    pub(crate) peer: Peer,
    /// How it has shown that.
    pub(crate) proof: Proof,
    /// The generation in which it was let in.
    pub(crate) generation: u64,
    /// Its label, as [`crate::sys::net::Packet::label_words`].
    pub(crate) label: LabelWords,
}

/// A handshake: addresses and ports as its connecting end's packets have them, and where the sequence
/// numbers start, the connecting end's first.
pub(crate) struct Handshake {
    /// Source and destination; over IPv4 both in the first word.
    pub(crate) addrs: [u64; 4],
    /// Source and destination.
    pub(crate) ports: u32,
    /// The connecting end's, and ours.
    pub(crate) starts: [u32; 2],
}

impl Handshake {
    fn words(&self) -> [u64; 6] {
        let ([a, b, c, d], [theirs, ours]) = (self.addrs, self.starts);
        let starts = u64::from(theirs) << 32 | u64::from(ours);
        [a, b, c, d, u64::from(self.ports), starts]
    }

    /// The kernel runs on one processor from the segment that ends a handshake to the socket that it makes.
    fn line() -> &'static SeqCell<11> {
        // The index is below the table's length.
        &OPENED[count::processor() as usize & ((1 << BITS) - 1)]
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
