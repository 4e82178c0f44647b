// SPDX-License-Identifier: GPL-2.0

//! Is this datagram a reply? Records requests and recognizes their replies, under a policy that tells them apart.
//! Any context; only reached on the slow path.

use crate::engine::outside::Address;
use crate::engine::{Flow, Policy};
use crate::state::replies::{ANYWHERE, RECEIVED, SENT};
use crate::state::sockets::Socket;
use crate::sys::net::UDP;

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
        let address = if to_group {
            ANYWHERE
        } else {
            Address::of(flow.daddr)
        };
        SENT.record(id, address, flow.dport);
    }
}

/// Whether a datagram that arrives at a socket comes from where the socket has sent one.
pub(super) fn arrives(policy: Option<&Policy<'_>>, socket: Option<&Socket>, flow: &Flow) -> bool {
    tracked(policy, socket, flow.protocol).is_some_and(|id| {
        SENT.contains(id, Address::of(flow.saddr), flow.sport)
            || SENT.contains(id, ANYWHERE, flow.sport)
    })
}

/// A socket receives a datagram from outside the cluster. Replies to nodes are checked where they arrive.
pub(super) fn receiving(policy: Option<&Policy<'_>>, socket: Option<&Socket>, flow: &Flow) {
    if let Some(id) = tracked(policy, socket, flow.protocol) {
        RECEIVED.record(id, Address::of(flow.saddr), flow.sport);
    }
}

/// Whether a datagram that leaves the cluster goes to where its socket has received one from.
pub(super) fn leaves(policy: Option<&Policy<'_>>, socket: Option<&Socket>, flow: &Flow) -> bool {
    tracked(policy, socket, flow.protocol)
        .is_some_and(|id| RECEIVED.contains(id, Address::of(flow.daddr), flow.dport))
}
