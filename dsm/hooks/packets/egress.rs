// SPDX-License-Identifier: GPL-2.0

//! Decides whether a zone may reach a host outside the cluster. The sender's node checks this,
//! because the receiver runs no module. Any context; RCU is held.

use super::flows::{self, Packets};
use super::hosts::Host;
use super::{rules, unmapped};
use crate::engine::flow::tcp::Role;
use crate::engine::flow::udp::Side;
use crate::engine::host::HostId;
use crate::engine::packet::{TCP, UDP};
use crate::engine::protocols::SCTP;
use crate::engine::{Decision, Flow, Peer, Policy, Reason, Remote, ScId, SnId};
use crate::hooks::{decide, enforce, refuse, AuditContext, Verdict};
use crate::state::{nodes, policy};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::Fate;

/// The kind of traffic that a zone sends to an outside host, such as a TCP connection or a
/// multicast datagram. The policy has a separate check for each kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::hooks) enum FlowKind {
    /// The zone opens or uses a TCP connection.
    Connection,
    /// A datagram that is not a reply.
    Datagram,
    /// A datagram from a server to one of its clients.
    Reply,
    /// A datagram to a multicast or broadcast address.
    Group,
    /// An SCTP association, in which the outside host has this role.
    Association(Role),
}

impl FlowKind {
    /// Determines the kind of an outgoing packet. `to_group` means that its destination is a
    /// multicast or broadcast address. `side` says whether a UDP socket is the client or the server
    /// of the flow, if that is known.
    #[inline(always)]
    pub(in crate::hooks) fn of(protocol: u8, to_group: bool, side: Option<Side>) -> Self {
        match side {
            _ if protocol == TCP => Self::Connection,
            _ if protocol == SCTP => Self::Association(Role::Passive),
            _ if to_group => Self::Group,
            Some(Side::Server) => Self::Reply,
            _ => Self::Datagram,
        }
    }

    /// Decides whether `source` may send to the outside host `remote`, using the policy's check for
    /// `self`.
    #[inline(always)]
    fn evaluate(self, policy: &Policy<'_>, source: Peer, remote: &Remote) -> Decision {
        match self {
            Self::Connection => policy.network_connect(source, Peer::OUTSIDE, remote),
            Self::Datagram => policy.network_datagram(source, Peer::OUTSIDE, remote),
            Self::Reply => policy.network_reply(source, Peer::OUTSIDE, remote),
            Self::Group => policy.network_multicast(source, Peer::OUTSIDE, remote),
            Self::Association(role) => evaluate_association(policy, role, source, remote),
        }
    }
}

#[inline(never)]
fn evaluate_association(
    policy: &Policy<'_>,
    role: Role,
    source: Peer,
    remote: &Remote,
) -> Decision {
    rules::decide_by_role(
        role,
        source,
        Peer::OUTSIDE,
        remote,
        |client, server, remote| policy.sctp_association(client, server, remote),
    )
}

/// Whether the other end of a TCP connection is the metadata service of this node's cloud identity,
/// under a policy that does not guard that service by itself.
#[inline(always)]
pub(in crate::hooks) fn is_guarded(policy: &Policy<'_>, remote: &Remote) -> bool {
    policy::guards_metadata() && !policy.meta().has_safe_defaults() && remote.is_metadata_service()
}

/// Refuses a flow whose destination is missing from the node map, but is not an outside host's.
fn refuse_node_address(flow: &Flow, held: &Held<'_>) -> Option<Decision> {
    let policy = policy::get(held);
    if nodes::is_blocked(flow.daddr, held) {
        return Some(refuse(policy.as_ref(), Reason::BlockedNode));
    }
    let policy = policy.filter(|policy| unmapped::needs_listed_addresses(policy, flow))?;
    nodes::is_peers_unlisted(flow.daddr, held).then(|| policy.refuse(Reason::UnknownNode))
}

/// Evaluates the policy for a zone's flow to an outside host. `pattern` holds the host-name
/// pattern, such as `*.example.com`, that last allowed the flow, if any. It is set to the pattern
/// that allows the flow now.
pub(super) fn evaluate(
    source: Peer,
    kind: FlowKind,
    flow: &Flow,
    pattern: &mut HostId,
    held: &Held<'_>,
) -> Decision {
    // Always allow DSI's own programs. They must reach the DSI servers and DNS, which may be
    // outside the cluster.
    if source.scid == ScId::MANAGEMENT {
        return Decision::PERMIT;
    }
    if let Some(refusal) = refuse_node_address(flow, held) {
        return refusal;
    }
    let remote = Remote::receiver_of(flow);
    decide(policy::get(held).as_ref(), source.scid, |policy| {
        // No host name opens the metadata service. A raw socket's segment is not a connection, so
        // the policy does not guard it by itself.
        let is_raw = kind != FlowKind::Connection && policy.guards_metadata(source.scid, &remote);
        if flow.protocol == TCP && (is_raw || is_guarded(policy, &remote)) {
            let decision = kind.evaluate(policy, source, &remote);
            return decision.and(|| policy.metadata_service(source, &remote));
        }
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

/// Checks the destination to which this node has translated a zone's flow. Rules name the address
/// that the program used, `asked`, but a translation opens no node and no metadata service.
pub(super) fn check_translated(
    source: Peer,
    kind: FlowKind,
    [asked, sent]: [&Flow; 2],
    hook: &'static str,
    held: &Held<'_>,
) -> Verdict {
    if (asked.daddr, asked.dport) == (sent.daddr, sent.dport) || source.scid.is_exempt() {
        return Ok(());
    }
    let remote = Remote::receiver_of(sent);
    let of_metadata = || {
        let policy = policy::get(held)?;
        let is_guarded = sent.protocol == TCP && policy.guards_metadata(source.scid, &remote);
        is_guarded.then(|| policy.metadata_service(source, &remote))
    };
    match refuse_node_address(sent, held).or_else(of_metadata) {
        Some(decision) if !decision.is_by_right() => {
            record_and_enforce(decision, source, kind, sent, hook, held)
        }
        _ => Ok(()),
    }
}

/// Whether traffic to an outside host is denied only because the host's address has not yet been
/// matched to a DNS name, while a rule for host names could allow the traffic.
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

/// Describes a flow to an outside host for the flow statistics that the manager reports.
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

/// Enforces a decision on a flow to an outside host, and adds the flow to the flow statistics. An
/// allowed TCP or UDP flow is not added here, because it is counted when its packet leaves.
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
            matches!(kind, FlowKind::Connection | FlowKind::Association(_)),
            kind == FlowKind::Group,
        ),
    )
}

/// Evaluates and enforces the policy for a local zone's flow to an outside host.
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

/// Enforces a decision on a routed or translated packet to a node, and adds the packet to the flow
/// statistics unless it is allowed TCP or UDP. The receiving zone is unknown at this point, so the
/// audit event names the zone `default`.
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
            matches!(flow.protocol, TCP | SCTP),
            false,
        ),
    )
    .map_or(Fate::Drop, |()| Fate::Keep)
}
