// SPDX-License-Identifier: GPL-2.0

//! Denies the packets from the addresses of quarantined and removed nodes, whatever the rules for
//! `outside` say. Only management sockets receive them, so that such a node can be restored or join
//! again. Any context; RCU is held.
//!
//! The fast paths need no check: no verdict is cached for these packets, and blocking an address
//! invalidates the earlier ones.

use super::admit::HOOK;
use super::flows::{self, Packets};
use crate::engine::packet::{TCP, UDP};
use crate::engine::protocols::SCTP;
use crate::engine::{Mode, Peer, Reason, ScId};
use crate::hooks::{allows_all, enforce, refuse, AuditContext, Verdict};
use crate::state::{self, nodes, policy, sockets};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;
use core::net::IpAddr;

/// Decides on a packet that has reached a socket. Returns `None` if its source is not blocked for
/// that socket.
#[inline(always)]
pub(crate) fn check_incoming(
    sock: SockRef<'_>,
    packet: &Packet<'_>,
    held: &Held<'_>,
) -> Option<Verdict> {
    if !nodes::is_blocked(packet.saddr(), held) {
        return None;
    }
    deny(sock, packet, held)
}

#[cold]
fn deny(sock: SockRef<'_>, packet: &Packet<'_>, held: &Held<'_>) -> Option<Verdict> {
    let owner = sockets::owner(sock, held).unwrap_or(ScId::DEFAULT);
    if owner == ScId::MANAGEMENT || allows_all(state::generation()) {
        return None;
    }
    let decision = refuse(policy::get(held).as_ref(), Reason::BlockedNode);
    let ends = [Peer::OUTSIDE, nodes::local(owner)];
    let flow = packet.flow();
    let to_group = packet.to_group();
    // A raw socket gets only a copy of a TCP or UDP packet, and the original is counted.
    if !(packet.is_raw() && matches!(flow.protocol, TCP | UDP)) {
        let packets = Packets::in_transit(ends, decision, &flow, to_group);
        flows::record_attempt(&packets, decision, held);
    }
    let is_connection = matches!(flow.protocol, TCP | SCTP);
    let context = AuditContext::of_packet(HOOK, ends, &flow, is_connection, to_group);
    Some(enforce(decision, &context))
}

/// Whether a socket of the zone `owner` must lose its connection with `peer`, and the packets from
/// there that it has not read.
pub(crate) fn revokes(owner: ScId, peer: IpAddr, held: &Held<'_>) -> bool {
    owner != ScId::MANAGEMENT
        && nodes::is_blocked(peer, held)
        && matches!(policy::mode(), Mode::Enforcing | Mode::Closed)
}
