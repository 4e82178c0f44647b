// SPDX-License-Identifier: GPL-2.0

//! Packets between nodes on an address that is not in the node map. They count as `outside`, but must not bypass a rule
//! that denies their sender. Any context; RCU is held.

use super::egress::enforce_in_transit;
use crate::audit;
use crate::counters::{self, Event};
use crate::engine::packet::{TCP, UDP};
use crate::engine::{Decision, Peer, Reason};
use crate::hooks::PERIOD;
use crate::state::networks::{self, Kind};
use crate::state::{nodes, policy, sockets};
use crate::sys::packet::{Incoming, Packet};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::{self, Fate, Transit};
use crate::text::Text;
use core::net::IpAddr;
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// The period in which such an address was last logged.
static LOGGED: AtomicU64 = AtomicU64::new(u64::MAX);

/// Counts each such packet, and logs one in each period.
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

/// Whether an end of a labelled packet is no node's, so that the label was made for other addresses or cannot be
/// verified. No label is made for a group.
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

/// Makes a denial for the lack of a rule name the address as its cause.
pub(super) fn with_reason(decision: Decision) -> Decision {
    match decision.reason {
        Reason::NoPermission | Reason::NoLabel => Decision {
            reason: Reason::UnknownNode,
            ..decision
        },
        _ => decision,
    }
}

/// The zone that has sent an unlabelled packet, if one did because it took the destination for outside. It is an error
/// if a zone may have, and nobody can tell which.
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
    let (source, destination) = (packet.saddr(), packet.daddr());
    // The address that the sender used may have been translated into a container's. `forwarded` has checked that one.
    let is_checked = || {
        transit::has_nat()
            && !incoming.is_in_host_namespace()
            && networks::owner(Kind::Private, destination, held).is_some()
    };
    if hides_zone(source, destination, held) && !is_checked() {
        log_unmapped(destination, source);
        return Err(Reason::UnknownNode);
    }
    Ok(None)
}

/// Whether a zone's packet would have no label, because a node has sent it to an address that its map lacks.
fn hides_zone(source: IpAddr, destination: IpAddr, held: &Held<'_>) -> bool {
    match nodes::get(source, held) {
        Some(node) if node.snid() == nodes::own() => nodes::is_unmapped(destination, held),
        Some(_) => !nodes::is_listed(destination, held),
        None => {
            networks::owner(Kind::Unlisted, source, held).is_some()
                && !nodes::is_listed(destination, held)
        }
    }
}

/// Checks an unlabelled packet that opens a flow, and that this node forwards or translates. Its receiver does not see
/// the address that the sender used.
#[inline(never)]
pub(super) fn check_forwarded(packet: &Packet<'_>, transit: &Transit<'_>, held: &Held<'_>) -> Fate {
    let Some(policy) = policy::get(held).filter(|policy| policy.meta().has_zone_denies()) else {
        return Fate::Keep;
    };
    let (flow, own) = (transit.before(), nodes::own());
    let is_translated = (flow.daddr, flow.dport) != (packet.daddr(), packet.dport());
    let is_ours = match nodes::get(packet.daddr(), held) {
        Some(node) => is_translated || node.snid() == own && !transit.is_delivered(),
        None => false,
    };
    if !is_ours || !matches!(flow.protocol, TCP | UDP) || !hides_zone(flow.saddr, flow.daddr, held)
    {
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
