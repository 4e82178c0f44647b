// SPDX-License-Identifier: GPL-2.0

//! May a zone talk to a machine that is no node? Its own node decides, because nobody else can. Any context; RCU is held.

use super::flows::{self, Packets};
use super::hosts::Host;
use crate::engine::flow::udp::Side;
use crate::engine::host::HostId;
use crate::engine::packet::{TCP, UDP};
use crate::engine::{Decision, Flow, Peer, Policy, Reason, Remote, ScId, SnId};
use crate::hooks::{decide, enforce, AuditContext, Verdict};
use crate::state::{nodes, policy};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::Fate;

/// How a zone talks to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::hooks) enum FlowKind {
    /// By a connection.
    Connection,
    /// By a datagram.
    Datagram,
    /// By a datagram to one of its socket's clients.
    Reply,
    /// By a datagram to a multicast or broadcast address.
    Group,
}

impl FlowKind {
    /// That of a TCP or UDP socket, which has this side of a UDP flow.
    #[inline(always)]
    pub(in crate::hooks) fn of(protocol: u8, to_group: bool, side: Option<Side>) -> Self {
        match side {
            _ if protocol == TCP => Self::Connection,
            _ if to_group => Self::Group,
            Some(Side::Server) => Self::Reply,
            _ => Self::Datagram,
        }
    }

    /// What the policy says about it.
    #[inline(always)]
    fn evaluate(self, policy: &Policy<'_>, source: Peer, remote: &Remote) -> Decision {
        match self {
            Self::Connection => policy.network_connect(source, Peer::OUTSIDE, remote),
            Self::Datagram => policy.network_datagram(source, Peer::OUTSIDE, remote),
            Self::Reply => policy.network_reply(source, Peer::OUTSIDE, remote),
            Self::Group => policy.network_multicast(source, Peer::OUTSIDE, remote),
        }
    }
}

/// The decision on a zone's flow. `pattern` is the one that the flow remembers, and afterwards the one that allows it.
pub(super) fn evaluate(
    source: Peer,
    kind: FlowKind,
    flow: &Flow,
    pattern: &mut HostId,
    held: &Held<'_>,
) -> Decision {
    // Its servers, and the resolver that finds them, need not be nodes.
    if source.scid == ScId::MANAGEMENT {
        return Decision::PERMIT;
    }
    let remote = Remote::receiver_of(flow);
    decide(policy::get(held).as_ref(), source.scid, |policy| {
        if !policy.meta().has_host_names() {
            return kind.evaluate(policy, source, &remote);
        }
        let host = Host {
            zone: source.scid,
            address: remote.address,
            remembered: *pattern,
        };
        let (decision, found) = host.decide(policy, held, &|policy| {
            kind.evaluate(policy, source, &remote)
        });
        *pattern = found;
        decision
    })
}

/// Whether a zone's flow is refused now, but a rule with `names` would allow it if its address were known.
pub(in crate::hooks) fn needs_host_name(
    host: Host,
    kind: FlowKind,
    remote: &Remote,
    held: &Held<'_>,
) -> bool {
    let Some(policy) = policy::get(held) else {
        return false;
    };
    let source = nodes::local(host.zone);
    let is_named =
        |policy: &Policy<'_>| policy.grants_host(source, remote, kind == FlowKind::Connection);
    host.find(&policy, held, |policy| is_named(policy).then_some(()))
        .is_none()
        && is_named(&policy.named(HostId::ANY))
        && kind.evaluate(&policy, source, remote).reason == Reason::NoPermission
}

/// Its packets, for the records.
pub(super) fn flow_record(source: Peer, kind: FlowKind, flow: &Flow) -> Packets<'_> {
    Packets {
        source,
        target: Peer::OUTSIDE,
        flow,
        remote: flow.daddr,
        reply: kind == FlowKind::Reply,
        multicast: kind == FlowKind::Group,
    }
}

/// Carries the decision out. A TCP or UDP flow that passes is recorded with its packet, and any other here.
pub(super) fn record_and_enforce(
    decision: Decision,
    source: Peer,
    kind: FlowKind,
    flow: &Flow,
    hook: &'static str,
    held: &Held<'_>,
) -> Verdict {
    if !decision.permit || !matches!(flow.protocol, TCP | UDP) {
        flows::record_attempt(&flow_record(source, kind, flow), decision, held);
    }
    enforce(
        decision,
        &AuditContext::of_packet(
            hook,
            [source, Peer::OUTSIDE],
            flow,
            kind == FlowKind::Connection,
            kind == FlowKind::Group,
        ),
    )
}

/// Both for a zone on this node.
pub(in crate::hooks) fn check(
    subject: ScId,
    kind: FlowKind,
    flow: &Flow,
    mut pattern: HostId,
    hook: &'static str,
    held: &Held<'_>,
) -> Verdict {
    let source = nodes::local(subject);
    record_and_enforce(
        evaluate(source, kind, flow, &mut pattern, held),
        source,
        kind,
        flow,
        hook,
        held,
    )
}

/// Carries out a decision on a packet that is on its way to a node. Its receiving zone is not known, and is logged as `default`.
#[cold]
pub(super) fn enforce_in_transit(
    decision: Decision,
    source: Peer,
    receiver: SnId,
    (flow, reply): (&Flow, bool),
    held: &Held<'_>,
) -> Fate {
    let target = Peer {
        scid: ScId::DEFAULT,
        snid: receiver,
    };
    if !decision.permit || !matches!(flow.protocol, TCP | UDP) {
        flows::record_attempt(
            &Packets {
                reply,
                ..Packets::in_transit([source, target], decision, flow, false)
            },
            decision,
            held,
        );
    }
    enforce(
        decision,
        &AuditContext::of_packet(
            "transit",
            [source, target],
            flow,
            flow.protocol == TCP,
            false,
        ),
    )
    .map_or(Fate::Drop, |()| Fate::Keep)
}
