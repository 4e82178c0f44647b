// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which end of a UDP flow is its client, so that a reply can be told from a request.
//!
//! The first permitted datagram decides, and datagrams of either end keep the flow alive. If a server's answers counted as
//! requests, a client that a new rule denies could go on as if it replied to them. A flow's state proves only that a
//! datagram went the other way: whether its rule still allows it is checked for the reply.
//!
//! Time is in seconds, on a clock that may wrap around.

use super::super::outside::Address;
use core::ops::Range;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// The time after which an idle flow expires.
pub const LIFETIME: u32 = 180;
/// The same while the table of flows is crowded.
pub const SHORT_LIFETIME: u32 = 32;

/// A peer's address and port.
pub type Endpoint = (Address, u16);

/// Which end of a flow the local socket is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// It has sent first.
    Client,
    /// Its peer has.
    Server,
}

/// What a socket does with a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// It sends one.
    Send,
    /// It sends one to a group, whose members may all answer.
    SendToGroup,
    /// One that it has sent is refused before it leaves the node.
    SendRefused,
    /// It receives one that a rule allows as a request.
    Receive,
    /// It receives one that is allowed as a reply.
    ReceiveReply,
    /// One arrives that no rule allows.
    ReceiveRefused,
}

impl Event {
    /// The flow's side afterwards; `None` if there is no flow.
    #[inline(always)]
    pub fn apply(self, side: Option<Side>) -> Option<Side> {
        match self {
            Self::Send => side.or(Some(Side::Client)),
            Self::Receive => side.or(Some(Side::Server)),
            Self::SendToGroup | Self::ReceiveReply => Some(Side::Client),
            // The refused end is no longer the client, so the other may become that.
            Self::SendRefused => side.filter(|side| *side != Side::Client),
            Self::ReceiveRefused => side.filter(|side| *side != Side::Server),
        }
    }

    /// Whether it keeps a flow from expiring.
    #[inline(always)]
    fn renews(self) -> bool {
        !matches!(self, Self::SendRefused | Self::ReceiveRefused)
    }

    /// Whether its new flow may take the place of one with this side in a full table. A flood of requests must not evict
    /// the flows of this node's clients.
    pub fn displaces(self, side: Option<Side>) -> bool {
        self != Self::Receive || side != Some(Side::Client)
    }
}

/// A socket's flow with one peer.
#[derive(Debug, Default)]
pub struct UdpFlow {
    /// Zero until it has a peer. Then the bits below, and the peer's port.
    state: AtomicU32,
    /// When it was last used.
    used: AtomicU32,
    /// Written once, between `CLAIMED` and `READY`.
    address: [AtomicU64; 2],
    /// For each direction, the period in which it was last counted and as what.
    counted: [AtomicU32; 2],
}

// A format between modules.
const CLAIMED: u32 = 1 << 31;
const READY: u32 = 1 << 30;
const CLIENT: u32 = 1 << 17;
const SERVER: u32 = 1 << 16;

impl UdpFlow {
    /// One with this peer, and without a side.
    #[inline(always)]
    pub fn of((Address(high, low), port): Endpoint, now: u32) -> Self {
        Self::from_words([(READY | u32::from(port)).into(), 0, high, low], now)
    }

    /// Gives it a peer, unless it has one. Returns whether it did.
    #[inline(always)]
    pub fn claim(&self, (Address(a, b), port): Endpoint) -> bool {
        let claim =
            || (self.state).compare_exchange(0, CLAIMED, Ordering::Relaxed, Ordering::Relaxed);
        let is_claimed = !self.is_claimed() && claim().is_ok();
        if is_claimed {
            let [high, low] = &self.address;
            high.store(a, Ordering::Relaxed);
            low.store(b, Ordering::Relaxed);
            self.state.store(READY | u32::from(port), Ordering::Release);
        }
        is_claimed
    }

    /// Whether it has a peer, or is getting one.
    #[inline(always)]
    pub fn is_claimed(&self) -> bool {
        self.state.load(Ordering::Relaxed) != 0
    }

    /// Whether this is its peer.
    #[inline(always)]
    pub fn is_with(&self, (Address(a, b), port): Endpoint) -> bool {
        let [high, low] = &self.address;
        self.state.load(Ordering::Acquire) & (READY | 0xFFFF) == READY | u32::from(port)
            && low.load(Ordering::Relaxed) == b
            && high.load(Ordering::Relaxed) == a
    }

    /// Its peer, if it was made with one.
    pub fn peer(&self) -> Endpoint {
        let [state, _, high, low] = self.to_words(0);
        (Address(high, low), state as u16)
    }

    /// For how long it has been idle.
    #[inline(always)]
    pub fn idle(&self, now: u32) -> u32 {
        // Another processor may have seen the next second.
        (now.wrapping_sub(self.used.load(Ordering::Acquire)) as i32).max(0) as u32
    }

    /// The socket's side, unless the flow has expired.
    #[inline(always)]
    pub fn side(&self, now: u32) -> Option<Side> {
        // `apply` writes the side and then the time. Reading them in that order could revive an expired side.
        if self.idle(now) >= LIFETIME {
            return None;
        }
        match self.state.load(Ordering::Relaxed) & (CLIENT | SERVER) {
            CLIENT => Some(Side::Client),
            SERVER => Some(Side::Server),
            _ => None,
        }
    }

    /// Applies an event to a flow that has a peer. `before` is the side that the caller has acted on.
    #[inline(always)]
    pub fn apply(&self, event: Event, before: Option<Side>, now: u32) {
        let side = match event.apply(before) {
            // Another processor may just have given it a side.
            None if before.is_none() => return,
            Some(Side::Client) => CLIENT,
            Some(Side::Server) => SERVER,
            None => 0,
        };
        let state = self.state.load(Ordering::Relaxed);
        if state & (CLIENT | SERVER) != side {
            // Release: this store also carries `READY`, which publishes the address.
            (self.state).store(state & !(CLIENT | SERVER) | side, Ordering::Release);
        }
        if event.renews() {
            self.renew(now);
        }
    }

    /// A datagram has passed by a cached verdict.
    #[inline(always)]
    pub fn renew(&self, now: u32) {
        if self.used.load(Ordering::Relaxed) != now {
            self.used.store(now, Ordering::Release);
        }
    }

    /// Whether a datagram counts as a new flow; `None` if it has been recorded in this period. `kind` is a hash of its sender
    /// and its verdict, because another zone may take over the peer's port.
    #[inline(always)]
    pub fn count(&self, is_inbound: bool, period: u16, kind: u16) -> Option<bool> {
        let [inbound, outbound] = &self.counted;
        let counted = if is_inbound { inbound } else { outbound };
        let now = u32::from(period) << 16 | u32::from(kind | 1);
        let since = now.wrapping_sub(counted.load(Ordering::Relaxed));
        (since != 0).then(|| {
            counted.store(now, Ordering::Relaxed);
            since != 1 << 16
        })
    }

    /// What a successor needs: its state, for how long it has been idle, and its peer's address.
    pub fn to_words(&self, now: u32) -> [u64; 4] {
        let [high, low] = self
            .address
            .each_ref()
            .map(|word| word.load(Ordering::Relaxed));
        [
            self.state.load(Ordering::Acquire).into(),
            self.idle(now).into(),
            high,
            low,
        ]
    }

    /// Takes them. Zeros make a flow without a peer.
    #[inline(always)]
    pub fn from_words([state, idle, high, low]: [u64; 4], now: u32) -> Self {
        Self {
            state: AtomicU32::new(state as u32),
            used: AtomicU32::new(now.wrapping_sub(idle as u32)),
            address: [AtomicU64::new(high), AtomicU64::new(low)],
            ..Self::default()
        }
    }
}

/// What becomes of a flow in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It stays.
    Kept,
    /// Its time is over.
    Expired,
    /// It goes early, to keep the table below its limit.
    Evicted,
}

/// One second's work on the table of flows. A crowded table keeps a flow for [`SHORT_LIFETIME`] after its last datagram,
/// and at most 4 seconds more. With answers 30 seconds late, its limit must thus hold the new flows of 66 seconds.
#[derive(Clone, Copy, Debug)]
pub struct Aging {
    now: u32,
    is_crowded: bool,
}

impl Aging {
    /// That for a table with so many flows.
    pub fn new(now: u32, flows: u64, limit: u64) -> Self {
        let is_crowded = flows > limit.saturating_sub(limit / 4);
        Self { now, is_crowded }
    }

    /// Which of so many buckets to visit. Their number is a multiple of 32.
    pub fn buckets(self, all: usize) -> Range<usize> {
        let (turn, each) = match self.is_crowded {
            true => (self.now % 4, all / 4),
            false => (self.now % 32, all / 32),
        };
        let first = each.wrapping_mul(turn as usize);
        first..first.wrapping_add(each)
    }

    /// What becomes of a flow there.
    #[inline]
    pub fn fate(self, flow: &UdpFlow) -> Fate {
        match flow.idle(self.now) {
            LIFETIME.. => Fate::Expired,
            SHORT_LIFETIME.. if self.is_crowded => Fate::Evicted,
            _ => Fate::Kept,
        }
    }
}
