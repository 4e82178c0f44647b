// SPDX-License-Identifier: GPL-2.0

//! Tracks UDP [flows](crate::engine::flow::udp), each of which is the traffic between one socket
//! and one remote address and port. A socket's first flow is stored with the socket's own state,
//! and all further flows share one hash table.
//!
//! A datagram that a cached verdict allows does not reset the idle timer of a socket's first flow.
//! All cached verdicts are invalidated once a minute, and the next datagram then resets it.

use super::clock;
use super::sockets::{self, Flow, Udp};
use crate::counters::{self, Event as Counted};
use crate::engine::counting;
use crate::engine::flow::udp::{Aging, Endpoint, Event, Fate, Side, UdpFlow};
use crate::engine::outside::Address;
use crate::sys::handover::{kind, Record, Sink, Table};
use crate::sys::sync::ptrmap::{self, Held, Object, PtrMap};
use crate::sys::sync::size::Size;
use crate::sys::{count, params, prf};
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use kernel::prelude::*;

/// The wildcard that is stored as the remote address when a socket sends to a multicast or
/// broadcast group, because any member of the group may reply.
const ANYWHERE: Address = Address(0, 0);

/// The state of a UDP socket's traffic with one peer, in the hash table that all sockets share. The
/// table key is the peer's hash XORed with the socket's unique ID, so if both the table key and the
/// stored peer match, the entry belongs to the right socket.
struct Further {
    flow: Flow,
    /// The kernel address of the UDP socket that this flow belongs to.
    socket: usize,
}

const BUCKETS: usize = 1 << 17;
static FURTHER: PtrMap<Further, BUCKETS> = PtrMap::new(Size::Flows);
static SEED: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Seeds the flow table's hash with random numbers. Called before any hook runs.
pub(crate) fn init() {
    const { assert!(ptrmap::entry_bytes::<Further>() <= params::FLOW_BYTES) };
    SEED.iter()
        .for_each(|word| word.store(prf::random(), Relaxed));
}

/// Frees the table of UDP flows. Called at unload, after all hooks have stopped.
pub(crate) fn exit() {
    FURTHER.destroy();
}

#[inline(always)]
fn key(udp: &Udp, (address @ Address(high, low), port): Endpoint) -> usize {
    let seed = [SEED[0].load(Relaxed), SEED[1].load(Relaxed)];
    let hash = match address.is_ipv4() {
        true => counting::hash(seed, &[u64::from(port) << 48 | low]),
        false => counting::hash(seed, &[high, low, port.into()]),
    };
    (hash ^ udp.id) as usize
}

/// Returns the UDP flow that the shared table stores under the hash of a socket and a peer. Hashes
/// can collide, so the caller must check that the returned flow has this peer.
#[inline(always)]
pub(crate) fn candidate<'a>(udp: &Udp, peer: Endpoint, held: &'a Held<'_>) -> Option<&'a Flow> {
    match udp.has_further.load(Relaxed) {
        true => Some(&FURTHER.get(key(udp, peer), held)?.flow),
        false => None,
    }
}

/// Looks up a UDP socket's flow with a peer in the table that all sockets share. The flow with the
/// socket's first peer is stored in the socket's own state, so this function does not find it.
#[inline(always)]
pub(crate) fn further<'a>(udp: &Udp, peer: Endpoint, held: &'a Held<'_>) -> Option<&'a Flow> {
    candidate(udp, peer, held).filter(|flow| flow.state.is_with(peer))
}

/// Looks up a UDP socket's flow with a peer, first in the socket's own state and then in the table
/// that all sockets share.
#[inline(always)]
pub(crate) fn find<'a>(udp: &'a Udp, peer: Endpoint, held: &'a Held<'_>) -> Option<&'a Flow> {
    if udp.first.state.is_with(peer) {
        Some(&udp.first)
    } else {
        further(udp, peer, held)
    }
}

/// A UDP socket and one peer, with the state of the flow between them.
#[derive(Clone, Copy)]
pub(crate) struct Pair<'a> {
    udp: &'a Udp,
    address: Address,
    port: u16,
    /// The flow between the socket and the peer, if there is one.
    pub(crate) flow: Option<&'a Flow>,
    /// Whether the local UDP socket is the client or the server towards this peer, if that is
    /// known.
    pub(crate) side: Option<Side>,
}

impl<'a> Pair<'a> {
    /// Looks up the flow between a socket and a peer. Any context.
    #[inline(always)]
    pub(crate) fn of(udp: &'a Udp, peer: Endpoint, held: &'a Held<'_>) -> Self {
        Self::with(udp, peer, candidate(udp, peer, held))
    }

    /// Looks up the UDP flow between a socket and a peer, for a caller that has already searched
    /// the shared flow table with [`candidate`] and passes the result.
    #[inline(always)]
    pub(crate) fn with(
        udp: &'a Udp,
        (address, port): Endpoint,
        candidate: Option<&'a Flow>,
    ) -> Self {
        let flow = match candidate {
            _ if udp.first.state.is_with((address, port)) => Some(&udp.first),
            Some(flow) if flow.state.is_with((address, port)) => Some(flow),
            _ => None,
        };
        let side = flow.and_then(|flow| flow.state.side(clock::now()));
        Self {
            udp,
            address,
            port,
            flow,
            side,
        }
    }

    /// Whether the socket has sent to a multicast or broadcast group on the peer's port number. If
    /// so, a datagram from this peer may be a group member's reply.
    #[inline(always)]
    pub(crate) fn has_asked_group(&self, held: &Held<'_>) -> bool {
        self.udp.has_groups.load(Relaxed) && is_groups_client(self.udp, self.port, held)
    }

    /// Updates the state of the UDP flow between the socket and the peer after a datagram was sent,
    /// received or denied. Creates the flow if needed, and returns it if it now exists.
    #[inline(always)]
    pub(crate) fn apply(&self, event: Event, held: &'a Held<'_>) -> Option<&'a Flow> {
        let flow = match self.flow {
            Some(flow) => flow,
            None if event.apply(self.side).or(self.side).is_none() => return None,
            None if self.udp.first.state.claim((self.address, self.port)) => &self.udp.first,
            None => insert(self.udp, self.address, self.port, event, held)?,
        };
        flow.state.apply(event, self.side, clock::now());
        if event.apply(self.side).is_none() {
            // After this event, the socket is neither the client nor the server of this peer. Clear
            // the cached verdicts, so that the next datagram is checked against the policy, which
            // determines the socket's role again.
            flow.forget_verdicts();
        }
        Some(flow)
    }
}

#[cold]
fn is_groups_client(udp: &Udp, port: u16, held: &Held<'_>) -> bool {
    Pair::of(udp, (ANYWHERE, port), held).side == Some(Side::Client)
}

/// Records that a socket sends to a multicast or broadcast group on this port.
#[cold]
pub(crate) fn sends_to_group(udp: &Udp, port: u16, held: &Held<'_>) {
    udp.has_groups.store(true, Relaxed);
    Pair::of(udp, (ANYWHERE, port), held).apply(Event::SendToGroup, held);
}

#[inline(never)]
fn insert<'a>(
    udp: &Udp,
    address: Address,
    port: u16,
    event: Event,
    held: &'a Held<'_>,
) -> Option<&'a Flow> {
    let (peer, key) = ((address, port), key(udp, (address, port)));
    if !udp.has_further.load(Relaxed) {
        udp.has_further.store(true, Relaxed);
    }
    let has_room = Size::Flows.estimate() < params::flows() || evict_near(key, event);
    let entry = || Further {
        flow: Flow::new(UdpFlow::of(peer, clock::now())),
        socket: udp.key,
    };
    let entry = if has_room {
        FURTHER.get_or_insert(key, entry, held)
    } else {
        None
    };
    let flow = entry
        .map(|entry| &entry.flow)
        .filter(|flow| flow.state.is_with(peer));
    if flow.is_none() {
        counters::add(Counted::FlowsEvicted);
    }
    flow
}

/// Makes room in the full UDP flow table by evicting a long-idle flow from the hash bucket of `key`
/// or from one of the next buckets. Returns whether a flow was evicted.
#[cold]
fn evict_near(key: usize, event: Event) -> bool {
    let (first, now, mut oldest) = (FURTHER.index(key), clock::now(), None);
    // Search up to 16 hash buckets for a flow to evict, because many buckets are empty if the limit
    // on flows is low.
    for index in first..first + 16 {
        FURTHER.with_bucket(index % BUCKETS, |object, Further { flow, .. }| {
            oldest = oldest.max(
                event
                    .displaces(flow.state.side(now))
                    .then(|| (flow.state.idle(now), object.key())),
            );
        });
        if let Some((_, key)) = oldest {
            counters::add(Counted::FlowsEvicted);
            return FURTHER.remove(key);
        }
    }
    false
}

/// Removes the UDP flows that have expired or whose socket is gone. If the flow table is nearly
/// full, also evicts idle flows early. Called once a second; sleeps.
pub(crate) fn age(now: u32) {
    /// An estimate of the number of UDP flows in which the local socket is the client. Each call of
    /// `age` extrapolates it from the part of the table that it scans, for the next call.
    static CLIENTS: AtomicU64 = AtomicU64::new(0);
    let aging = Aging::new(now, Size::Flows.estimate(), params::flows());
    // Evict a local client's flow early only if there are many such flows, so that a flood of
    // incoming requests that fills the table does not shorten its lifetime.
    let of_clients = Aging::new(now, CLIENTS.load(Relaxed) * 2, params::flows());
    let fate = |key_of_flow, Further { flow, socket }: &Further| {
        let is_owner = |udp: &Udp| key(udp, flow.state.peer()) == key_of_flow;
        match aging.fate(&flow.state) {
            _ if !ptrmap::read(|held| sockets::udp_at(*socket, held).is_some_and(is_owner)) => {
                Fate::Expired
            }
            Fate::Evicted if flow.state.side(now) == Some(Side::Client) => {
                of_clients.fate(&flow.state)
            }
            fate => fate,
        }
    };
    let mut clients = 0;
    let choose = |object: &Object<'_>, entry: &Further| {
        let fate = fate(object.key(), entry);
        clients +=
            usize::from(fate == Fate::Kept && entry.flow.state.side(now) == Some(Side::Client));
        (fate != Fate::Kept).then(|| (object.key(), fate))
    };
    FURTHER.pick(aging.buckets(BUCKETS), choose, |(key, chosen)| {
        if FURTHER.remove_if(key, |entry| fate(key, entry) == chosen) && chosen == Fate::Evicted {
            counters::add(Counted::FlowsEvicted);
        }
    });
    CLIENTS.store(
        (clients * BUCKETS / aging.buckets(BUCKETS).len().max(1)) as u64,
        Relaxed,
    );
}

/// Passes the UDP flow table to the new module during an upgrade. Flows keep their table keys, so
/// both modules must use the same hash function `key`. Flows that do not fit are dropped, because
/// remote traffic controls the table's size and must not make an upgrade fail or stall.
pub(crate) struct Passed;

impl Table for Passed {
    fn reserve(&self, count: u64) -> Result {
        FURTHER.reserve(count)
    }

    fn export(&self, kind: u32, sink: &mut Sink) {
        let mut count = 0;
        for index in 0..BUCKETS {
            if count < 1 << 18 {
                FURTHER.with_bucket(index, |object, Further { flow, socket }| {
                    let [state, idle, high, low] = flow.state.to_words(clock::now());
                    sink.put(
                        kind,
                        &[object.key() as u64, *socket as u64, state, idle, high, low],
                        &[],
                    );
                    count += 1;
                });
            }
        }
    }

    fn import(&self, record: &Record<'_>) -> Result {
        let [key, socket, state @ ..] = record.first::<6>();
        let entry = Further {
            flow: Flow::new(UdpFlow::from_words(state, clock::now())),
            socket: socket as usize,
        };
        FURTHER.adopt(key as usize, entry).or(Ok(()))
    }
}

/// Passes the secret hash seeds of the UDP flow table, its size limit and its current number of
/// flows to the new module during an upgrade.
pub(crate) fn export(sink: &mut Sink) {
    let [a, b] = SEED.each_ref().map(|word| word.load(Relaxed));
    // The first three words are unused.
    let words = [0, 0, 0, a, b, params::flows(), Size::Flows.exact()];
    sink.put(kind::FLOW_KEYS, &words, &[]);
}

/// Restores what the old module's [`export`] passes on during an upgrade.
pub(crate) fn import(record: &Record<'_>) {
    let [_, _, _, a, b, limit, flows] = record.first();
    SEED.iter()
        .zip([a, b])
        .for_each(|(to, from)| to.store(from, Relaxed));
    params::set_flows(limit);
    count::add_many(
        Counted::FlowsEvicted as u32,
        flows.saturating_sub(Size::Flows.exact()),
    );
}
