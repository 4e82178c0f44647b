// SPDX-License-Identifier: GPL-2.0

//! Docker's resolver counts as port 53.
//!
//! It listens on a random port of 127.0.0.11 in each container's network namespace, and NAT sends port 53 there. Rules
//! name a server's own port, which nobody knows in this case. Any context.

use crate::engine::{host::DNS_PORT, packet::Headers, ScId};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use core::net::Ipv4Addr;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Whether either end of a packet has its address.
#[inline(always)]
pub(super) fn is_involved(packet: &Headers<'_>) -> bool {
    packet.daddr() == ADDRESS || packet.saddr() == ADDRESS
}

/// Whether a packet is for the resolver. A server that listens on all addresses gets packets for its address too.
#[inline(always)]
pub(super) fn is_query(sock: SockRef<'_>, owner: ScId, packet: &Packet<'_>) -> bool {
    packet.daddr() == ADDRESS && owner == ScId::DEFAULT && sock.is_bound_in_namespace(ADDRESS)
}

/// Whether a packet comes from the resolver, as its client knows it.
#[inline(always)]
pub(super) fn is_answer(sender: ScId, packet: &Packet<'_>) -> bool {
    packet.saddr() == ADDRESS
        && sender == ScId::DEFAULT
        && packet.ports() >> 16 == u32::from(DNS_PORT)
}
