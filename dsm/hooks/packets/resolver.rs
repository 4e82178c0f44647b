// SPDX-License-Identifier: GPL-2.0

//! Recognizes the traffic of Docker's DNS resolver, so that rules for port 53 apply to it. Any
//! context.
//!
//! The resolver listens on a random port of 127.0.0.11 in each container's network namespace, and
//! NAT redirects port 53 there. Rules normally match the port on which a server really listens, but
//! a policy cannot name a random port.

use crate::engine::{host::DNS_PORT, packet::Headers, ScId};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use core::net::Ipv4Addr;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Whether a packet's source or destination is the address of Docker's resolver.
#[inline(always)]
pub(super) fn is_involved(packet: &Headers<'_>) -> bool {
    packet.daddr() == ADDRESS || packet.saddr() == ADDRESS
}

/// Whether a packet is a query to Docker's DNS resolver. The packet must be sent to the resolver's
/// address, and `sock` must be bound to that address. Without the second condition, any server that
/// listens on all addresses would pass for the resolver.
#[inline(always)]
pub(super) fn is_query(sock: SockRef<'_>, owner: ScId, packet: &Packet<'_>) -> bool {
    packet.daddr() == ADDRESS && owner == ScId::DEFAULT && sock.is_bound_in_namespace(ADDRESS)
}

/// Whether a packet comes from port 53 of Docker's resolver, as the client sees it after NAT.
#[inline(always)]
pub(super) fn is_answer(sender: ScId, packet: &Packet<'_>) -> bool {
    packet.saddr() == ADDRESS
        && sender == ScId::DEFAULT
        && packet.ports() >> 16 == u32::from(DNS_PORT)
}
