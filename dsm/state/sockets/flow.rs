// SPDX-License-Identifier: GPL-2.0

//! A UDP flow, and the verdicts that are cached for it. Each holds all that it depends on, including the generation. One of IPv4
//! holds the peer too, and one of IPv6 is valid only for the flow's own.

use crate::engine::flow::udp::UdpFlow;
use crate::engine::packet::{Ends, LabelWords, Tuple};
use crate::sys::sync::seqcell::SeqCell;
use core::sync::atomic::{AtomicU64, Ordering};

/// Stands for the label of a datagram that has none.
pub(crate) const NO_LABEL: LabelWords = [0; 3];
/// Added to the generation in a key of IPv6, and in that of a call to send to a group.
const OTHER_KIND: u64 = 1 << 47;

/// See above.
#[derive(Default)]
pub(crate) struct Flow {
    /// Its state.
    pub(crate) state: UdpFlow,
    sent: AtomicU64,
    inbound: SeqCell<6>,
    outbound: SeqCell<6>,
}

/// The addresses and ports of a datagram.
#[derive(Clone, Copy)]
pub(crate) enum Datagram {
    /// Over IPv4.
    V4(Ends),
    /// Over IPv6, with the number of its next header.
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
    /// One in this state.
    #[inline(always)]
    pub(crate) fn new(state: UdpFlow) -> Self {
        Self {
            state,
            ..Self::default()
        }
    }

    /// Whether the socket's owner may send to the peer from this port.
    #[inline(always)]
    pub(crate) fn may_send(&self, generation: u64, port: u16, to_group: bool) -> bool {
        self.sent.load(Ordering::Relaxed) == call(generation, port, to_group)
    }

    /// Caches that.
    #[inline(always)]
    pub(crate) fn allow_send(&self, generation: u64, port: u16, to_group: bool) {
        self.sent
            .store(call(generation, port, to_group), Ordering::Relaxed);
    }

    /// Whether a datagram with this label may arrive.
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

    /// Caches that.
    #[inline(always)]
    pub(crate) fn allow_arrival(&self, generation: u64, datagram: Datagram, label: LabelWords) {
        match datagram {
            Datagram::V4(ends) => self.inbound.set_both(inbound4(generation, ends, label), []),
            Datagram::V6(tuple, next) => self
                .inbound
                .set_both(inbound6(generation, tuple, next, label), []),
        }
    }

    /// Removes both verdicts. No generation is 0.
    pub(crate) fn forget_verdicts(&self) {
        self.allow_send(0, 0, false);
        self.inbound.set_both([0], []);
    }

    /// The label that the owner's datagram leaves with; [`NO_LABEL`] if it may go outside.
    #[inline(always)]
    pub(crate) fn label(&self, generation: u64, datagram: Datagram) -> Option<LabelWords> {
        self.outbound.behind(&outbound(generation, datagram))
    }

    /// Caches it.
    #[inline(always)]
    pub(crate) fn set_label(&self, generation: u64, datagram: Datagram, label: LabelWords) {
        self.outbound
            .set_both(outbound(generation, datagram), label);
    }
}

impl Datagram {
    /// Those of a family's tuple.
    #[inline(always)]
    pub(crate) fn of(ipv4: bool, tuple: Tuple, next: u8) -> Self {
        if ipv4 {
            Self::V4(Ends::of(tuple))
        } else {
            Self::V6(tuple, next)
        }
    }
}
