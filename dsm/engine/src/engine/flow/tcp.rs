// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Who the peer of a TCP connection is, and which of its segments need labels.
//!
//! Under a policy that labels by handshake (`by_handshake`), a label covers the initial sequence numbers of both ends. Once
//! it is verified, the connection is bound to that peer, and later segments are *bare*: they have no label.

use super::super::host::HostId;
use super::super::packet::{Headers, Tuple};
use super::super::seal::Seal;
use super::super::{Peer, ScId, SnId, Start};
use super::stamped::Stamped;
use core::sync::atomic::{AtomicU64, Ordering};

// The lower half of a `State` is a format between modules.
/// Our initial sequence number is known.
const OURS: u64 = 1 << 0;
/// TCP has confirmed the peer's.
const THEIRS: u64 = 1 << 1;
/// The connection was opened under a policy that labels by handshake.
const BY_HANDSHAKE: u64 = 1 << 2;
/// The peer's label has been verified over both numbers.
const BOUND: u64 = 1 << 3;
/// The peer has our label, so our segments are bare.
const BARE: u64 = 1 << 4;
/// The peer labels every segment, and expects the same.
const EACH: u64 = 1 << 5;
/// The peer may not know yet that every segment needs a label.
const LENIENT: u64 = 1 << 6;
/// The peer's label has named its initial sequence number.
const CLAIMED: u64 = 1 << 7;
/// NAT on this node shows the peer under an address that is not its node's.
const TRANSLATED: u64 = 1 << 8;
/// The peer's own port, if NAT shows it under another.
const PORT_SHIFT: u32 = 16;
const ROLE_SHIFT: u32 = 32;
/// The connection was aborted because the policy forbids it.
const ENDED: u64 = 1 << 34;
/// Counts the socket's connections, so that nothing that is learned late about one applies to the next.
const SERIAL: u64 = 0xFFFF << 48;
/// The SnID in the word of the peer.
const PEER_NODE: u64 = 0xFFFF << 32;

// A cached verdict's stamp is the generation, the serial, and these. No generation reaches their bits.
const EPOCH_SHIFT: u32 = 37;
const EPOCH: u64 = 0xFF << EPOCH_SHIFT;
const STREAM: u64 = 1 << 45;
const LABEL: u64 = 1 << 46;
const OUTSIDE: u64 = 1 << 47;

/// Which end of its connection a socket is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The connection is older than the module.
    Unknown,
    /// It connects.
    Active,
    /// It listens, or was accepted.
    Passive,
}

/// A label that has been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The label.
    pub seal: Seal,
    /// Whether NAT on this node shows its sender under an address that is not its node's.
    pub is_translated: bool,
}

impl Verified {
    /// The caller has verified this label.
    #[inline(always)]
    pub const fn new(seal: Seal, is_translated: bool) -> Self {
        Self {
            seal,
            is_translated,
        }
    }
}

/// What a segment leaves with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Labelling {
    /// A label that covers its addresses and ports, and these sequence numbers if there are any.
    Label(Option<Start>),
    /// No label, because the peer has one.
    Bare,
    /// No label, because it is no part of the connection that is being opened. One that covers no sequence numbers could
    /// be copied onto the opening of another connection.
    Withheld,
}

/// Whose bare segments are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unlabelled {
    /// The bound peer's.
    Peer,
    /// An outside host's.
    Outside,
}

/// A segment comes from another sender than the one that its connection is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherPeer;

/// A [`Connection`] at one moment. It is read before anything that a verdict depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct State(u64);

impl State {
    #[inline(always)]
    const fn has(self, bits: u64) -> bool {
        self.0 & bits != 0
    }

    #[inline(always)]
    const fn stamp(self, generation: u64) -> u64 {
        generation ^ self.0 & SERIAL
    }

    /// Which end the socket is.
    #[inline(always)]
    pub const fn role(self) -> Role {
        match self.0 >> ROLE_SHIFT & 3 {
            1 => Role::Active,
            2 => Role::Passive,
            _ => Role::Unknown,
        }
    }

    /// Whether its segments leave without labels, under a policy that labels by handshake.
    #[inline(always)]
    pub const fn is_bare(self) -> bool {
        self.has(BARE)
    }

    /// Whether it was aborted.
    #[inline(always)]
    pub const fn is_ended(self) -> bool {
        self.has(ENDED)
    }

    /// As [`Verified::is_translated`], of its peer.
    pub const fn is_translated(self) -> bool {
        self.has(TRANSLATED)
    }

    /// The peer's own port if NAT shows it under another; otherwise 0.
    #[inline(always)]
    pub const fn peer_port(self) -> u16 {
        (self.0 >> PORT_SHIFT) as u16
    }

    /// The state after a labelled segment of the peer.
    #[inline(always)]
    fn with_label(self, label: &Verified, segment: Kind, by_handshake: bool) -> Self {
        let mut bits = match (label.seal.label.stream, segment) {
            (false, _) => self.0 & !BARE | EACH,
            (true, Kind::Syn) => self.0,
            // It covers our initial sequence number, so a client has seen our label.
            (true, Kind::Later) if self.has(BY_HANDSHAKE) && self.role() == Role::Passive => {
                self.0 & !EACH | BOUND | LENIENT | BARE
            }
            (true, _) => self.0 & !EACH | BOUND | LENIENT,
        };
        if !by_handshake {
            bits &= !(BARE | LENIENT);
        }
        if self.peer_port() == 0 && !self.is_translated() {
            bits |= u64::from(label.seal.port) << PORT_SHIFT;
            bits |= if label.is_translated { TRANSLATED } else { 0 };
        }
        Self(bits)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Syn,
    SynAck,
    Later,
}

/// What the label of a segment for a listener has to cover, if that is a SYN or the first segment after it.
#[inline(always)]
pub fn opening_start(segment: &Headers<'_>) -> Start {
    Start {
        sender: segment.seq().wrapping_sub(u32::from(!segment.is_syn())),
        receiver: (!segment.is_first()).then(|| segment.ack().wrapping_sub(1)),
    }
}

/// A socket's present connection.
#[derive(Debug, Default)]
pub struct Connection {
    state: AtomicU64,
    /// The initial sequence numbers: ours in the upper half, and the peer's.
    starts: AtomicU64,
    /// The serial, and once the peer has shown a label its SnID << 32 and its ScID. For a peer outside, the [`HostId`] by
    /// which it was allowed is in place of the ScID.
    peer: AtomicU64,
    /// What is allowed to arrive, and the MAC if that is a label.
    inbound: Stamped,
    /// The same for how segments leave.
    outbound: Stamped,
}

#[inline(always)]
fn peer_word(state: State, scid: ScId, snid: SnId) -> u64 {
    state.0 & SERIAL | u64::from(snid.get()) << 32 | u64::from(scid.0)
}

#[inline(always)]
fn label_bits(stream: bool, epoch: u8) -> u64 {
    LABEL | if stream { STREAM } else { 0 } | u64::from(epoch) << EPOCH_SHIFT
}

/// A segment may pass the hook twice, and NAT may change it in between. A collision would only send a label that fails.
#[inline(always)]
fn tuple_bits(tuple: Tuple) -> u64 {
    let ([s0, s1], [d0, d1]) = (tuple.saddr, tuple.daddr);
    let folded = (s0 ^ s1).rotate_left(32) ^ d0 ^ d1 ^ u64::from(tuple.ports) << 16;
    folded.wrapping_mul(0x9E37_79B9_7F4A_7C15) & !(EPOCH | STREAM | LABEL | OUTSIDE)
}

impl Connection {
    /// Its state now.
    #[inline(always)]
    pub fn state(&self) -> State {
        State(self.state.load(Ordering::Acquire))
    }

    /// Changes the state, unless another connection has begun. After two lost races, the next segment tries again.
    #[inline(always)]
    fn update(&self, mut state: State, change: impl Fn(State) -> State) -> Option<[State; 2]> {
        let serial = state.0 & SERIAL;
        for _ in 0..2 {
            let next = change(state);
            if next == state {
                return Some([state; 2]);
            }
            let (success, failure) = (Ordering::AcqRel, Ordering::Acquire);
            match (self.state).compare_exchange(state.0, next.0, success, failure) {
                Ok(_) => return Some([state, next]),
                Err(now) if now & SERIAL == serial => state = State(now),
                Err(_) => break,
            }
        }
        None
    }

    #[inline(always)]
    fn restart(&self, role: Role, bits: u64, [ours, theirs]: [u32; 2]) -> State {
        let serial = (self.state().0 & SERIAL).wrapping_add(1 << SERIAL.trailing_zeros());
        // The serial wraps around.
        for cached in [&self.inbound, &self.outbound] {
            if cached.stamp() != 0 {
                cached.set(0, 0);
            }
        }
        let starts = u64::from(ours) << 32 | u64::from(theirs);
        self.starts.store(starts, Ordering::Relaxed);
        self.peer.store(serial, Ordering::Relaxed);
        let state = State(serial | (role as u64) << ROLE_SHIFT | bits);
        self.state.store(state.0, Ordering::Release);
        state
    }

    /// The socket is about to connect or to listen. Its earlier connection is over.
    #[inline(always)]
    pub fn begin(&self, role: Role) {
        self.restart(role, 0, [0; 2]);
    }

    /// The socket was made for a handshake with these initial sequence numbers, ours first. `label` is that of the segment
    /// that has ended it. Nobody else sees the socket yet.
    #[inline(always)]
    pub fn accept(&self, starts: [u32; 2], label: Option<&Verified>, by_handshake: bool) -> State {
        let bits = OURS | THEIRS | if by_handshake { BY_HANDSHAKE } else { 0 };
        let mut state = self.restart(Role::Passive, bits, starts);
        if let Some(label) = label {
            let peer = peer_word(state, label.seal.label.scid, label.seal.label.snid);
            self.peer.store(peer, Ordering::Relaxed);
            state = state.with_label(label, Kind::Later, by_handshake);
            self.state.store(state.0, Ordering::Release);
        }
        state
    }

    /// Marks it as aborted. Returns false if it already was, or if another connection has begun.
    #[allow(deprecated, reason = "the module's compiler has no `try_update`")]
    pub fn end(&self, state: State) -> bool {
        // Not `update`, which may give up.
        let is_open = |now: u64| now & (SERIAL | ENDED) == state.0 & SERIAL;
        let end = |now| is_open(now).then_some(now | ENDED);
        (self
            .state
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, end))
        .is_ok()
    }

    /// The sender of the labels that it has accepted.
    #[inline(always)]
    pub fn peer(&self) -> Option<Peer> {
        let word = self.peer.load(Ordering::Relaxed);
        (word & PEER_NODE != 0).then_some(Peer {
            scid: ScId(word as u32),
            snid: SnId::from_u16((word >> 32) as u16),
        })
    }

    /// The pattern by which the connection was allowed, if it leads outside.
    #[inline(always)]
    pub fn host(&self) -> HostId {
        let word = self.peer.load(Ordering::Relaxed);
        HostId::new(if word & PEER_NODE == 0 {
            word as u32
        } else {
            0
        })
    }

    /// Records that, unless the peer has shown a label or another connection has begun.
    #[inline(always)]
    pub fn set_host(&self, state: State, host: HostId) {
        self.replace_host(state, state.0 & SERIAL | u64::from(host.get()));
    }

    /// Writes the word of the peer, if that has no node yet. Returns whether it did.
    fn replace_host(&self, state: State, word: u64) -> bool {
        let before = self.peer.load(Ordering::Relaxed);
        let swap =
            || (self.peer).compare_exchange(before, word, Ordering::Relaxed, Ordering::Relaxed);
        before & (SERIAL | PEER_NODE) == state.0 & SERIAL && swap().is_ok()
    }

    /// The sender of a bare segment, if the peer may send one.
    #[inline(always)]
    pub fn bare_peer(&self, state: State, by_handshake: bool) -> Option<Peer> {
        self.peer()
            .filter(|_| state.has(BOUND) && (by_handshake || state.has(LENIENT)))
    }

    /// The initial sequence numbers, ours first, if both are known.
    #[inline(always)]
    pub fn starts(&self, state: State) -> Option<[u32; 2]> {
        let starts = self.starts.load(Ordering::Relaxed);
        (state.has(OURS) && state.has(THEIRS | CLAIMED))
            .then_some([(starts >> 32) as u32, starts as u32])
    }

    #[inline(always)]
    fn our_start(&self, state: State) -> Option<u32> {
        let starts = self.starts.load(Ordering::Relaxed);
        state.has(OURS).then_some((starts >> 32) as u32)
    }

    /// Records the peer's initial sequence number. `how` says where that comes from.
    #[inline(always)]
    fn learn_start(&self, state: State, theirs: u32, how: u64) -> State {
        // Acquire: if this is a number that the next connection has learned, `is_current` sees that connection.
        let before = self.starts.load(Ordering::Acquire);
        let after = before & !u64::from(u32::MAX) | u64::from(theirs);
        let swap =
            || (self.starts).compare_exchange(before, after, Ordering::AcqRel, Ordering::Relaxed);
        let is_current = || (self.state().0 ^ state.0) & SERIAL == 0;
        if before != after && !(is_current() && swap().is_ok()) {
            return state;
        }
        self.update(state, |state| State(state.0 | how))
            .map_or(state, |[_, after]| after)
    }

    /// The socket sends a segment. `is_again`: it is a retransmission, whose receiver may have lost its state.
    /// `peer_start` asks TCP for the peer's initial sequence number.
    #[inline(always)]
    pub fn send(
        &self,
        segment: &Headers<'_>,
        by_handshake: bool,
        is_again: impl FnOnce() -> bool,
        peer_start: impl FnOnce() -> Option<u32>,
    ) -> (State, Labelling) {
        let mut state = self.state();
        if segment.is_first() {
            let (sender, receiver) = (segment.seq(), None);
            // A call to connect can overtake the end of the connection before, so `begin` is not enough.
            if self.our_start(state) != Some(sender) {
                let bits = OURS | if by_handshake { BY_HANDSHAKE } else { 0 };
                state = self.restart(Role::Active, bits, [sender, 0]);
            }
            let start = by_handshake.then_some(Start { sender, receiver });
            return (state, Labelling::Label(start));
        }
        if state.is_bare() && by_handshake && !is_again() {
            return (state, Labelling::Bare);
        }
        if state.0 & (OURS | THEIRS) == OURS {
            state = peer_start().map_or(state, |theirs| self.learn_start(state, theirs, THEIRS));
        }
        let labelling = match self.starts(state) {
            _ if !by_handshake || state.has(EACH) || !state.has(OURS) => Labelling::Label(None),
            Some([sender, theirs]) => Labelling::Label(Some(Start {
                sender,
                receiver: Some(theirs),
            })),
            None => Labelling::Withheld,
        };
        (state, labelling)
    }

    /// What an arriving segment's label has to cover, if it says that it covers sequence numbers. `None`: they are not known.
    #[inline(always)]
    pub fn expected_start(&self, state: State, segment: &Headers<'_>) -> Option<Start> {
        let (sender, receiver) = match (segment.is_first(), segment.is_syn()) {
            (true, _) => (segment.seq(), None),
            (_, true) => (segment.seq(), Some(self.our_start(state)?)),
            _ => self
                .starts(state)
                .map(|[ours, theirs]| (theirs, Some(ours)))?,
        };
        Some(Start { sender, receiver })
    }

    /// A labelled segment is allowed. Returns whether that has bound the connection.
    ///
    /// # Errors
    /// An earlier one has shown another sender, or another connection has begun.
    #[inline(always)]
    pub fn receive(
        &self,
        state: State,
        label: &Verified,
        segment: &Headers<'_>,
        by_handshake: bool,
    ) -> Result<bool, OtherPeer> {
        let shown = label.seal.label;
        let (none, peer) = (state.0 & SERIAL, peer_word(state, shown.scid, shown.snid));
        let bound = (self.peer).compare_exchange(none, peer, Ordering::Relaxed, Ordering::Relaxed);
        // NAT may lead a connection that was opened by name to a node.
        if bound.is_err_and(|bound| bound != peer && !self.replace_host(state, peer)) {
            return Err(OtherPeer);
        }
        let kind = match (segment.is_first(), segment.is_syn()) {
            (true, _) => Kind::Syn,
            (_, true) => Kind::SynAck,
            _ => Kind::Later,
        };
        let Some([before, after]) = self.update(
            state,
            #[inline(always)]
            |it| it.with_label(label, kind, by_handshake),
        ) else {
            return Ok(false);
        };
        // The next segment may come before TCP has looked at this one.
        if shown.stream && kind == Kind::SynAck && !after.has(THEIRS | CLAIMED) {
            self.learn_start(after, segment.seq(), CLAIMED);
        }
        Ok(after.has(BOUND) && !before.has(BOUND))
    }

    /// A bare segment of [`Self::bare_peer`] that is no SYN is allowed. The peer has our label, or it would send its own.
    #[inline(always)]
    pub fn receive_bare(&self, state: State) {
        if state.has(BY_HANDSHAKE) {
            self.update(state, |state| State(state.0 | BARE));
        }
    }

    /// Caches for a generation that bare segments are allowed.
    #[inline(always)]
    pub fn allow_bare(&self, state: State, generation: u64, sender: Unlabelled) {
        let bits = if sender == Unlabelled::Outside {
            OUTSIDE
        } else {
            0
        };
        self.inbound.set(state.stamp(generation) ^ bits, 0);
    }

    /// The same for segments with the label that [`Self::receive`] has taken. Bare ones are the more frequent, and stay cached.
    #[inline(always)]
    pub fn allow_label(&self, state: State, generation: u64, seal: &Seal) {
        let stamp = state.stamp(generation);
        if self.inbound.stamp() != stamp {
            let bits = label_bits(seal.label.stream, seal.label.epoch);
            self.inbound.set(stamp ^ bits, seal.label.mac);
        }
    }

    /// Whose a bare segment is, if the cache allows it.
    #[inline(always)]
    pub fn allowed_bare(
        &self,
        generation: u64,
        by_handshake: impl FnOnce() -> bool,
    ) -> Option<Unlabelled> {
        let state = self.state();
        match self.inbound.stamp() ^ state.stamp(generation) {
            0 => Some(Unlabelled::Peer),
            OUTSIDE if self.peer().is_none() => Some(Unlabelled::Outside),
            // The rule that has allowed the peer's labelled segments allows its first bare one too.
            bits if bits & !EPOCH == LABEL | STREAM && state.has(BOUND) && by_handshake() => {
                self.receive_bare(state);
                self.allow_bare(state, generation, Unlabelled::Peer);
                Some(Unlabelled::Peer)
            }
            _ => None,
        }
    }

    /// Whether the cache allows a segment with this label that is no SYN.
    #[inline(always)]
    pub fn is_label_allowed(&self, state: State, generation: u64, seal: &Seal) -> bool {
        let label = seal.label;
        let stamp = state.stamp(generation) ^ label_bits(label.stream, label.epoch);
        self.inbound.stamp() == stamp
            && self.inbound.value(stamp) == Some(label.mac)
            && self.peer.load(Ordering::Relaxed) == peer_word(state, label.scid, label.snid)
            && seal.port == state.peer_port()
    }

    /// Caches for a generation that its segments leave for an address that is no node's.
    #[inline(always)]
    pub fn set_outside(&self, state: State, generation: u64) {
        self.outbound.set(state.stamp(generation) ^ OUTSIDE, 0);
    }

    /// Whether that is cached.
    #[inline(always)]
    pub fn is_outside(&self, state: State, generation: u64) -> bool {
        self.outbound.stamp() == state.stamp(generation) ^ OUTSIDE
    }

    /// Caches for a generation the label of its segments that are no SYN.
    #[inline(always)]
    pub fn set_label(&self, state: State, generation: u64, tuple: Tuple, seal: &Seal) {
        let bits = label_bits(seal.label.stream, seal.label.epoch) ^ tuple_bits(tuple);
        (self.outbound).set(state.stamp(generation) ^ bits, seal.label.mac);
    }

    /// The epoch and the MAC of that label, if it is of this kind.
    #[inline(always)]
    pub fn label(
        &self,
        state: State,
        generation: u64,
        tuple: Tuple,
        stream: bool,
    ) -> Option<(u8, u64)> {
        let stamp = self.outbound.stamp();
        let rest = stamp ^ state.stamp(generation) ^ label_bits(stream, 0) ^ tuple_bits(tuple);
        let mac = self.outbound.value(stamp).filter(|_| rest & !EPOCH == 0)?;
        Some(((rest >> EPOCH_SHIFT) as u8, mac))
    }

    /// What a successor needs: the role, the peer, the state's lower half, the sequence numbers, and whether it has ended.
    pub fn to_words(&self) -> [u64; 5] {
        let (state, starts) = (self.state(), self.starts.load(Ordering::Relaxed));
        let peer = (self.peer.load(Ordering::Relaxed) & !SERIAL).rotate_left(32);
        let (role, bits) = (state.role() as u64, u64::from(state.0 as u32));
        [role, peer, bits, starts, state.is_ended().into()]
    }

    /// Takes them.
    pub fn from_words([role, peer, bits, starts, ended]: [u64; 5]) -> Self {
        let ended = if ended != 0 { ENDED } else { 0 };
        Self {
            state: AtomicU64::new(u64::from(bits as u32) | (role & 3) << ROLE_SHIFT | ended),
            starts: AtomicU64::new(starts),
            peer: AtomicU64::new(peer.rotate_left(32) & !SERIAL),
            ..Self::default()
        }
    }
}
