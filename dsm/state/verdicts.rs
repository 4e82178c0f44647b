// SPDX-License-Identifier: GPL-2.0

//! The verdict table, which caches the policy's decisions to allow traffic. All connections from
//! one zone and node to one service share an entry, so the policy is evaluated only once until the
//! caches are invalidated. An entry's key includes all that the decision depends on, so an eviction
//! only costs another evaluation.
//!
//! All accounts of a class share their entries, so that thousands of them do not evict each other.
//! Two different accounts of one class keep their own ScIDs, because the class at both ends stands
//! for an account and itself. So does an account in quarantine.

use super::records::Ticket;
use crate::engine::counting::Lane;
use crate::engine::{Decision, Peer, Policy, Reason, ScId};
use crate::sys::sync::seqcell::SeqCell;

const SETS: usize = 1 << 12;

/// The table of cached policy decisions. It is two-way set-associative, so that two busy services
/// with the same hash do not keep evicting each other.
static LINES: [[Lane<SeqCell<5>>; 2]; SETS] = [const { [const { Lane(SeqCell::new()) }; 2] }; SETS];

/// Whether a received packet is TCP or UDP, and whether it goes from a client to a server or from a
/// server to its client.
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

/// The key of a cached policy decision, either on packets to one service or on a zone's socket
/// calls.
#[derive(Clone, Copy)]
pub(crate) struct Service([u64; 3]);

impl Service {
    const OF_ACCOUNTS: u64 = 1 << 24;

    /// Returns the cache key for the policy's decision on packets from `source`, a zone on a node,
    /// to the sockets of the zone `owner`. `port` is the server's port, also for replies.
    #[inline(always)]
    pub(crate) fn of_packets(
        generation: u64,
        policy: Option<&Policy<'_>>,
        kind: Kind,
        source: Peer,
        owner: ScId,
        port: u16,
    ) -> Self {
        let what = u64::from(source.snid.get()) << 32 | (kind as u64) << 16 | u64::from(port);
        Self::new(generation, policy, (source.scid, owner), what)
    }

    /// Returns the cache key for the policy's decisions on system calls that the zone `subject`
    /// makes on sockets that count as the zone `target`'s.
    #[inline(always)]
    pub(crate) fn of_calls(
        generation: u64,
        policy: Option<&Policy<'_>>,
        [subject, target]: [ScId; 2],
    ) -> Self {
        Self::new(generation, policy, (subject, target), 0)
    }

    /// `policy` must be the one that decides, and may be `None` if that has no accounts. A new policy
    /// is in use for a moment before the generation rises, and may have other accounts, so a shared
    /// key has the policy's version too.
    #[inline(always)]
    fn new(generation: u64, policy: Option<&Policy<'_>>, zones: (ScId, ScId), what: u64) -> Self {
        let ((one, other), what) = match policy {
            Some(policy) => match policy.meta().accounts().classes(zones.0, zones.1) {
                Ok(classes)
                    if classes != zones
                        && !policy.quarantine().names(zones.0)
                        && !policy.quarantine().names(zones.1) =>
                {
                    (
                        classes,
                        what | Self::OF_ACCOUNTS | policy.meta().version() << 48,
                    )
                }
                _ => (zones, what),
            },
            None => (zones, what),
        };
        Self([
            generation,
            u64::from(one.0) << 32 | u64::from(other.0),
            what,
        ])
    }

    /// Whether accounts share this key for packets. Each has its own flow counter, so the entry
    /// holds no ticket.
    #[inline(always)]
    pub(crate) fn is_of_accounts(&self) -> bool {
        let [.., what] = self.0;
        what & Self::OF_ACCOUNTS != 0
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

    /// Adds `bit`, which stands for one socket operation such as connecting, to the operations that
    /// are cached as allowed under this key.
    pub(crate) fn grant(self, bit: u16) {
        self.set([(self.permissions() | bit).into(), 0]);
    }

    /// Returns the cached decision that allows the packets described by this key, if there is one.
    #[inline(always)]
    pub(crate) fn permit(&self) -> Option<Permit> {
        self.get().map(|[word, ticket]| Permit {
            word,
            ticket: Ticket(ticket),
        })
    }

    /// Caches a decision that allows the packets described by this key.
    pub(crate) fn set_permit(self, permit: Permit) {
        self.set([permit.word, permit.ticket.0]);
    }

    /// Stores `ticket` with the decision that is cached under this key. It refers to the counter of
    /// the flows that the decision allows, so that later flows can be counted without a lookup.
    /// Does nothing if no decision is cached, or if accounts share it.
    #[inline(always)]
    pub(crate) fn set_ticket(self, ticket: Ticket) {
        let is_due = |permit: &Permit| permit.ticket != ticket && !self.is_of_accounts();
        if let Some(permit) = self.permit().filter(is_due) {
            self.set_permit(Permit { ticket, ..permit });
        }
    }
}

/// A cached decision that lets packets pass. This includes packets that pass only because the node
/// is in permissive mode, or because the rule that denies them is staged (logged but not enforced).
#[derive(Clone, Copy)]
pub(crate) struct Permit {
    word: u64,
    /// The handle of the counter in which the flows that this decision allows are counted for the
    /// manager.
    pub(crate) ticket: Ticket,
}

impl Permit {
    const LOGGED: u64 = 1 << 8;
    const NEEDS_TUNNEL: u64 = 1 << 9;

    /// Packs a decision to allow packets into the form in which it is cached. With `needs_tunnel`,
    /// the decision holds only for packets that arrive through the WireGuard tunnel.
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

    /// Returns the number of the [`Reason`] why the packets would have been denied, as in
    /// permissive mode, where denials are only logged. It is that of `Reason::None` if the policy
    /// allows them.
    #[inline(always)]
    pub(crate) fn reason(self) -> u32 {
        (self.word as u8).into()
    }

    /// Whether each flow that this cached decision allows must be logged.
    #[inline(always)]
    pub(crate) fn is_logged(self) -> bool {
        self.word & Self::LOGGED != 0
    }

    /// Returns this cached decision, unless it needs the WireGuard tunnel and the packet is not
    /// known to have arrived through it.
    #[inline(always)]
    pub(crate) fn filter_tunnel(self, is_from_tunnel: impl FnOnce() -> bool) -> Option<Self> {
        (self.word & Self::NEEDS_TUNNEL == 0 || is_from_tunnel()).then_some(self)
    }
}
