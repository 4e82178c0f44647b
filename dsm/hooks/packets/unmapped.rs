// SPDX-License-Identifier: GPL-2.0

//! Handles packets between nodes whose source or destination is missing from the table of node
//! addresses. Under the safe defaults, those from another node are denied. All others count as
//! coming from `outside`, but must not bypass a rule that denies their real sending zone. Any
//! context; RCU is held.

use super::egress::enforce_in_transit;
use crate::audit;
use crate::counters::{self, Event};
use crate::engine::network::{self, is_link_local};
use crate::engine::packet::{TCP, UDP};
use crate::engine::protocols::SCTP;
use crate::engine::{Decision, Flow, Peer, Policy, Reason, Remote};
use crate::state::networks::{self, Kind};
use crate::state::{nodes, policy, sockets};
use crate::sys::packet::{Incoming, Packet};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::{self, Fate, Transit};
use crate::text::Text;
use core::net::IpAddr;
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// The number of the ten-minute interval in which an unregistered node address was last logged. It
/// limits the rate of that message.
static LOGGED: AtomicU64 = AtomicU64::new(u64::MAX);

/// Counts a packet with an address that is not registered for any node, and logs at most one such
/// packet in each [period](audit::period).
#[cold]
fn log_unmapped(address: IpAddr, peer: IpAddr) {
    counters::add(Event::Unmapped);
    let period = u64::from(audit::period());
    if LOGGED.load(Ordering::Relaxed) != period && LOGGED.swap(period, Ordering::Relaxed) != period
    {
        pr_notice!(
            "{} is not in the node map, so its traffic with {} is treated as outside: see dsictl status\n",
            Text::<45>::of(&address).as_str(),
            Text::<45>::of(&peer).as_str()
        );
    }
}

/// Whether a packet's source or destination is missing from the table of node addresses. If so,
/// this node cannot verify the packet's label. A multicast or broadcast destination is ignored.
pub(super) fn has_unmapped_end(packet: &Packet<'_>, held: &Held<'_>) -> bool {
    let unmapped = |own, peer| {
        let unmapped = nodes::is_unmapped(own, held);
        if unmapped {
            log_unmapped(own, peer);
        }
        unmapped
    };
    let (source, destination) = (packet.saddr(), packet.daddr());
    unmapped(source, destination) || !packet.to_group() && unmapped(destination, source)
}

/// Changes the reason of a denial from a missing rule or label to `UnknownNode`. The audit event
/// then shows the real cause: the packet uses an address that is not registered for any node.
pub(super) fn with_reason(decision: Decision) -> Decision {
    match decision.reason {
        Reason::NoPermission | Reason::NoLabel => Decision {
            reason: Reason::UnknownNode,
            ..decision
        },
        _ => decision,
    }
}

/// Whether the policy denies a flow between two nodes unless the map lists both of its addresses.
pub(super) fn needs_listed_addresses(policy: &Policy<'_>, flow: &Flow) -> bool {
    policy.meta().has_safe_defaults() && network::needs_listed_addresses(flow)
}

/// Whether the policy denies an unlabelled flow, because it comes from another node and the map
/// lacks one of its addresses.
pub(in crate::hooks) fn is_unlisted_flow(
    policy: &Policy<'_>,
    flow: &Flow,
    held: &Held<'_>,
) -> bool {
    needs_listed_addresses(policy, flow)
        && match nodes::get(flow.saddr, held) {
            Some(node) => node.snid() != nodes::own() && !nodes::is_listed(flow.daddr, held),
            None => nodes::is_peers_unlisted(flow.saddr, held),
        }
}

/// The same for a packet that has reached a socket. `claim` is the sender that its label names, if
/// that label cannot be verified.
pub(super) fn is_unlisted_packet(
    policy: &Policy<'_>,
    claim: Option<Peer>,
    packet: &Packet<'_>,
    incoming: &Incoming<'_>,
    held: &Held<'_>,
) -> bool {
    if packet.to_group() {
        return false;
    }
    let flow = packet.flow();
    match claim {
        // Only a node writes labels, and only to an address that it knows as a node's.
        Some(claim) => claim.snid != nodes::own() && needs_listed_addresses(policy, &flow),
        None => {
            is_unlisted_flow(policy, &flow, held) && !is_checked_in_transit(&flow, incoming, held)
        }
    }
}

/// Whether a packet goes to a container's private address on a node with NAT. The sender may have
/// used a different address, which [`check_forwarded`] has already checked.
fn is_checked_in_transit(flow: &Flow, incoming: &Incoming<'_>, held: &Held<'_>) -> bool {
    transit::has_nat()
        && !incoming.is_in_host_namespace()
        && networks::owner(Kind::Private, flow.daddr, held).is_some()
}

/// Finds the zone that sent an unlabelled packet. A zone's packet has no label if its destination
/// is missing from the table of node addresses. Returns the zone if the sending socket is on this
/// node, an error if an unidentifiable zone may have sent the packet, and otherwise `None`.
#[inline(never)]
pub(super) fn find_sending_zone(
    packet: &Packet<'_>,
    held: &Held<'_>,
    incoming: &Incoming<'_>,
) -> core::result::Result<Option<Peer>, Reason> {
    if !packet.opens() || packet.to_group() {
        return Ok(None);
    }
    if let Some(key) = incoming.local_sender() {
        let zone = sockets::owner_at(key, held);
        return Ok((!zone.is_exempt()).then(|| nodes::local(zone)));
    }
    match may_be_of_zone(packet, held, incoming) {
        true => Err(Reason::UnknownNode),
        false => Ok(None),
    }
}

/// Whether an unidentifiable zone may have sent an unlabelled packet. If so, logs the address that
/// is missing from the table of node addresses.
pub(super) fn may_be_of_zone(
    packet: &Packet<'_>,
    held: &Held<'_>,
    incoming: &Incoming<'_>,
) -> bool {
    let (source, destination) = (packet.saddr(), packet.daddr());
    let is_hidden = hides_zone(source, destination, held)
        && !is_checked_in_transit(&packet.flow(), incoming, held);
    if is_hidden {
        log_unmapped(destination, source);
    }
    is_hidden
}

/// Whether a zone's packet from `source` to `destination` could be unlabelled because the sending
/// node does not know that `destination` is a node's address.
fn hides_zone(source: IpAddr, destination: IpAddr, held: &Held<'_>) -> bool {
    match nodes::get(source, held) {
        Some(node) if node.snid() == nodes::own() => nodes::is_unmapped(destination, held),
        Some(_) => !nodes::is_listed(destination, held),
        None => {
            networks::owner(Kind::Unlisted, source, held).is_some()
                && !is_link_local(source)
                && !nodes::is_listed(destination, held)
        }
    }
}

/// Whether this node has redirected a container's or another node's connection to a metadata
/// service. The sender was checked only for the address that it used, and its zone is unknown here.
fn hides_metadata(policy: &Policy<'_>, asked: &Flow, packet: &Packet<'_>, held: &Held<'_>) -> bool {
    policy.meta().has_safe_defaults()
        && packet.protocol() == TCP
        && Remote::receiver_of(&packet.flow()).is_metadata_service()
        && !Remote::receiver_of(asked).is_metadata_service()
        && !nodes::is_unmapped(asked.saddr, held)
}

/// Checks the first packet of an unlabelled flow that this node forwards or translates. The
/// receiving socket's hook cannot make these checks, because it does not see the addresses before
/// NAT.
#[inline(never)]
pub(super) fn check_forwarded(packet: &Packet<'_>, transit: &Transit<'_>, held: &Held<'_>) -> Fate {
    let Some(policy) = policy::get(held) else {
        return Fate::Keep;
    };
    let asked = transit.before();
    let deny = |reason, receiver, flow: &Flow| {
        let refusal = policy.refuse(reason);
        enforce_in_transit(refusal, Peer::OUTSIDE, receiver, (flow, false), held)
    };
    let own = nodes::own();
    let Some(receiver) = nodes::get(packet.daddr(), held).map(|node| node.snid()) else {
        if hides_metadata(&policy, &asked, packet, held) {
            return deny(Reason::NoLabel, own, &packet.flow());
        }
        return Fate::Keep;
    };
    if asked.saddr != packet.saddr() && nodes::is_blocked(asked.saddr, held) {
        return deny(Reason::BlockedNode, receiver, &asked);
    }
    // A zone's packet has no label if its node did not recognize the destination as a node.
    let has_denies = match packet.protocol() {
        TCP | UDP => policy.meta().has_zone_denies(),
        SCTP => policy.meta().has_sctp_zone_denies(),
        _ => return Fate::Keep,
    };
    let is_translated = (asked.daddr, asked.dport) != (packet.daddr(), packet.dport());
    let is_ours = is_translated || receiver == own && !transit.is_delivered();
    let is_hidden = || {
        is_unlisted_flow(&policy, &asked, held)
            || has_denies && hides_zone(asked.saddr, asked.daddr, held)
    };
    if !is_ours || !is_hidden() {
        return Fate::Keep;
    }
    log_unmapped(asked.daddr, asked.saddr);
    deny(Reason::UnknownNode, own, &asked)
}
