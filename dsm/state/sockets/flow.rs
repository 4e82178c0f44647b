// SPDX-License-Identifier: GPL-2.0

//! A UDP flow with its cached verdicts. Each cache key includes everything that its verdict depends
//! on, including the generation. An IPv4 key includes the peer's address; an IPv6 key does not, so
//! it is valid only for the flow's own peer.

use crate::engine::flow::udp::UdpFlow;
use crate::engine::packet::{Ends, LabelWords, Tuple};
use crate::sys::sync::seqcell::SeqCell;
use core::sync::atomic::{AtomicU64, Ordering};

/// The label value that means a datagram has no label.
pub(crate) const NO_LABEL: LabelWords = [0; 3];
/// A bit that is flipped in a cache key's generation, to distinguish IPv6 from IPv4, and sending to
/// a group from sending to one peer.
const OTHER_KIND: u64 = 1 << 47;

/// A UDP flow's state, with its caches for send calls, incoming datagrams and the outgoing label.
#[derive(Default)]
pub(crate) struct Flow {
    /// The flow's peer, the local socket's side, and the time of last use.
    pub(crate) state: UdpFlow,
    sent: AtomicU64,
    inbound: SeqCell<6>,
    outbound: SeqCell<6>,
}

/// The addresses and ports of a datagram.
#[derive(Clone, Copy)]
pub(crate) enum Datagram {
    /// The addresses and ports of an IPv4 datagram.
    V4(Ends),
    /// The addresses and ports of an IPv6 datagram, and its next-header number.
    V6(Tuple, u8),
}

#[inline(always)]
fn inbound4(generation: u64, ends: Ends, [a, b, c]: LabelWords) -> [u64; 5] {
    [
        generation,
        a,
        b,
        ends.addrs,
        u64::from(ends.ports) << 32 | c,
    ]
}

#[inline(always)]
fn inbound6(
    generation: u64,
    Tuple {
        daddr: [high, low],
        ports,
        ..
    }: Tuple,
    next: u8,
    [a, b, c]: LabelWords,
) -> [u64; 6] {
    [
        generation ^ OTHER_KIND ^ u64::from(next) << 37 ^ u64::from(ports) << 48,
        high,
        low,
        a,
        b,
        c,
    ]
}

#[inline(always)]
fn outbound(generation: u64, datagram: Datagram) -> [u64; 3] {
    match datagram {
        Datagram::V4(ends) => [generation, ends.addrs, ends.ports.into()],
        Datagram::V6(
            Tuple {
                saddr: [high, low],
                ports,
                ..
            },
            _,
        ) => [
            generation ^ OTHER_KIND ^ u64::from(ports >> 16) << 48,
            high,
            low,
        ],
    }
}

#[inline(always)]
fn call(generation: u64, port: u16, to_group: bool) -> u64 {
    generation ^ u64::from(port) << 48 ^ if to_group { OTHER_KIND } else { 0 }
}

impl Flow {
    /// Creates a flow in this state, with empty caches.
    #[inline(always)]
    pub(crate) fn new(state: UdpFlow) -> Self {
        Self {
            state,
            ..Self::default()
        }
    }

    /// Whether the flow has cached that the socket's owner may send to the peer from this port.
    #[inline(always)]
    pub(crate) fn may_send(&self, generation: u64, port: u16, to_group: bool) -> bool {
        self.sent.load(Ordering::Relaxed) == call(generation, port, to_group)
    }

    /// Caches that the socket's owner may send to the peer from this port.
    #[inline(always)]
    pub(crate) fn allow_send(&self, generation: u64, port: u16, to_group: bool) {
        self.sent
            .store(call(generation, port, to_group), Ordering::Relaxed);
    }

    /// Whether the flow has cached that a datagram with these addresses and this label may be
    /// received.
    #[inline(always)]
    pub(crate) fn may_arrive(
        &self,
        generation: u64,
        datagram: Datagram,
        label: LabelWords,
    ) -> bool {
        match datagram {
            Datagram::V4(ends) => self.inbound.is(&inbound4(generation, ends, label)),
            Datagram::V6(tuple, next) => self.inbound.is(&inbound6(generation, tuple, next, label)),
        }
    }

    /// Caches that a datagram with these addresses and this label may be received.
    #[inline(always)]
    pub(crate) fn allow_arrival(&self, generation: u64, datagram: Datagram, label: LabelWords) {
        match datagram {
            Datagram::V4(ends) => self.inbound.set_both(inbound4(generation, ends, label), []),
            Datagram::V6(tuple, next) => self
                .inbound
                .set_both(inbound6(generation, tuple, next, label), []),
        }
    }

    /// Clears the cached verdicts for sending and receiving, by storing generation 0, which is
    /// never current.
    pub(crate) fn forget_verdicts(&self) {
        self.allow_send(0, 0, false);
        self.inbound.set_both([0], []);
    }

    /// Returns the cached label for the owner's outgoing datagram. [`NO_LABEL`] means that it is
    /// allowed to leave the cluster.
    #[inline(always)]
    pub(crate) fn label(&self, generation: u64, datagram: Datagram) -> Option<LabelWords> {
        self.outbound.behind(&outbound(generation, datagram))
    }

    /// Caches the label for the owner's outgoing datagrams with these addresses and ports.
    #[inline(always)]
    pub(crate) fn set_label(&self, generation: u64, datagram: Datagram, label: LabelWords) {
        self.outbound
            .set_both(outbound(generation, datagram), label);
    }
}

impl Datagram {
    /// Converts a packet's tuple to the form for its IP version.
    #[inline(always)]
    pub(crate) fn of(ipv4: bool, tuple: Tuple, next: u8) -> Self {
        if ipv4 {
            Self::V4(Ends::of(tuple))
        } else {
            Self::V6(tuple, next)
        }
    }
}
