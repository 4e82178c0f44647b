// SPDX-License-Identifier: GPL-2.0

//! Denies unencrypted traffic between nodes if the policy requires encryption. The manager's routes
//! normally send it through the tunnel; this check still holds when they are missing. Any context;
//! RCU is held.

use super::{egress::enforce_in_transit, seal};
use crate::engine::flow::udp::Side;
use crate::engine::packet::{TCP, UDP};
use crate::engine::{Peer, Policy, Reason, ScId};
use crate::state::sockets::{self, Socket};
use crate::state::udp::Pair;
use crate::state::{nodes, policy};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::{Fate, Transit};

/// Whether the packets from `source` to a socket of `owner` must come through the tunnel.
#[inline(always)]
pub(super) fn needs_tunnel(policy: &Policy<'_>, source: Peer, owner: ScId) -> bool {
    policy.meta().encrypts()
        && source != Peer::OUTSIDE
        && source.snid != nodes::own()
        && source.scid != ScId::KERNEL
        && (policy.must_encrypt(source.scid) || policy.must_encrypt(owner))
}

/// Whether a socket's unlabelled datagrams, such as the tunnel's own, may leave unencrypted. This
/// is the fast path of [`check_transit`].
#[inline(always)]
pub(crate) fn is_exempt_datagram(sock: SockRef<'_>, held: &Held<'_>) -> bool {
    super::departure::is_unlabelled(sock, sockets::get(sock, held), UDP)
}

/// Decides whether a packet that this node sends or forwards may enter or leave it unencrypted.
pub(crate) fn check_transit(
    sock: Option<SockRef<'_>>,
    packet: &Packet<'_>,
    transit: &Transit<'_>,
    held: &Held<'_>,
) -> Fate {
    let Some(policy) = policy::get(held) else {
        return Fate::Keep;
    };
    let own = nodes::own();
    let node = |address| nodes::get(address, held).map(|node| node.snid());
    let (from, to) = (node(transit.before().saddr), node(packet.daddr()));
    let label = seal::find(packet).ok().flatten().map(|found| found.label);
    // Ignore unlabelled traffic that is only routed between two other nodes: it may be their
    // tunnel.
    let is_here = |end| label.is_some() || end == Some(own);
    let is_peer = |end| end != Some(own) && Option::is_some(&end);
    let leaves =
        transit.leaves_in_plaintext() && is_peer(to) && (!transit.is_forwarded() || is_here(from));
    let enters = transit.entered_in_plaintext() && is_peer(from) && is_here(to);
    if !leaves && !enters {
        return Fate::Keep;
    }
    let zone = match (label, sock) {
        (Some(label), _) => Some(label.scid),
        _ if !matches!(packet.protocol(), TCP | UDP) => return Fate::Keep,
        // A container's segments have no label after the handshake, so their zone is unknown.
        _ if transit.is_forwarded() => None,
        (None, Some(sock)) => match sockets::get(sock, held) {
            socket if super::departure::is_unlabelled(sock, socket, packet.protocol()) => {
                return Fate::Keep
            }
            socket => Some(socket.map_or(ScId::DEFAULT, Socket::owner)),
        },
        (None, None) => return Fate::Keep,
    };
    match zone {
        // Deny a labelled packet that entered unencrypted, whatever its zone. The label is not
        // verified yet, and the receiving container's zone is unknown here.
        _ if enters && label.is_some_and(|label| label.scid != ScId::KERNEL || label.stream) => {}
        // With a kernel label, the receiver accepts only a reset or an ICMP reply.
        Some(ScId::KERNEL) if enters && !leaves => return Fate::Keep,
        Some(ScId::MANAGEMENT) => return Fate::Keep,
        // Let a reset leave without its label: it has no payload, and may belong to a management
        // connection.
        Some(ScId::KERNEL) if packet.protocol() == TCP && !enters => return Fate::Remove,
        Some(zone) if zone != ScId::KERNEL && !policy.must_encrypt(zone) => return Fate::Keep,
        _ => {}
    }
    let source = Peer {
        scid: zone.unwrap_or(ScId::DEFAULT),
        snid: from.unwrap_or(own),
    };
    let is_reply = sock
        .and_then(|sock| sockets::udp(sock, held))
        .is_some_and(|udp| Pair::of(udp, packet.destination(), held).side == Some(Side::Server));
    enforce_in_transit(
        policy.refuse(Reason::Plaintext),
        source,
        to.unwrap_or(own),
        (&packet.flow(), is_reply),
        held,
    )
}
