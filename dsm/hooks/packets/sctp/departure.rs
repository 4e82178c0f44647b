// SPDX-License-Identifier: GPL-2.0

//! Labels an SCTP socket's packet to a node, or checks one to a host outside the cluster.

use crate::counters::{self, Event};
use crate::engine::flow::tcp::Role;
use crate::engine::host::HostId;
use crate::engine::packet::chunk::Chunk;
use crate::engine::packet::LabelWords;
use crate::engine::protocols::{Far, Opener};
use crate::engine::{Decision, Peer, Policy, Reason, ScId};
use crate::hooks::packets::departure::{self, Departure, Leaving, HOOK};
use crate::hooks::packets::egress::{self, FlowKind};
use crate::hooks::packets::flows::{self, Packets};
use crate::hooks::packets::{labels, seal};
use crate::hooks::{allows_all, decide, enforce, AuditContext, Refused, Verdict};
use crate::state::nodes::{self, Node};
use crate::state::paths::{Path, Way};
use crate::state::sockets::NO_LABEL;
use crate::state::{self, features, policy};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;

/// Decides whether an SCTP socket's packet may leave, and with which label.
#[inline(never)]
pub(in crate::hooks::packets) fn check_outgoing(
    sock: SockRef<'_>,
    leaving: &Leaving<'_, '_>,
    held: &Held<'_>,
) -> Departure {
    let (generation, packet) = (state::generation(), leaving.packet);
    let owner = super::owner(sock, held).unwrap_or(ScId::DEFAULT);
    if departure::is_invalid(sock, None, leaving, owner, generation) {
        return Departure::Drop;
    }
    let path = Path::of(generation, owner, Way::Out, packet);
    let label = path
        .label()
        .or_else(|| check_in_full(sock, leaving, (owner, generation), &path, held));
    match label {
        Some([0, ..]) => Departure::Bare,
        Some(label) => Departure::Label(label),
        None => Departure::Refuse,
    }
}

/// Returns the packet's label, which is zeros for none, or `None` if it is denied.
#[inline(never)]
fn check_in_full(
    sock: SockRef<'_>,
    leaving: &Leaving<'_, '_>,
    (owner, generation): (ScId, u64),
    path: &Path,
    held: &Held<'_>,
) -> Option<LabelWords> {
    let (packet, chunk) = (leaving.packet, leaving.packet.first_chunk());
    let node = nodes::get(packet.daddr(), held);
    let sender = (owner, leaving.hidden_port(sock, None));
    // A kernel's label is valid only on a packet that closes.
    let label = node
        .filter(|_| !owner.is_exempt() || owner == ScId::KERNEL && chunk.closes())
        .and_then(|node| labels::make(node, packet, sender, Some(seal::start(packet)), held))
        .map(|made| seal::words(&made, packet));
    // SCTP chooses the chunk size during the handshake, so reserve the space for outside peers too.
    let is_handshake = chunk.receiver() != Role::Unknown;
    if (label.is_some() || is_handshake) && !features::SCTP.is_refused() {
        leaving.out.make_room_in_sctp();
    }
    // An empty ABORT tells the peer of a revocation.
    if owner.is_exempt() || chunk == Chunk::Close {
        return Some(label.unwrap_or(NO_LABEL));
    }
    let verdict = match node {
        _ if allows_all(generation) => Ok(()),
        _ if is_handshake && super::refuses_handshakes(held) => Err(Refused),
        Some(node) => check_to_node(owner, node, (packet, chunk), label.is_some(), held),
        None => check_to_outside(owner, packet, chunk, held),
    };
    if verdict.is_err() {
        counters::add(Event::OutRefused);
        if chunk == Chunk::Init && policy::get(held).is_some_and(|it| super::rejects(&it)) {
            leaving.out.reject();
        }
        return None;
    }
    let label = label.unwrap_or(NO_LABEL);
    if !is_handshake && packet.verification_tag() != 0 {
        path.allow(label);
    }
    Some(label)
}

/// The receiver decides on a packet to a node. The sender's end is also checked here by the rules
/// with `protocols`, if the receiver may not know it: the packet has no label, or the policy can
/// run on a node of an earlier release.
fn check_to_node(
    owner: ScId,
    node: &Node,
    (packet, chunk): (&Packet<'_>, Chunk),
    is_labelled: bool,
    held: &Held<'_>,
) -> Verdict {
    let source = nodes::local(owner);
    let opener = match chunk {
        Chunk::Init => Opener::Zone,
        _ => Opener::Unknown,
    };
    let ask = |policy: &Policy<'_>| {
        let has_grant = policy.has_sctp_grant(owner);
        match policy.sctp_by_protocols(source, Far::Node, opener) {
            _ if is_labelled && has_grant => Decision::PERMIT,
            _ if !is_labelled && policy.meta().has_sctp_zone_denies() => {
                policy.refuse(Reason::NoLabel)
            }
            denied if has_grant && denied.is_refusal() => policy.refuse(Reason::NoLabel),
            decision => decision,
        }
    };
    let decision = decide(policy::get(held).as_ref(), owner, ask);
    // The receiver logs what permissive mode tolerates, because it knows both zones.
    if decision.is_by_right() || decision.permit && is_labelled {
        return Ok(());
    }
    let target = Peer {
        scid: ScId::DEFAULT,
        snid: node.snid(),
    };
    let (ends, flow) = ([source, target], &packet.flow());
    flows::record_attempt(
        &Packets::in_transit(ends, decision, flow, false),
        decision,
        held,
    );
    enforce(
        decision,
        &AuditContext::of_packet(HOOK, ends, flow, true, false),
    )
}

/// Checks a packet to a host outside the cluster. After the handshake, a rule of either direction
/// suffices here; the check of the peer's packets knows the direction, and reports the association.
fn check_to_outside(owner: ScId, packet: &Packet<'_>, chunk: Chunk, held: &Held<'_>) -> Verdict {
    let (source, flow) = (nodes::local(owner), &packet.asked());
    let kind = FlowKind::Association(chunk.receiver());
    let decision = egress::evaluate(source, kind, flow, &mut HostId::default(), held);
    match decision.permit && chunk != Chunk::Init {
        true => Ok(()),
        false => egress::record_and_enforce(decision, source, kind, flow, HOOK, held),
    }
}
