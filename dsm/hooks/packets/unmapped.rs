// SPDX-License-Identifier: GPL-2.0

//! Handles packets between nodes whose source or destination is missing from the table of node
//! addresses. Such packets count as coming from `outside`, but must not bypass a rule that denies
//! their real sending zone. Any context; RCU is held.

use super::egress::enforce_in_transit;
use crate::audit;
use crate::counters::{self, Event};
use crate::engine::network::is_link_local;
use crate::engine::packet::{TCP, UDP};
use crate::engine::protocols::SCTP;
use crate::engine::{Decision, Flow, Peer, Policy, Reason, Remote};
use crate::hooks::{refuse, PERIOD};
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
/// packet every ten minutes.
#[cold]
fn log_unmapped(address: IpAddr, peer: IpAddr) {
    counters::add(Event::Unmapped);
    let period = audit::seconds() / PERIOD;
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
    // On a node with NAT, do not deny a packet to a container's private address. The sender may
    // have used a different address, which `check_forwarded` has already checked.
    let is_checked = || {
        transit::has_nat()
            && !incoming.is_in_host_namespace()
            && networks::owner(Kind::Private, destination, held).is_some()
    };
    let is_hidden = hides_zone(source, destination, held) && !is_checked();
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
        && nodes::is_unmapped(packet.daddr(), held)
        && !nodes::is_unmapped(asked.saddr, held)
}

/// Checks the first packet of an unlabelled flow that this node forwards or translates. Denies it
/// if its sender may be a zone whose node did not recognize the destination as a node, and so added
/// no label. Such a packet would bypass the deny rules for that zone. The receiving socket's hook
/// cannot check this, because it does not see the destination before NAT.
#[inline(never)]
pub(super) fn check_forwarded(packet: &Packet<'_>, transit: &Transit<'_>, held: &Held<'_>) -> Fate {
    let flow = transit.before();
    // After source NAT, the receiving node cannot see that the sender is blocked.
    if nodes::is_blocked(flow.saddr, held) && flow.saddr != packet.saddr() {
        if let Some(receiver) = nodes::get(packet.daddr(), held) {
            let refusal = refuse(policy::get(held).as_ref(), Reason::BlockedNode);
            return enforce_in_transit(
                refusal,
                Peer::OUTSIDE,
                receiver.snid(),
                (&flow, false),
                held,
            );
        }
    }
    if let Some(policy) =
        policy::get(held).filter(|policy| hides_metadata(policy, &flow, packet, held))
    {
        let refusal = policy.refuse(Reason::NoLabel);
        return enforce_in_transit(
            refusal,
            Peer::OUTSIDE,
            nodes::own(),
            (&packet.flow(), false),
            held,
        );
    }
    let has_denies = |policy: &Policy<'_>| match packet.protocol() {
        TCP | UDP => policy.meta().has_zone_denies(),
        protocol => protocol == SCTP && policy.meta().has_sctp_zone_denies(),
    };
    let Some(policy) = policy::get(held).filter(has_denies) else {
        return Fate::Keep;
    };
    let own = nodes::own();
    let is_translated = (flow.daddr, flow.dport) != (packet.daddr(), packet.dport());
    let is_ours = match nodes::get(packet.daddr(), held) {
        Some(node) => is_translated || node.snid() == own && !transit.is_delivered(),
        None => false,
    };
    if !is_ours || !hides_zone(flow.saddr, flow.daddr, held) {
        return Fate::Keep;
    }
    log_unmapped(flow.daddr, flow.saddr);
    enforce_in_transit(
        policy.refuse(Reason::UnknownNode),
        Peer::OUTSIDE,
        own,
        (&flow, false),
        held,
    )
}
