// SPDX-License-Identifier: GPL-2.0

//! Recomputes a label's MAC after this node has translated the packet's addresses or ports, or has
//! fetched the receiver's key.
//!
//! The MAC covers addresses and ports, so that a label cannot be replayed to another port. The old
//! MAC is first verified against the addresses and ports before NAT. Only then is a new MAC
//! computed for the translated ones. Any context; RCU is held.

use super::egress::{self, enforce_in_transit, FlowKind};
use super::{flows, seal};
use crate::counters::{self, Event};
use crate::engine::host::HostId;
use crate::engine::packet::{Tuple, TCP, UDP};
use crate::engine::protocols::SCTP;
use crate::engine::seal::Seal;
use crate::engine::{Flow, Label, Mode, Reason};
use crate::hooks::{allows_all, decide, refuse};
use crate::state::translations::Translation;
use crate::state::{self, fetching, nodes, policy, transport};
use crate::sys::packet::Packet;
use crate::sys::prf::KernelPrf;
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::{has_fetched, Fate, Transit};

const HOOK: &str = "transit";

/// Decides whether a packet that NAT has changed keeps its label, gets a new one, loses it, or is
/// dropped.
#[inline(always)]
pub(crate) fn reseal(packet: &Packet<'_>, transit: &Transit<'_>, held: &Held<'_>) -> Fate {
    if transit.is_in_user_namespace()
        && transit.before().daddr != packet.daddr()
        && nodes::get(packet.daddr(), held).is_some()
    {
        // Keep the old label if NAT rules in a user namespace have redirected the packet to a node.
        // Its MAC no longer matches, so the receiver denies the packet. With a new MAC, the
        // namespace's owner could send another zone's labelled packets anywhere.
        return Fate::Keep;
    }
    let translation = translation(packet, transit);
    match translation.as_ref().and_then(Translation::label) {
        Some(words) => {
            counters::add(Event::Resealed);
            Fate::Seal(words)
        }
        None => evaluate(packet, transit, translation.as_ref(), held),
    }
}

/// Returns the key under which a translated datagram's new label is cached. `None` if the datagram
/// has other IP options, and for TCP, whose labels are valid for one handshake only.
#[inline(always)]
fn translation(packet: &Packet<'_>, transit: &Transit<'_>) -> Option<Translation> {
    if packet.protocol() != UDP {
        return None;
    }
    let [a, b, c] = packet.label_words()?;
    let header = if packet.is_ipv4() {
        1 << 8
    } else {
        u64::from(packet.next_header())
    };
    let way = header << 3
        | u64::from(transit.is_delivered()) << 2
        | u64::from(transit.is_reply()) << 1
        | u64::from(transit.is_from_inside());
    let Tuple {
        saddr: [w, x],
        daddr: [y, z],
        ports,
    } = transit.origin();
    let Tuple {
        saddr: [s0, s1],
        daddr: [d0, d1],
        ..
    } = packet.tuple();
    let ports = u64::from(ports) << 32 | u64::from(packet.ports());
    Some(Translation([
        a,
        b,
        c,
        state::generation(),
        way,
        ports,
        w,
        x,
        y,
        z,
        s0,
        s1,
        d0,
        d1,
    ]))
}

/// Verifies the label of a packet that NAT has changed, and recomputes its MAC, without reading the
/// label cache. If `cache` holds a key, caches the new label under that key.
#[inline(never)]
fn evaluate(
    packet: &Packet<'_>,
    transit: &Transit<'_>,
    mut cache: Option<&Translation>,
    held: &Held<'_>,
) -> Fate {
    let Ok(Some(found)) = seal::find(packet) else {
        return Fate::Keep;
    };
    let (before, after) = (transit.before(), packet.flow());
    let start = found.label.stream.then(|| seal::start(packet));
    let verifies = |flow: &Flow| verifies(&found, flow, packet, transit, held);
    let own = nodes::own();
    let receiver = match transit.is_delivered() {
        true => nodes::by_id(own, held),
        false => nodes::get(after.daddr, held),
    };
    let Some(receiver) = receiver else {
        let is_checked = !transit.is_reply()
            && match packet.protocol() {
                TCP => packet.is_first(),
                // An empty ABORT tells the peer of a revocation.
                SCTP => !packet.is_empty_sctp_abort(),
                _ => true,
            };
        return match transit.is_delivered() {
            true => Fate::Keep,
            false if is_checked && verifies(&before) => {
                check_leaving_cluster(&found.label, [&before, &after], held)
            }
            false => Fate::Remove,
        };
    };
    if !verifies(&before) {
        // Overwrite the label of a TCP segment after the handshake with padding. Its MAC cannot be
        // recomputed, because the segment does not show the initial sequence numbers that the MAC
        // covers. This is safe: the receiver accepts an unlabelled segment as a zone's only on a
        // connection whose handshake it has verified.
        let is_later =
            found.label.stream && packet.protocol() == TCP && !packet.is_syn() && !verifies(&after);
        return if is_later { Fate::Blank } else { Fate::Keep };
    }
    let Some((epoch, mut key)) = receiver.tx() else {
        counters::add(Event::OutNoKey);
        return match transit.is_delivered() {
            true => Fate::Keep,
            // In enforcing mode, drop a packet whose destination node's key has not been fetched.
            // Without a label the packet would count as `outside`, and a sender could force that by
            // filling the queue of packets that wait for a key.
            false if has_fetched() && policy::mode() == Mode::Enforcing => Fate::Drop,
            false => Fate::Remove,
        };
    };
    let mut label = Label {
        epoch,
        ..found.label
    };
    if receiver.snid() == own {
        match seal::receive_key((label.snid, epoch), after.saddr, held) {
            Ok((local, _)) => key = local,
            Err(_) => return Fate::Keep,
        }
    } else if !transport::carries_labels(receiver.snid()) {
        return Fate::Remove;
    } else if label.snid != own {
        if !may_relay(&label, &after, held) {
            return Fate::Drop;
        }
        label.snid = own;
        // This node relays the packet between two other nodes. Do not cache the new label, because
        // a cache hit would skip `may_relay`, which may have to log every packet.
        cache = None;
    }
    let port = match found.port {
        0 if transit.is_reply() && before.sport != after.sport => before.sport,
        port => port,
    };
    counters::add(Event::Resealed);
    let words = seal::words(
        &Seal::new::<KernelPrf>(label, port, &after, start, key),
        packet,
    );
    if let Some(translation) = cache {
        translation.note(words);
    }
    Fate::Seal(words)
}

/// Whether a packet's label has a valid MAC for the addresses and ports in `flow`.
pub(super) fn verifies(
    found: &Seal,
    flow: &Flow,
    packet: &Packet<'_>,
    transit: &Transit<'_>,
    held: &Held<'_>,
) -> bool {
    let start = found.label.stream.then(|| seal::start(packet));
    key_of(&found.label, flow, transit, held)
        .is_some_and(|key| found.verify::<KernelPrf>(flow, start, key))
}

/// Returns the key with which to verify `label` on a packet with the addresses in `flow`. Returns
/// `None` if this node must not accept the label on such a packet.
fn key_of<'a>(
    label: &Label,
    flow: &Flow,
    transit: &Transit<'_>,
    held: &'a Held<'_>,
) -> Option<&'a [u8; 16]> {
    if let Some(key) = fetching::provisional_key(label, held) {
        return transit.is_from_inside().then_some(key);
    }
    let own = nodes::own();
    match nodes::get(flow.daddr, held) {
        // Verify a packet to another node with the key that this node uses to send to it. The other
        // node has the same key and could forge labels with it, so accept the label only if the
        // packet originates on this node.
        Some(node) if node.snid() != own => {
            let (epoch, key) = node.tx()?;
            (label.snid == own && label.epoch == epoch && transit.is_from_inside()).then_some(key)
        }
        _ => Some(
            seal::receive_key((label.snid, label.epoch), flow.saddr, held)
                .ok()?
                .0,
        ),
    }
}

/// Checks a packet that a program sent to a node's address, but that NAT has redirected to an
/// outside host. It is checked as traffic to `outside`, with the destination as it was before NAT.
#[cold]
fn check_leaving_cluster(label: &Label, [flow, sent]: [&Flow; 2], held: &Held<'_>) -> Fate {
    if label.scid.is_exempt() || allows_all(state::generation()) {
        return Fate::Remove;
    }
    let (source, kind) = (label.sender(), FlowKind::of(flow.protocol, false, None));
    let decision = egress::evaluate(source, kind, flow, &mut HostId::default(), held);
    if decision.permit && egress::check_translated(source, kind, [flow, sent], HOOK, held).is_err()
    {
        return Fate::Drop;
    }
    if decision.permit && matches!(flow.protocol, TCP | UDP) {
        // Add the flow to the statistics here. The LOCAL_OUT hook adds only flows to outside hosts,
        // and this packet was still addressed to a node when that hook ran.
        flows::record_attempt(&egress::flow_record(source, kind, flow), decision, held);
    }
    egress::record_and_enforce(decision, source, kind, flow, HOOK, held)
        .map_or(Fate::Drop, |()| Fate::Remove)
}

/// Whether this node may relay a packet between two other nodes, as a load balancer does. The new
/// label must name this node as the sender, so the receiver cannot tell on which node the packet
/// originated. Relaying is therefore forbidden if a rule between zones names a node of the sender's
/// zone.
#[cold]
fn may_relay(label: &Label, flow: &Flow, held: &Held<'_>) -> bool {
    let policy = policy::get(held);
    let is_own = nodes::get(flow.saddr, held).is_some_and(|node| node.snid() == nodes::own());
    let decision = if !is_own || policy::tells_nodes_apart(label.scid, held) {
        refuse(policy.as_ref(), Reason::WrongSource)
    } else {
        decide(policy.as_ref(), label.scid, |policy| {
            policy.hosting(label.snid, label.scid)
        })
    };
    matches!(
        enforce_in_transit(decision, label.sender(), nodes::own(), (flow, false), held),
        Fate::Keep
    )
}
