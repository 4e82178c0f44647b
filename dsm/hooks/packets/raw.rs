// SPDX-License-Identifier: GPL-2.0

//! Checks the packets of raw IPv4 and ICMP sockets. The rules for datagrams apply to them, and
//! nothing is cached. Any context; RCU is held.

use super::departure::{self, Departure};
use super::egress::{self, FlowKind};
use super::flows::{self, Packets};
use super::hosts::Host;
use super::sender::Sender;
use super::{blocked, incoming, plaintext, protocols, rules};
use crate::counters::{self, Event};
use crate::engine::host::HostId;
use crate::engine::packet::{TCP, UDP};
use crate::engine::protocols::SCTP;
use crate::engine::{Decision, Peer, Policy, Reason, Remote, ScId};
use crate::hooks::{allows_all, decide, refuse, Verdict};
use crate::state::{self, nodes, policy, sockets, tasks};
use crate::sys::net::SockRef;
use crate::sys::packet::{Incoming, Packet};
use crate::sys::sync::ptrmap::Held;

/// Whether a raw socket of the zone `owner` receives every packet unchecked. This is true for the
/// kernel, for DSI's own programs, and for the zone `default`. That zone could capture the same
/// packets with an `AF_PACKET` socket anyway.
fn sees_all(owner: Option<ScId>) -> bool {
    owner.is_some_and(|owner| owner.0 <= ScId::DEFAULT.0)
}

/// Decides whether a raw or ICMP socket may receive a packet. If the socket is exempt from checks,
/// or the rules for an IP protocol such as VRRP decide, also removes the label from the socket's
/// copy of the packet.
#[inline(never)]
pub(crate) fn check_incoming(
    sock: SockRef<'_>,
    incoming: Incoming<'_>,
    held: &Held<'_>,
) -> Verdict {
    let (packet, owner) = (&incoming.packet(), sockets::owner(sock, held));
    if let Some(verdict) = sees_all(owner)
        .then_some(Ok(()))
        .or_else(|| protocols::check_incoming(sock, packet, held))
    {
        incoming.hide_label();
        return verdict;
    }
    if allows_all(state::generation()) {
        return Ok(());
    }
    let (policy, mut sender) = (policy::get(held), Sender::of(packet, None, held, || None));
    let needs_tunnel = policy
        .as_ref()
        .zip(owner)
        .is_some_and(|(policy, owner)| plaintext::needs_tunnel(policy, sender.peer, owner));
    if needs_tunnel && sender.fault.is_none() && incoming.is_plaintext() {
        sender.fault = Some(Reason::Plaintext);
    }
    let (decision, flow, scid) = (
        evaluate_policy(policy.as_ref(), packet, &sender, owner, held),
        &packet.flow(),
        owner.unwrap_or(ScId::DEFAULT),
    );
    // Leave TCP and UDP packets out of the flow statistics here. A raw socket gets only a copy, and
    // the original is counted when it reaches its TCP or UDP socket.
    if !matches!(flow.protocol, TCP | UDP) {
        let (source, target, reply, multicast) = (
            sender.verified(),
            nodes::local(scid),
            packet.is_icmp_reply(),
            packet.to_group(),
        );
        flows::record_attempt(
            &Packets {
                source,
                target,
                flow,
                remote: flow.saddr,
                reply,
                multicast,
            },
            decision,
            held,
        );
    }
    let verdict =
        incoming::enforce_on_packet(decision, &sender, scid, (packet, flow), &incoming, held);
    // SCTP stacks in user space expect an IP header without options.
    if flow.protocol == SCTP {
        incoming.hide_label();
    }
    verdict
}

/// Evaluates the policy for a packet to a raw socket. `owner` is the socket's zone, or `None` if
/// the module ran out of memory and could not record it.
fn evaluate_policy(
    policy: Option<&Policy<'_>>,
    packet: &Packet<'_>,
    sender: &Sender,
    owner: Option<ScId>,
    held: &Held<'_>,
) -> Decision {
    let (source, remote) = (sender.peer, Remote::sender_of(&packet.flow()));
    let hosting = policy
        .filter(|_| source != Peer::OUTSIDE)
        .map(|policy| policy.hosting(source.snid, source.scid));
    match (owner, sender.fault, hosting.filter(Decision::is_refusal)) {
        (None, ..) => refuse(policy, Reason::NoMemory),
        (_, Some(reason), _) => refuse(policy, reason),
        _ if source.scid == ScId::KERNEL && packet.is_icmp_reply() => Decision::PERMIT,
        (.., Some(refusal)) => refusal,
        (Some(owner), ..) => decide(policy, owner, |policy| {
            let host = Host {
                zone: owner,
                address: remote.address,
                remembered: HostId::NONE,
            };
            host.decide(policy, held, &|policy| {
                rules::decide_datagram(policy, packet, source, nodes::local(owner), &remote)
            })
            .0
        }),
    }
}

/// Whether a packet in a raw socket's queue may still be read under the current policy. Logs
/// nothing.
pub(crate) fn may_read_queued(sock: SockRef<'_>, packet: &Packet<'_>, held: &Held<'_>) -> bool {
    let owner = sockets::owner(sock, held);
    if blocked::revokes(owner.unwrap_or(ScId::DEFAULT), packet.saddr(), held) {
        return false;
    }
    let by_label = || {
        evaluate_policy(
            policy::get(held).as_ref(),
            packet,
            &Sender::of(packet, None, held, || None),
            owner,
            held,
        )
        .permit
    };
    allows_all(state::generation())
        || sees_all(owner)
        || protocols::may_read_queued(sock, packet, held).unwrap_or_else(by_label)
}

/// Checks a raw socket's outgoing packet, and labels it with the sending zone regardless of the
/// header that the process wrote. Also checks the header's destination, which can differ from the
/// address passed to the system call.
#[inline(never)]
pub(super) fn check_outgoing(sock: SockRef<'_>, packet: &Packet<'_>, held: &Held<'_>) -> Departure {
    let (generation, running) = (state::generation(), tasks::current(held));
    // If the module has no record of this raw socket, its owner is the zone `default`. The record
    // cannot be missing for lack of memory: that happens only to a socket that the kernel creates
    // for a listener's new connection.
    let (owner, speaker) = match sockets::other(sock.key(), held) {
        Some(other) => (other.owner, other.sending_zone(running)),
        None => (
            ScId::DEFAULT,
            Some(if running == ScId::KERNEL {
                ScId::DEFAULT
            } else {
                running
            }),
        ),
    };
    let scid = speaker.unwrap_or(owner);
    let is_checked = scid.0 > ScId::DEFAULT.0 && !allows_all(generation);
    let fault = match packet {
        _ if speaker.is_none() => Some(Reason::NoPermission),
        // Deny IP fragments that a zone builds itself. A fragment has no label of its own, so the
        // receiver could reassemble it into another zone's packet.
        _ if is_checked && packet.is_fragment() => Some(Reason::NoLabel),
        _ if is_checked && packet.is_source_routed() => Some(Reason::SourceRoute),
        _ => None,
    };
    if fault.is_some_and(|reason| departure::must_drop(reason, scid, packet, generation)) {
        return Departure::Drop;
    }
    let kind = if packet.leaves_to_group() {
        FlowKind::Group
    } else {
        FlowKind::Datagram
    };
    let is_outside = kind == FlowKind::Group || nodes::get(packet.daddr(), held).is_none();
    if is_checked
        && is_outside
        && egress::check(
            scid,
            kind,
            &packet.flow(),
            HostId::NONE,
            departure::HOOK,
            held,
        )
        .is_err()
    {
        counters::add(Event::OutRefused);
        return Departure::Drop;
    }
    match scid.is_exempt() || packet.is_fragment() {
        true => Departure::Bare,
        false => departure::label_stateless(packet, (scid, 0), held),
    }
}
