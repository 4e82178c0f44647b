// SPDX-License-Identifier: GPL-2.0

//! Is this datagram a reply? Records requests and recognizes their replies, under a policy that tells them apart.
//! The first permitted datagram decides which end is the client, and datagrams of either end keep the flow alive. Were a
//! server's answers recorded as requests, a client that a new rule denies would go on as if it replied to them.
//! Any context; only reached on the slow path.

use crate::engine::outside::Address;
use crate::engine::packet::UDP;
use crate::engine::{Flow, Policy};
use crate::state::replies::{ANYWHERE, RECEIVED, SENT};
use crate::state::sockets::Socket;
use crate::sys::packet::Packet;

/// The id under which a socket's flows are recorded, if they are.
#[inline(always)]
fn tracked(policy: Option<&Policy<'_>>, socket: Option<&Socket>, protocol: u8) -> Option<u64> {
    let wanted = protocol == UDP && policy?.meta().has_requests();
    socket.filter(|_| wanted).map(Socket::id)
}

/// A socket is about to send a datagram. `flow` gives its ends, and whether it goes to a group.
#[inline(always)]
pub(super) fn sending(
    policy: Option<&Policy<'_>>,
    socket: &Socket,
    protocol: u8,
    flow: impl FnOnce() -> (Flow, bool),
) {
    if let Some(id) = tracked(policy, Some(socket), protocol) {
        let (flow, to_group) = flow();
        let (address, port) = (Address::of(flow.daddr), flow.dport);
        if to_group {
            SENT.record(id, ANYWHERE, port);
        } else if !RECEIVED.renew(id, address, port) {
            SENT.record(id, address, port);
        }
    }
}

/// Whether a datagram that arrives at a socket comes from where the socket has sent one.
pub(super) fn arrives(policy: Option<&Policy<'_>>, socket: Option<&Socket>, flow: &Flow) -> bool {
    tracked(policy, socket, flow.protocol).is_some_and(|id| {
        SENT.contains(id, Address::of(flow.saddr), flow.sport)
            || SENT.contains(id, ANYWHERE, flow.sport)
    })
}

/// A socket receives a datagram; `as_reply` if only because it is one.
#[inline(always)]
pub(super) fn receiving(
    policy: Option<&Policy<'_>>,
    socket: Option<&Socket>,
    packet: &Packet<'_>,
    as_reply: bool,
) {
    if let Some(id) = tracked(policy, socket, packet.protocol()) {
        let flow = packet.flow();
        let (address, port) = (Address::of(flow.saddr), flow.sport);
        if as_reply {
            SENT.record(id, address, port);
        } else if !SENT.renew(id, address, port) {
            RECEIVED.record(id, address, port);
        }
    }
}

/// No rule allows a datagram, so its sender is no longer the flow's client. The socket may become that by sending.
#[cold]
pub(super) fn refused(policy: Option<&Policy<'_>>, socket: Option<&Socket>, flow: &Flow) {
    if let Some(id) = tracked(policy, socket, flow.protocol) {
        RECEIVED.forget(id, Address::of(flow.saddr), flow.sport);
    }
}

/// Whether a datagram that leaves the cluster goes to where its socket has received one from.
pub(super) fn leaves(policy: Option<&Policy<'_>>, socket: Option<&Socket>, flow: &Flow) -> bool {
    tracked(policy, socket, flow.protocol)
        .is_some_and(|id| RECEIVED.contains(id, Address::of(flow.daddr), flow.dport))
}
