// SPDX-License-Identifier: GPL-2.0

//! The verdict table, which caches the policy's permits by service. All clients of a service share
//! one entry, so the policy is evaluated only once in each generation. An entry's key includes all
//! that its verdict depends on, and an eviction only costs time.

use super::records::Ticket;
use crate::engine::counting::Lane;
use crate::engine::{Decision, Peer, Reason, ScId};
use crate::sys::sync::seqcell::SeqCell;

const SETS: usize = 1 << 12;

/// The verdict table has two entries for each hash. With one, two busy services would often evict
/// each other.
static LINES: [[Lane<SeqCell<5>>; 2]; SETS] = [const { [const { Lane(SeqCell::new()) }; 2] }; SETS];

/// The direction of a packet relative to the socket that receives it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A TCP segment from a client to a server.
    ToListener = 1,
    /// A TCP segment from a server to its client.
    ToConnector,
    /// A datagram from a client to a server.
    Request,
    /// A datagram from a server to its client.
    Reply,
}

/// The key of an entry in the verdict table.
#[derive(Clone, Copy)]
pub(crate) struct Service([u64; 3]);

impl Service {
    /// Returns the key for packets from a zone on a node to the sockets of `owner`. `port` is the
    /// server's.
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

    /// Returns the key for a zone's system calls on sockets with the ScID `target`.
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
        // Cannot panic: the shift keeps the index within the table.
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

    /// Returns the bits of the socket permissions that are cached as granted and need no logging.
    #[inline(always)]
    pub(crate) fn permissions(&self) -> u16 {
        self.get().map_or(0, |[bits, _]| bits as u16)
    }

    /// Caches one more socket permission as granted.
    pub(crate) fn grant(self, bit: u16) {
        self.set([(self.permissions() | bit).into(), 0]);
    }

    /// Returns the cached permit for this service's packets, if there is one.
    #[inline(always)]
    pub(crate) fn permit(&self) -> Option<Permit> {
        self.get().map(|[word, ticket]| Permit {
            word,
            ticket: Ticket(ticket),
        })
    }

    /// Caches the permit for this service's packets.
    pub(crate) fn set_permit(self, permit: Permit) {
        self.set([permit.word, permit.ticket.0]);
    }

    /// Stores a new flow record ticket with the service's permit, if a permit is cached.
    #[inline(always)]
    pub(crate) fn set_ticket(self, ticket: Ticket) {
        if let Some(permit) = self.permit().filter(|permit| permit.ticket != ticket) {
            self.set_permit(Permit { ticket, ..permit });
        }
    }
}

/// A cached decision that lets packets pass, possibly only because of permissive mode or a staged
/// rule.
#[derive(Clone, Copy)]
pub(crate) struct Permit {
    word: u64,
    /// The handle to the record in which the service's flows are counted.
    pub(crate) ticket: Ticket,
}

impl Permit {
    const LOGGED: u64 = 1 << 8;
    const NEEDS_TUNNEL: u64 = 1 << 9;

    /// Packs a decision for the verdict table. With `needs_tunnel`, it holds only for packets that
    /// come through the tunnel.
    pub(crate) fn new(decision: Decision, needs_tunnel: bool) -> Self {
        let flags = if decision.audit { Self::LOGGED } else { 0 }
            | if needs_tunnel { Self::NEEDS_TUNNEL } else { 0 };
        Self {
            word: u64::from(decision.rule) << 32 | flags | u64::from(decision.reason.number()),
            ticket: Ticket::NONE,
        }
    }

    /// Unpacks the cached decision.
    pub(crate) fn decision(self) -> Decision {
        let reason = Reason::from_number(self.reason()).unwrap_or(Reason::None);
        Decision {
            permit: true,
            audit: self.is_logged(),
            rule: (self.word >> 32) as u32,
            reason,
        }
    }

    /// Returns the number of the decision's reason.
    #[inline(always)]
    pub(crate) fn reason(self) -> u32 {
        (self.word as u8).into()
    }

    /// Whether each flow that this permit allows must be logged.
    #[inline(always)]
    pub(crate) fn is_logged(self) -> bool {
        self.word & Self::LOGGED != 0
    }

    /// Returns the permit, unless it holds only for packets that come through the tunnel.
    #[inline(always)]
    pub(crate) fn without_tunnel(self) -> Option<Self> {
        (self.word & Self::NEEDS_TUNNEL == 0).then_some(self)
    }
}
