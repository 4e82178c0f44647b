// SPDX-License-Identifier: GPL-2.0

//! What the policy permits, by service. All clients of a service share a line, so a new flow asks the policy only once in a
//! generation. A line holds all that its answer depends on, and losing one only costs time.

use super::records::Ticket;
use crate::engine::counting::Lane;
use crate::engine::{Decision, Peer, Reason, ScId};
use crate::sys::sync::seqcell::SeqCell;

const SETS: usize = 1 << 12;

/// With one line for each hash, two busy services would often evict each other.
static LINES: [[Lane<SeqCell<5>>; 2]; SETS] = [const { [const { Lane(SeqCell::new()) }; 2] }; SETS];

/// What a packet is to the socket that it reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A segment from a client.
    ToListener = 1,
    /// A segment from a server.
    ToConnector,
    /// A datagram from a client.
    Request,
    /// A datagram from a server.
    Reply,
}

/// The key of a line.
#[derive(Clone, Copy)]
pub(crate) struct Service([u64; 3]);

impl Service {
    /// Packets from a zone on a node to the sockets of an owner. `port` is the server's.
    #[inline(always)]
    pub(crate) fn of_packets(
        generation: u64,
        kind: Kind,
        source: Peer,
        owner: ScId,
        port: u16,
    ) -> Self {
        let what = u64::from(source.snid.get()) << 32 | (kind as u64) << 16 | u64::from(port);
        Self([
            generation,
            u64::from(source.scid.0) << 32 | u64::from(owner.0),
            what,
        ])
    }

    /// A zone's calls on the sockets of a ScID.
    #[inline(always)]
    pub(crate) fn of_calls(generation: u64, subject: ScId, target: ScId) -> Self {
        Self([
            generation,
            u64::from(subject.0) << 32 | u64::from(target.0),
            0,
        ])
    }

    #[inline(always)]
    fn lines(&self) -> &'static [Lane<SeqCell<5>>; 2] {
        let [_, zones, what] = self.0;
        let mixed = (zones.rotate_left(23) ^ what).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        // The index is below the table's length.
        &LINES[(mixed >> (u64::BITS - SETS.ilog2())) as usize]
    }

    #[inline(always)]
    fn get(&self) -> Option<[u64; 2]> {
        let [first, second] = self.lines();
        match first.0.behind(&self.0) {
            None => second.0.behind(&self.0),
            found => found,
        }
    }

    #[inline(never)]
    fn set(self, value: [u64; 2]) {
        let ([first, second], [generation, ..]) = (self.lines(), self.0);
        let is_taken = first.0.is(&[generation]) && !first.0.is(&self.0);
        if is_taken { second } else { first }
            .0
            .set_both(self.0, value);
    }

    /// The bits of the socket permissions that have been granted, and need not be logged.
    #[inline(always)]
    pub(crate) fn permissions(&self) -> u16 {
        self.get().map_or(0, |[bits, _]| bits as u16)
    }

    /// Adds one.
    pub(crate) fn grant(self, bit: u16) {
        self.set([(self.permissions() | bit).into(), 0]);
    }

    /// The verdict on its packets, if that is cached.
    #[inline(always)]
    pub(crate) fn permit(&self) -> Option<Permit> {
        self.get().map(|[word, ticket]| Permit {
            word,
            ticket: Ticket(ticket),
        })
    }

    /// Caches it.
    pub(crate) fn set_permit(self, permit: Permit) {
        self.set([permit.word, permit.ticket.0]);
    }

    /// Gives its permit, if it has one, another ticket.
    #[inline(always)]
    pub(crate) fn set_ticket(self, ticket: Ticket) {
        if let Some(permit) = self.permit().filter(|permit| permit.ticket != ticket) {
            self.set_permit(Permit { ticket, ..permit });
        }
    }
}

/// A decision that lets packets pass, be it only in permissive mode or by a staged rule.
#[derive(Clone, Copy)]
pub(crate) struct Permit {
    word: u64,
    /// Where its flows are counted.
    pub(crate) ticket: Ticket,
}

impl Permit {
    const LOGGED: u64 = 1 << 8;
    const NEEDS_TUNNEL: u64 = 1 << 9;

    /// `needs_tunnel`: only if they come through the tunnel.
    pub(crate) fn new(decision: Decision, needs_tunnel: bool) -> Self {
        let flags = if decision.audit { Self::LOGGED } else { 0 }
            | if needs_tunnel { Self::NEEDS_TUNNEL } else { 0 };
        Self {
            word: u64::from(decision.rule) << 32 | flags | u64::from(decision.reason.number()),
            ticket: Ticket::NONE,
        }
    }

    /// The decision.
    pub(crate) fn decision(self) -> Decision {
        let reason = Reason::from_number(self.reason()).unwrap_or(Reason::None);
        Decision {
            permit: true,
            audit: self.is_logged(),
            rule: (self.word >> 32) as u32,
            reason,
        }
    }

    /// The number of its reason.
    #[inline(always)]
    pub(crate) fn reason(self) -> u32 {
        (self.word as u8).into()
    }

    /// Whether each flow is logged.
    #[inline(always)]
    pub(crate) fn is_logged(self) -> bool {
        self.word & Self::LOGGED != 0
    }

    /// Itself, if it holds whichever way the packets come.
    #[inline(always)]
    pub(crate) fn without_tunnel(self) -> Option<Self> {
        (self.word & Self::NEEDS_TUNNEL == 0).then_some(self)
    }
}
