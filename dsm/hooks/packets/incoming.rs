// SPDX-License-Identifier: GPL-2.0

//! Decides whether a TCP or UDP socket may receive a packet. The `security_sock_rcv_skb()` hook
//! calls this code for the packets that no cached verdict allows. Until a policy is loaded, a node
//! that has joined a cluster delivers packets only to DSI's own programs, and any other node
//! delivers all packets.
//!
//! Softirq, under the IP layer's RCU read lock; must not sleep; the socket may be unlocked.

use super::admit::{record_labelled_segment, HOOK};
use super::flows::{self, Packets};
use super::rules::{Arrival, Ruling, SocketRole};
use super::sender::{Sender, Stream};
use super::{blocked, plaintext, resolver, sctp, unmapped};
use crate::counters::{self, Event as Counted};
use crate::engine::flow::tcp::{Role, Unlabelled};
use crate::engine::flow::udp::{Event, Side};
use crate::engine::packet::TCP;
use crate::engine::protocols::SCTP;
use crate::engine::{Decision, Flow, Peer, Reason, Remote, ScId};
use crate::hooks::{allows_all, enforce, refuse, AuditContext, Verdict};
use crate::state::records::Ticket;
use crate::state::sockets::{self, Datagram, Socket};
use crate::state::udp::Pair;
use crate::state::{self, nodes, policy, tasks};
use crate::sys::hosts::Reply;
use crate::sys::net::SockRef;
use crate::sys::packet::{Incoming, Packet};
use crate::sys::sync::ptrmap::Held;

/// The module's state for a receiving socket, including its TCP or UDP state for the packet's
/// sender.
struct Receiver<'a> {
    socket: Option<&'a Socket>,
    stream: Option<Stream<'a>>,
    pair: Option<Pair<'a>>,
    socket_role: SocketRole,
}

impl<'a> Receiver<'a> {
    #[inline(always)]
    fn of(sock: SockRef<'_>, packet: &Packet<'_>, held: &'a Held<'_>) -> Self {
        if packet.protocol() == TCP {
            let tcp = sockets::tcp(sock, held);
            let stream = tcp.map(|tcp| (&tcp.connection, tcp.connection.state()));
            let role = if packet.is_listening() {
                Role::Passive
            } else {
                stream.map_or(Role::Unknown, |(_, state)| state.role())
            };
            return Self {
                socket: tcp.map(|tcp| &**tcp),
                stream,
                pair: None,
                socket_role: SocketRole::Stream(role),
            };
        }
        let udp = sockets::udp(sock, held);
        let pair = udp.map(|udp| Pair::of(udp, packet.source(), held));
        let socket_role = match pair {
            Some(pair) if pair.side == Some(Side::Client) => SocketRole::Client,
            Some(pair) if pair.has_asked_group(held) => SocketRole::GroupsClient,
            _ => SocketRole::Server,
        };
        Self {
            socket: udp.map(|udp| &**udp),
            stream: None,
            pair,
            socket_role,
        }
    }
}

/// How an incoming packet affects the module's record of its TCP connection or UDP flow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    /// The packet is accepted, and updates the receiving socket's state for its connection or peer.
    Flow,
    /// The packet is accepted, but changes no socket state, because a node's kernel sent it rather
    /// than a zone. A TCP reset is an example.
    Kernel,
    /// The packet must not create or update connection state. Either it is denied, or it failed a
    /// built-in check, such as label verification, and passes only because of permissive mode.
    Rejected,
}

impl Admission {
    #[inline(always)]
    fn of(decision: Decision, sender: &Sender) -> Self {
        if !decision.permit
            || sender.fault.is_some()
            || matches!(decision.reason, Reason::NotBound | Reason::NoMemory)
        {
            Self::Rejected
        } else if sender.peer.scid == ScId::KERNEL {
            Self::Kernel
        } else {
            Self::Flow
        }
    }
}

/// Decides whether a TCP or UDP socket may receive this packet.
#[inline(never)]
pub(crate) fn check_incoming(
    sock: SockRef<'_>,
    incoming: &Incoming<'_>,
    held: &Held<'_>,
) -> Verdict {
    let (generation, packet) = (state::generation(), &incoming.packet());
    if allows_all(generation) {
        return Ok(());
    }
    let Receiver {
        socket,
        stream,
        pair,
        socket_role,
    } = Receiver::of(sock, packet, held);
    let (owner, policy) = (sockets::owner_of(socket), policy::get(held));
    if owner.is_exempt() {
        return Ok(());
    }
    let arrival = Arrival {
        sock,
        socket,
        socket_role,
        packet,
        policy: policy.as_ref(),
        generation,
        held,
    };

    let sender = identify_sender(&arrival, stream, incoming);
    let ruling = evaluate_policy(&arrival, &sender, stream, incoming);
    let mut decision = apply_local_exemptions(&arrival, &sender, ruling.decision, incoming);
    let is_exempted = decision != ruling.decision && !decision.is_refusal();

    let admission = Admission::of(decision, &sender);
    let udp_flow = match admission {
        Admission::Kernel if !decision.is_refusal() => {
            counters::add(Counted::InKernel);
            return Ok(());
        }
        _ if decision.is_refusal() && is_stray(packet, &sender, held, incoming) => return Ok(()),
        Admission::Flow => {
            let cached_for = cache_generation(&arrival, &sender, owner);
            let udp_flow = update_udp_state(&arrival, pair, &ruling, cached_for);
            if packet.protocol() == TCP && !update_tcp_state(stream, &sender, packet, cached_for) {
                decision = refuse(arrival.policy, Reason::NotBound);
            } else {
                count_accepted(&sender);
            }
            udp_flow
        }
        Admission::Kernel | Admission::Rejected => {
            note_rejected_datagram(&arrival, pair, &sender, decision);
            None
        }
    };

    let ruled = Flow {
        dport: ruling.own_port,
        ..packet.flow()
    };
    // Do not count a packet that `apply_local_exemptions` allowed, such as one from the manager. It
    // never leaves this node, so it does not belong in the flow statistics.
    if !is_exempted {
        let recorded = sender
            .unmapped
            .map_or(decision, |_| unmapped::with_reason(decision));
        let ticket = record_flow(&arrival, &sender, (recorded, &ruled), udp_flow);
        cache_ticket(&ruling, ticket, decision, admission);
    }
    if decision.is_by_right() {
        return Ok(());
    }
    enforce_on_packet(
        decision,
        &sender,
        arrival.targets()[0],
        (packet, &ruled),
        incoming,
        held,
    )
}

/// Identifies a packet's sender. Sets `Sender::fault` to a denial reason if the packet bypassed a
/// required WireGuard tunnel, or if its zone cannot be determined because it uses an address that
/// is not registered for any node.
#[inline(always)]
fn identify_sender(
    arrival: &Arrival<'_>,
    stream: Option<Stream<'_>>,
    incoming: &Incoming<'_>,
) -> Sender {
    let mut sender = Sender::of(arrival.packet, stream, arrival.held, || {
        incoming.handshake()
    });
    let Some(policy) = arrival.policy.filter(|_| sender.fault.is_none()) else {
        return sender;
    };
    if plaintext::needs_tunnel(policy, sender.peer, sockets::owner_of(arrival.socket))
        && incoming.is_plaintext()
    {
        sender.fault = Some(Reason::Plaintext);
        return sender;
    }
    if sender.peer != Peer::OUTSIDE {
        return sender;
    }
    if unmapped::is_unlisted_packet(
        policy,
        sender.unmapped,
        arrival.packet,
        incoming,
        arrival.held,
    ) {
        // A client's request was checked when it left, so the rules decide on the answer. If they
        // deny it, the event must still name the cause.
        if arrival.is_answer() || arrival.socket_role == SocketRole::Stream(Role::Active) {
            sender.unmapped.get_or_insert(Peer::OUTSIDE);
        } else {
            sender.fault = Some(Reason::UnknownNode);
        }
    } else if sender.unmapped.is_none() && policy.meta().has_zone_denies() && !arrival.is_reply() {
        match unmapped::find_sending_zone(arrival.packet, arrival.held, incoming) {
            Ok(zone) => sender.unmapped = zone,
            Err(reason) => sender.fault = Some(reason),
        }
    }
    sender
}

/// Evaluates the policy for an incoming packet. Denies the packet regardless of the rules if the
/// module failed to allocate the socket's state, or if the sender cannot be the connection's peer.
#[inline(always)]
fn evaluate_policy(
    arrival: &Arrival<'_>,
    sender: &Sender,
    stream: Option<Stream<'_>>,
    incoming: &Incoming<'_>,
) -> Ruling {
    let (ruling, packet) = (arrival.evaluate(sender), arrival.packet);
    let is_kernel_reply =
        sender.peer.scid == ScId::KERNEL && sender.fault.is_none() && packet.is_kernel_reply();
    let has_peer = || {
        !packet.is_listening() && stream.is_some_and(|(connection, _)| connection.peer().is_some())
    };
    let reason = match sender.peer {
        _ if arrival.socket.is_none() && arrival.sock.is_lost() => Reason::NoMemory,
        // Do not let a segment whose label names the kernel as its sender complete a TCP handshake.
        // The MAC of such a label covers no sequence numbers, so an attacker could replay it after
        // a captured SYN and get a connection.
        _ if is_kernel_reply && incoming.establishes() => Reason::NotBound,
        Peer::OUTSIDE if ruling.decision.permit && sender.fault.is_none() && has_peer() => {
            Reason::NotBound
        }
        _ => return ruling,
    };
    Ruling {
        decision: refuse(arrival.policy, reason),
        ..ruling
    }
}

/// Overrides the policy's denial of an unlabelled packet that comes from one of DSI's own programs
/// on this node, or from the receiving zone's own tun device.
///
/// DSI's programs send without labels, so that no key or policy can cut them off. Their packets are
/// therefore recognized by the sending socket. They may reach any local socket, except a TCP client
/// whose zone may not connect to the zone `default`.
#[inline(always)]
fn apply_local_exemptions(
    arrival: &Arrival<'_>,
    sender: &Sender,
    decision: Decision,
    incoming: &Incoming<'_>,
) -> Decision {
    if sender.peer != Peer::OUTSIDE || decision.is_by_right() {
        return decision;
    }
    let (owner, held) = (sockets::owner_of(arrival.socket), arrival.held);
    // Allow a packet that the receiving zone wrote to its own tun device, as the network proxy
    // pasta does for a rootless container. The data was already checked when the proxy's socket
    // received it.
    if incoming.is_from_users_tun() && tasks::current(held) == owner {
        return Decision::PERMIT;
    }
    let is_from_management = || {
        incoming
            .local_sender()
            .is_some_and(|key| sockets::owner_at(key, held) == ScId::MANAGEMENT)
    };
    match arrival.policy.filter(|_| {
        decision.reason != Reason::NoMemory && sender.fault.is_none() && is_from_management()
    }) {
        None => decision,
        Some(_)
            if arrival.socket_role != SocketRole::Stream(Role::Active)
                || owner == ScId::DEFAULT =>
        {
            Decision::PERMIT
        }
        Some(policy) => {
            let remote = Remote::sender_of(&arrival.packet.flow()).reversed();
            decision.or(|| {
                policy.network_connect(nodes::local(owner), nodes::local(ScId::DEFAULT), &remote)
            })
        }
    }
}

/// Returns the value with which to tag a packet's cached verdict: the generation, a counter that
/// changes with the policy, keys and node addresses. Returns 0, which disables caching, if the
/// packet must arrive through the WireGuard tunnel and a cache hit would skip that check.
#[inline(always)]
fn cache_generation(arrival: &Arrival<'_>, sender: &Sender, owner: ScId) -> u64 {
    match arrival.policy {
        Some(policy)
            if plaintext::needs_tunnel(policy, sender.peer, owner)
                && !plaintext::is_peer_address(arrival.packet.saddr(), arrival.held) =>
        {
            0
        }
        _ => arrival.generation,
    }
}

/// Updates the socket's state for the sender of an allowed datagram, and caches the verdict there
/// unless `generation` is 0. Returns that per-peer state, or `None` for a TCP segment or if the
/// socket has no such state.
#[inline(always)]
fn update_udp_state<'a>(
    arrival: &Arrival<'a>,
    pair: Option<Pair<'a>>,
    ruling: &Ruling,
    generation: u64,
) -> Option<&'a sockets::Flow> {
    let packet = arrival.packet;
    let event = if ruling.is_reply {
        Event::ReceiveReply
    } else {
        Event::Receive
    };
    let flow = pair?.apply(event, arrival.held)?;
    if let Some(label) = packet.label_words().filter(|_| generation != 0) {
        let datagram = Datagram::of(packet.is_ipv4(), packet.tuple(), packet.next_header());
        flow.allow_arrival(generation, datagram, label);
    }
    Some(flow)
}

/// Updates the state of a TCP connection for an allowed incoming segment. Returns false if the
/// segment's label names a sender other than the connection's known peer.
#[inline(always)]
fn update_tcp_state(
    stream: Option<Stream<'_>>,
    sender: &Sender,
    packet: &Packet<'_>,
    generation: u64,
) -> bool {
    if let Some(label) = &sender.label {
        return record_labelled_segment(stream, label, packet, packet.is_listening(), generation)
            .is_ok();
    }
    if let Some((connection, state)) = stream.filter(|_| !packet.is_listening() && !packet.is_syn())
    {
        let is_outside = sender.peer == Peer::OUTSIDE;
        if !is_outside {
            connection.receive_bare(state);
        }
        // Cache the verdict, so that the connection's later unlabelled segments skip this check. If
        // the peer is a node, do so only if the policy requires labels on just the TCP handshake,
        // because otherwise the peer's later segments must be labelled.
        if generation != 0 && packet.options().is_empty() && (is_outside || policy::handshake()) {
            connection.allow_bare(
                state,
                generation,
                if is_outside {
                    Unlabelled::Outside
                } else {
                    Unlabelled::Peer
                },
            );
        }
    }
    true
}

/// Counts an accepted packet as coming from outside, as labelled, or as an unlabelled segment of a
/// verified connection.
#[inline(always)]
pub(super) fn count_accepted(sender: &Sender) {
    if sender.peer == Peer::OUTSIDE {
        counters::add(Counted::InUnlabelled);
    } else if sender.label.is_some() {
        counters::add(Counted::InLabelled);
    } else {
        counters::add(Counted::InBare);
    }
}

/// Records that a datagram was denied, so that the receiving socket no longer counts as the server
/// of that sender. Does nothing if the datagram could be forged in a node's name.
#[inline(always)]
fn note_rejected_datagram<'a>(
    arrival: &Arrival<'a>,
    pair: Option<Pair<'a>>,
    sender: &Sender,
    decision: Decision,
) {
    let (packet, held) = (arrival.packet, arrival.held);
    let Some(pair) = pair.filter(|_| !packet.to_group()) else {
        return;
    };
    // An unlabelled packet counts as an outside host's only if its source is not a node's address.
    // Otherwise an attacker could spoof that address to reset the state of a node's flow.
    let is_outside = sender.peer == Peer::OUTSIDE
        && sender.fault.is_none()
        && nodes::get(packet.saddr(), held).is_none();
    if decision.reason == Reason::NoPermission || is_outside && !decision.permit {
        pair.apply(Event::ReceiveRefused, held);
    }
}

/// Whether a TCP segment from a node belongs to a connection that no longer exists. If so,
/// increments a counter. The caller accepts such a segment without logging, because TCP only
/// answers it with a reset.
#[cold]
fn is_stray(
    packet: &Packet<'_>,
    sender: &Sender,
    held: &Held<'_>,
    incoming: &Incoming<'_>,
) -> bool {
    let is_unlabelled = sender.peer == Peer::OUTSIDE && sender.fault.is_none();
    let is_stray = packet.protocol() == TCP
        && packet.is_listening()
        && policy::handshake()
        && (is_unlabelled || sender.fault == Some(Reason::BadMac))
        && nodes::get(packet.saddr(), held).is_some()
        && incoming.is_stray();
    if is_stray {
        counters::add(Counted::InStray);
    }
    is_stray
}

/// Adds an incoming packet's flow to the flow statistics, at most once a minute. If it adds the
/// flow, returns a handle to the counter that it used.
#[inline(always)]
fn record_flow(
    arrival: &Arrival<'_>,
    sender: &Sender,
    (decision, ruled): (Decision, &Flow),
    flow: Option<&sockets::Flow>,
) -> Option<Ticket> {
    let (packet, source, owner) = (
        arrival.packet,
        sender.verified(),
        sockets::owner_of(arrival.socket),
    );
    let reply = match arrival.socket_role {
        SocketRole::Stream(role) => flows::is_client(role, packet.ports().rotate_left(16)),
        _ => arrival.is_answer(),
    };
    let attempt = |detail| {
        flows::is_new_attempt(
            [source.scid, owner],
            packet.source().0,
            packet.ports(),
            detail,
        )
    };
    let is_new = match flow {
        Some(flow) => {
            flows::is_new_datagram_flow(flow, true, source.scid, decision.reason.number())
        }
        None if packet.is_first() => attempt(packet.seq()),
        // Report an established TCP connection as still active only on the server's node, so that
        // the two ends do not both report it.
        None if packet.protocol() == TCP && decision.permit => arrival
            .socket
            .is_some_and(|socket| socket.is_due(|| !packet.is_listening() && !reply))
            .then_some(false),
        None => attempt(decision.reason.number() << 8 | u32::from(packet.protocol())),
    };
    let flow = &Flow {
        sport: if reply && sender.port != 0 {
            sender.port
        } else {
            ruled.sport
        },
        ..*ruled
    };
    let (target, multicast) = (nodes::local(owner), packet.to_group());
    Some(
        Packets {
            source,
            target,
            flow,
            remote: flow.saddr,
            reply,
            multicast,
        }
        .record(decision, is_new?, arrival.held),
    )
}

/// Saves `ticket`, a handle to the flow's statistics counter, in the verdict cache. Later flows
/// that use the cached verdict can then be counted without looking the counter up. Does nothing if
/// the packet was rejected, or if `decision` overrides the result of the policy's rules.
#[inline(always)]
fn cache_ticket(ruling: &Ruling, ticket: Option<Ticket>, decision: Decision, admission: Admission) {
    if let Some((service, ticket)) = ruling.service.zip(ticket) {
        if decision == ruling.decision && admission != Admission::Rejected {
            service.set_ticket(ticket);
        }
    }
}

/// Enforces the decision on an incoming packet. `scid` is the receiving zone. If the packet is
/// denied and the policy says to reject rather than silently drop, also sends an error to the
/// sender.
pub(super) fn enforce_on_packet(
    decision: Decision,
    sender: &Sender,
    scid: ScId,
    (packet, flow): (&Packet<'_>, &Flow),
    incoming: &Incoming<'_>,
    held: &Held<'_>,
) -> Verdict {
    let (decision, source) = match sender.unmapped {
        Some(claim) if decision.is_refusal() => (unmapped::with_reason(decision), claim),
        _ => (decision, sender.peer),
    };
    let is_connection = matches!(packet.protocol(), TCP | SCTP) && !packet.is_raw();
    let verdict = enforce(
        decision,
        &AuditContext::of_packet(
            HOOK,
            [source, nodes::local(scid)],
            flow,
            is_connection,
            packet.to_group(),
        ),
    );
    if verdict.is_err()
        && !packet.is_raw()
        && packet.opens()
        && policy::get(held).is_some_and(|policy| {
            policy.meta().reject() && (packet.protocol() != SCTP || sctp::rejects(&policy))
        })
    {
        incoming.reject();
    }
    verdict
}

/// Returns the sender and the receiving zone of an allowed packet from port 53, or `None` if the
/// packet is not a usable DNS reply. The manager learns the addresses of host names from such
/// replies, and uses the sender to decide whether to trust one.
pub(crate) fn dns_reply(sock: SockRef<'_>, packet: &Packet<'_>, held: &Held<'_>) -> Option<Reply> {
    let Receiver {
        socket,
        stream,
        socket_role,
        ..
    } = Receiver::of(sock, packet, held);
    let (zone, sender) = (
        sockets::owner_of(socket),
        Sender::of(packet, stream, held, || None),
    );
    let is_answer = matches!(
        socket_role,
        SocketRole::Client | SocketRole::Stream(Role::Active)
    ) && !packet.to_group();
    let is_proven =
        sender.fault.is_none() && sender.unmapped.is_none() && !sender.peer.scid.is_exempt();
    // Do not trust a DNS reply whose source port is 53 only because of NAT, unless it comes from
    // Docker's resolver. An unprivileged user could have bound the real port.
    let is_server = sender.port == 0 || resolver::is_answer(sender.peer.scid, packet);
    let is_own = sender.peer.scid == zone && zone != ScId::DEFAULT;
    (is_answer && is_proven && is_server && !is_own && !zone.is_exempt()).then(|| {
        Reply::new(
            sender.peer,
            packet.source().0,
            zone,
            state::hosts::stream_id(sock),
        )
    })
}

/// Whether a queued datagram may still be read under the current policy. Verifies its label again,
/// because an earlier policy may have accepted it unchecked. Any context; the caller logs and
/// counts.
pub(crate) fn may_read_queued(sock: SockRef<'_>, packet: &Packet<'_>, held: &Held<'_>) -> bool {
    let (generation, policy) = (state::generation(), policy::get(held));
    let Receiver {
        socket,
        socket_role,
        ..
    } = Receiver::of(sock, packet, held);
    if blocked::revokes(sockets::owner_of(socket), packet.saddr(), held) {
        return false;
    }
    let arrival = Arrival {
        sock,
        socket,
        socket_role,
        packet,
        policy: policy.as_ref(),
        generation,
        held,
    };
    allows_all(generation)
        || sockets::owner_of(socket).is_exempt()
        || arrival
            .evaluate(&Sender::of(packet, None, held, || None))
            .decision
            .permit
}
