// SPDX-License-Identifier: GPL-2.0

//! Decides whether an outgoing TCP or UDP packet may leave, and with which label. The module's
//! LOCAL_OUT hook, which runs after all other LOCAL_OUT hooks, calls this code for the packets that
//! its fast paths cannot handle.
//!
//! Process context for most datagrams, softirq for most of TCP; RCU is held; must not sleep. Labels
//! do not depend on the policy: a node labels its packets as soon as it has keys.

use super::egress::{self, FlowKind};
use super::hosts::Host;
use super::{flows, labels, seal};
use crate::counters::{self, Event as Counted};
use crate::engine::flow::tcp::{Labelling, State};
use crate::engine::flow::udp::{Endpoint, Event};
use crate::engine::host::HostId;
use crate::engine::outside::Address;
use crate::engine::packet::{LabelWords, TCP, UDP};
use crate::engine::{
    header6, network, Decision, Flow, Peer, Reason, Remote, ScId, SocketPermission,
};
use crate::hooks::processes::contexts;
use crate::hooks::{allows_all, decide, enforce, refuse, AuditContext};
use crate::state::sockets::{self, is_tagged, Datagram, Socket, Tcp, Udp, NO_LABEL};
use crate::state::udp::{self, Pair};
use crate::state::{self, hosts, nodes, policy, tasks};
use crate::sys::net::SockRef;
use crate::sys::output::{Outgoing, Sender};
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;
use core::ops::ControlFlow::{self, Break, Continue};

/// The hook name in the audit events of outgoing packets.
pub(super) const HOOK: &str = "local_out";

/// The verdict on an outgoing packet.
pub(super) enum Departure {
    /// Send the packet with this label.
    Label(LabelWords),
    /// Send the packet without a label, and remove any space reserved for one.
    Bare,
    /// Drop the packet.
    Drop,
    /// Drop the packet, and return an error to its sender at once.
    Refuse,
    /// Hold this SYN until the manager has loaded what it knows about the zone's address.
    AwaitHost(ScId, Address),
}

/// An outgoing packet, with what the kernel knows about its sender.
pub(super) struct Leaving<'a, 'hook> {
    pub(super) packet: &'a Packet<'a>,
    pub(super) out: &'a Outgoing<'hook>,
    /// Whether the packet already has space reserved for a label.
    pub(super) reserved: bool,
}

impl Leaving<'_, '_> {
    /// Returns the sender's real port, which policy rules match, or 0 if the packet's header
    /// already shows it. The real port is the one before the IPVS load balancer rewrote the header
    /// or, for a proxy's socket, the port of the server behind the proxy.
    #[inline(always)]
    pub(super) fn hidden_port(&self, sock: SockRef<'_>, socket: Option<&Socket>) -> u16 {
        let shown = self.packet.source().1;
        let own = if self.out.is_by_ipvs() {
            sock.port()
        } else {
            shown
        };
        Some(socket.map_or(own, |socket| socket.ruled_port(own)))
            .filter(|port| *port != shown)
            .unwrap_or(0)
    }

    /// Whether the packet is a SYN-ACK that the kernel sends for a listening socket.
    #[inline(always)]
    fn is_listener_syn_ack(&self) -> bool {
        matches!(
            self.out.sender(),
            Sender::Listener | Sender::Request | Sender::None
        ) && self.packet.is_syn_ack()
    }

    /// Whether the sender added IPv6 extension headers with which the packet must not leave.
    #[inline(always)]
    pub(super) fn has_forbidden_headers(&self) -> bool {
        !self.packet.is_ipv4()
            && !self.packet.options().is_empty()
            && !self.reserved
            && has_forbidden_headers(self.packet)
    }
}

/// Decides whether a TCP or UDP socket's packet may leave, and with which label.
#[inline(always)]
pub(super) fn check_outgoing(
    sock: SockRef<'_>,
    leaving: &Leaving<'_, '_>,
    held: &Held<'_>,
) -> Departure {
    let (generation, packet) = (state::generation(), leaving.packet);
    let is_udp = leaving.out.sender() == Sender::Udp;
    let (tcp, udp) = if is_udp {
        (None, sockets::udp(sock, held))
    } else {
        (sockets::tcp(sock, held), None)
    };
    let socket = tcp.map(|tcp| &**tcp).or(udp.map(|udp| &**udp));
    let owner = sockets::owner_of(socket);
    if is_unlabelled(sock, socket, packet.protocol()) {
        return label_if_probe(leaving, owner, held);
    }
    if is_invalid(sock, socket, leaving, owner, generation) {
        return Departure::Drop;
    }
    let port = leaving.hidden_port(sock, socket);
    match (tcp, udp, packet.protocol()) {
        (Some(tcp), _, TCP) => check_segment(tcp, leaving, port, generation, held),
        (_, Some(udp), UDP) => check_datagram(udp, packet, port, generation, held),
        (_, None, UDP) if is_udp => label_untracked_datagram(packet, (owner, port), held),
        // Label all remaining packets with the zone that owns `sock`. An example is a tunnel's UDP
        // packet that wraps a TCP segment, where `sock` is the segment's socket.
        _ => label_stateless(packet, (owner, port), held),
    }
}

/// Decides whether a packet from a normally unlabelled socket, such as the manager's, gets a label.
/// It gets one only if it is a probe, which the manager sends to test whether the network delivers
/// labels to another node.
#[inline(always)]
fn label_if_probe(leaving: &Leaving<'_, '_>, owner: ScId, held: &Held<'_>) -> Departure {
    if owner == ScId::MANAGEMENT && leaving.out.mark() == network::MARK_PROBE {
        label_stateless(leaving.packet, (owner, 0), held)
    } else {
        Departure::Bare
    }
}

/// Whether an outgoing packet must be dropped regardless of the policy's rules. The reasons are
/// source routing, forbidden IPv6 extension headers, and a failure to allocate the module's state
/// for the sending socket.
#[inline(always)]
pub(super) fn is_invalid(
    sock: SockRef<'_>,
    socket: Option<&Socket>,
    leaving: &Leaving<'_, '_>,
    owner: ScId,
    generation: u64,
) -> bool {
    let packet = leaving.packet;
    socket.is_none() && sock.is_lost() && must_drop(Reason::NoMemory, owner, packet, generation)
        || packet.is_source_routed() && must_drop(Reason::SourceRoute, owner, packet, generation)
        || leaving.has_forbidden_headers()
}

/// Labels a datagram from a socket that was created before the module was loaded. The socket has no
/// recorded owner, so the label names the zone of the running process.
#[inline(always)]
fn label_untracked_datagram(
    packet: &Packet<'_>,
    (owner, port): (ScId, u16),
    held: &Held<'_>,
) -> Departure {
    let scid = match tasks::current(held) {
        ScId::MANAGEMENT => return Departure::Bare,
        ScId::KERNEL => owner,
        running => running,
    };
    label_stateless(packet, (scid, port), held)
}

/// Chooses the label of a TCP segment to a node, or checks a segment to a host outside the cluster.
#[inline(always)]
fn check_segment(
    tcp: &Tcp,
    leaving: &Leaving<'_, '_>,
    port: u16,
    generation: u64,
    held: &Held<'_>,
) -> Departure {
    let (packet, scid) = (leaving.packet, tcp.owner());
    let is_listener_syn_ack = leaving.is_listener_syn_ack();
    let (state, labelling) = choose_labelling(tcp, leaving, is_listener_syn_ack);
    if labelling == Labelling::Bare {
        counters::add(Counted::OutBare);
        return Departure::Bare;
    }
    if packet.is_first() && !allows_all(generation) {
        contexts::uses_port(tcp, TCP, packet.source().1, held);
    }
    let Some(node) = nodes::get(packet.daddr(), held) else {
        return check_outside_segment(
            (tcp, state, generation),
            leaving,
            scid,
            is_listener_syn_ack,
            held,
        );
    };
    let Labelling::Label(start) = labelling else {
        return Departure::Bare;
    };
    labels::of_segment(
        (tcp, state, generation),
        node,
        packet,
        (scid, port),
        start,
        held,
    )
    .map_or(Departure::Bare, Departure::Label)
}

/// Records an outgoing segment in its connection's state, and returns whether it needs a label.
#[inline(always)]
fn choose_labelling(
    tcp: &Tcp,
    leaving: &Leaving<'_, '_>,
    is_listener_syn_ack: bool,
) -> (State, Labelling) {
    let (packet, out) = (leaving.packet, leaving.out);
    // After a retransmission timeout, label segments again, because the receiver may have lost its
    // record of the connection. If the label would force IP fragmentation, add it only after every
    // second timeout, because the network may drop fragments.
    let needs_label_again =
        || out.timeouts() != 0 && (out.timeouts() % 2 == 0 || out.fits_with_label());
    let peer_start = || {
        if is_listener_syn_ack {
            Some(out.client_start(packet))
        } else {
            out.peer_start()
        }
    };
    labels::labelling(
        tcp,
        packet,
        is_listener_syn_ack,
        needs_label_again,
        peer_start,
    )
}

/// Checks a TCP connection to a host outside the cluster against the policy, and adds it to the
/// flow statistics. This happens at the SYN, and then once a minute. Other segments pass unchecked.
#[inline(always)]
fn check_outside_segment(
    (tcp, state, generation): (&Tcp, State, u64),
    leaving: &Leaving<'_, '_>,
    scid: ScId,
    is_listener_syn_ack: bool,
    held: &Held<'_>,
) -> Departure {
    let packet = leaving.packet;
    if !packet.is_syn() && !leaving.out.enters_vrf() {
        tcp.connection.set_outside(state, generation);
    }
    let is_due = !allows_all(generation)
        && (packet.is_first()
            || tcp
                .is_due(|| !is_listener_syn_ack && flows::is_client(state.role(), packet.ports())));
    if !is_due {
        return Departure::Bare;
    }
    // Try first the host-name pattern, such as `*.example.com`, that last allowed this connection.
    // It cannot come from the socket's previous connection, because sending a SYN clears it.
    let mut pattern = tcp.connection.host();
    let departure = check_egress(
        tcp,
        None,
        (packet, Some(leaving.out)),
        (scid, &mut pattern),
        held,
    );
    if pattern != HostId::NONE {
        tcp.connection.set_host(state, pattern);
    }
    departure
}

/// Chooses the label of a datagram to a node, or checks a datagram to a host outside the cluster.
/// Caches the result in the socket's state for that peer.
#[inline(always)]
fn check_datagram(
    udp: &Udp,
    packet: &Packet<'_>,
    port: u16,
    generation: u64,
    held: &Held<'_>,
) -> Departure {
    // Find the socket's cache entry for this destination. If there is none, as after destination
    // NAT, an IPv4 datagram uses `udp.first`, the entry that every UDP socket has.
    let cache = udp::find(udp, packet.destination(), held)
        .or(packet.is_ipv4().then_some(&udp.first))
        .filter(|_| !udp.is_lent());
    let datagram = Datagram::of(packet.is_ipv4(), packet.tuple(), UDP);
    // Bypass the cache for a datagram that NAT has rewritten and that goes to an outside host. The
    // verdict depends on the destination before NAT, which is not part of the cache key.
    let is_cacheable = |label: &LabelWords| *label != NO_LABEL || packet.asked() == packet.flow();
    if let Some(label) = cache
        .and_then(|flow| flow.label(generation, datagram))
        .filter(|label| !is_tagged(*label) && is_cacheable(label))
    {
        return if label == NO_LABEL {
            Departure::Bare
        } else {
            Departure::Label(label)
        };
    }
    let scid = match sending_zone(udp, packet, generation, held) {
        Continue(scid) => scid,
        Break(departure) => return departure,
    };
    let is_checked = !allows_all(generation);
    if is_checked {
        contexts::uses_port(udp, UDP, packet.source().1, held);
    }
    let label = match nodes::get(packet.daddr(), held) {
        Some(node) => match labels::make(node, packet, (scid, port), None, held) {
            Some(made) => seal::words(&made, packet),
            None => return Departure::Bare,
        },
        None if is_checked && !may_send_outside(udp, packet, scid, held) => {
            return Departure::Refuse
        }
        None => NO_LABEL,
    };
    if let Some(flow) = cache.filter(|_| is_cacheable(&label)) {
        flow.set_label(generation, datagram, label);
    }
    if label[0] == 0 {
        Departure::Bare
    } else {
        Departure::Label(label)
    }
}

/// Returns `Continue` with the zone that sends a datagram: the socket's owner, or another zone that
/// shares the socket. Returns `Break` with a final verdict in two cases: a datagram from one of
/// DSI's own programs leaves unlabelled, and one from an unknown sender is dropped.
#[inline(always)]
fn sending_zone(
    udp: &Udp,
    packet: &Packet<'_>,
    generation: u64,
    held: &Held<'_>,
) -> ControlFlow<Departure, ScId> {
    let may_send = |scid| may_send_on_foreign_socket(scid, udp, packet.source().1, held);
    match udp.sending_zone(|| tasks::current(held), may_send) {
        Some(ScId::MANAGEMENT) => Break(Departure::Bare),
        Some(scid) => Continue(scid),
        None if must_drop(Reason::NoPermission, udp.owner(), packet, generation) => {
            Break(Departure::Drop)
        }
        None => Continue(udp.owner()),
    }
}

/// Whether the policy lets a zone send a datagram to a host outside the cluster. Also adds the
/// datagram to the flow statistics.
#[inline(always)]
fn may_send_outside(udp: &Udp, packet: &Packet<'_>, scid: ScId, held: &Held<'_>) -> bool {
    let departure = check_egress(
        udp,
        Some(udp),
        (packet, None),
        (scid, &mut HostId::default()),
        held,
    );
    !matches!(departure, Departure::Refuse)
}

/// Whether the policy lets the zone `scid` send through a UDP socket that another zone owns.
#[cold]
fn may_send_on_foreign_socket(scid: ScId, socket: &Socket, port: u16, held: &Held<'_>) -> bool {
    let policy = policy::get(held);
    let target = policy::socket_scid(
        policy.as_ref(),
        socket.owner(),
        UDP,
        socket.ruled_port(port),
    );
    decide(policy.as_ref(), scid, |policy| {
        policy.socket(scid, nodes::own(), target, SocketPermission::Send)
    })
    .permit
}

/// Checks a datagram or a TCP segment to a host outside the cluster against the policy, and adds it
/// to the flow statistics. For TCP, `pattern` holds the host-name pattern, such as `*.example.com`,
/// that last allowed the connection, and is updated. `segment` is given only for TCP.
///
/// System calls are checked too, but that alone would miss some packets. For example, the kernel
/// may check only the first datagram of a `sendmmsg` call, and a corked datagram can leave after
/// its call has returned.
#[inline(never)]
fn check_egress(
    socket: &Socket,
    udp: Option<&Udp>,
    (packet, segment): (&Packet<'_>, Option<&Outgoing<'_>>),
    (scid, pattern): (ScId, &mut HostId),
    held: &Held<'_>,
) -> Departure {
    // Check the destination as it was before NAT, because policy rules name the address that the
    // sending program used.
    let (asked, source) = (packet.asked(), nodes::local(scid));
    let (flow, remote) = (
        &Flow {
            sport: socket.ruled_port(asked.sport),
            ..asked
        },
        Address::of(asked.daddr),
    );
    let peer = (remote, asked.dport);
    let pair = udp.map(|udp| Pair::of(udp, peer, held));
    let kind = FlowKind::of(
        flow.protocol,
        udp.is_some() && packet.leaves_to_group(),
        pair.and_then(|pair| pair.side),
    );
    let decision = evaluate_egress(udp, (source, kind, flow), peer, pattern, held);
    if decision.permit
        && (udp.is_some() || packet.is_first())
        && egress::check_translated(source, kind, [flow, &packet.flow()], HOOK, held).is_err()
    {
        counters::add(Counted::OutRefused);
        return Departure::Refuse;
    }
    let is_unknown = !decision.is_by_right()
        && policy::has_host_names()
        && udp.is_none()
        && packet.is_first()
        && egress::needs_host_name(
            Host::new(scid, remote),
            kind,
            &Remote::receiver_of(flow),
            held,
        );
    let has_waited = segment.is_some_and(Outgoing::has_waited);
    if is_unknown && !has_waited && segment.is_some_and(|it| it.sender() == Sender::Connecting) {
        return Departure::AwaitHost(scid, remote);
    }
    // Keep the address of a flow that lasts, because its program may connect again.
    if *pattern != HostId::NONE && (udp.is_some() || !packet.is_first()) {
        if let Some(known) = hosts::get(scid, remote, held) {
            known.note_use();
        }
    }
    let is_new = match pair.and_then(|pair| pair.flow) {
        _ if !decision.permit => None,
        Some(state) => flows::is_new_datagram_flow(state, false, scid, decision.reason.number()),
        None if udp.is_some() || packet.is_first() => {
            flows::is_new_attempt([scid, ScId::OUTSIDE], remote, packet.ports(), packet.seq())
        }
        None => Some(false),
    };
    if let Some(is_new) = is_new {
        egress::flow_record(source, kind, flow).record(decision, is_new, held);
    }
    if !(is_unknown || has_waited || is_enforced_here(decision, kind, udp, packet))
        || egress::record_and_enforce(decision, source, kind, flow, HOOK, held).is_ok()
    {
        return Departure::Bare;
    }
    if let Some(pair) = pair.filter(|_| kind == FlowKind::Datagram && scid == socket.owner()) {
        pair.apply(Event::SendRefused, held);
    }
    counters::add(Counted::OutRefused);
    Departure::Refuse
}

/// Evaluates the policy for traffic to a host outside the cluster. If a host-name pattern such as
/// `*.example.com` allows the traffic, sets `pattern` to it. The pattern is needed again after the
/// DNS record expires, so it is saved in a UDP socket. For TCP, the caller must save it.
#[inline(always)]
fn evaluate_egress(
    udp: Option<&Udp>,
    (source, kind, flow): (Peer, FlowKind, &Flow),
    peer: Endpoint,
    pattern: &mut HostId,
    held: &Held<'_>,
) -> Decision {
    let named = udp.filter(|_| policy::has_host_names());
    *pattern = named.map_or(*pattern, |udp| udp.host(peer));
    let decision = egress::evaluate(source, kind, flow, pattern, held);
    if let Some(udp) = named.filter(|_| *pattern != HostId::NONE) {
        udp.set_host(peer, *pattern);
    }
    decision
}

/// Whether the LOCAL_OUT hook must enforce and log the decision on a packet to a host outside the
/// cluster. Normally the hook of the `connect` or `sendmsg` system call has already done both.
///
/// There are three exceptions. On a node with NAT, the system call does not know the final
/// destination, so LOCAL_OUT handles SYNs and unicast datagrams. On every node, LOCAL_OUT drops
/// denied datagrams, because the kernel may check only the first datagram of a `sendmmsg` call. Under
/// a policy with host names it also drops denied SYNs, which `connect` may have left to it.
#[inline(always)]
fn is_enforced_here(
    decision: Decision,
    kind: FlowKind,
    udp: Option<&Udp>,
    packet: &Packet<'_>,
) -> bool {
    let is_deferred =
        transit::has_nat() && kind != FlowKind::Group && (udp.is_some() || packet.is_first());
    is_deferred
        || !decision.permit && (udp.is_some() || packet.is_first() && policy::has_host_names())
}

/// Whether an outgoing IPv6 packet's extension headers are forbidden: they are malformed, already
/// contain a label, or route the packet to another destination. If so, increments a counter.
#[cold]
pub(super) fn has_forbidden_headers(packet: &Packet<'_>) -> bool {
    let survey = header6::survey(packet.next_header(), packet.options(), packet.protocol());
    let has_forbidden_headers = !nodes::own().is_none()
        && !survey.is_ok_and(|survey| survey.label.is_none() && !survey.routed);
    if has_forbidden_headers {
        counters::add(Counted::OutDeceiving);
    }
    has_forbidden_headers
}

/// Whether a socket's packets leave without labels. This is true for sockets to which the policy
/// does not apply, such as those of DSI's own programs, and for the kernel's UDP sockets.
#[inline(always)]
pub(super) fn is_unlabelled(sock: SockRef<'_>, socket: Option<&Socket>, protocol: u8) -> bool {
    // The kernel's UDP sockets need no labels: most belong to tunnels, whose inner packets are
    // already labelled. The module has no state for a socket that was created before it was loaded,
    // so in that case check the flag with which Linux marks its own sockets.
    sockets::owner_of(socket).is_exempt()
        || protocol == UDP && socket.map_or_else(|| sock.is_kernels(), Socket::is_kernel)
}

/// Whether an outgoing packet that failed a built-in check is dropped. Logs the denial, and counts
/// the drop. Permissive mode lets the packet pass.
#[cold]
pub(super) fn must_drop(reason: Reason, scid: ScId, packet: &Packet<'_>, generation: u64) -> bool {
    let flow = packet.flow();
    let context = AuditContext::of_packet(
        HOOK,
        [nodes::local(scid), Peer::OUTSIDE],
        &flow,
        false,
        false,
    );
    let is_refused = !allows_all(generation)
        && policy::with(|policy, _| enforce(refuse(policy, reason), &context)).is_err();
    if is_refused {
        counters::add(Counted::OutRefused);
    }
    is_refused
}

/// Labels a packet to a node, with a MAC that covers addresses and ports but no TCP sequence
/// numbers. A packet to any other host stays unlabelled. `sender` holds the sender's ScID, and its
/// real port or 0 if the header shows that port.
#[inline(always)]
pub(super) fn label_stateless(
    packet: &Packet<'_>,
    sender: (ScId, u16),
    held: &Held<'_>,
) -> Departure {
    let made = nodes::get(packet.daddr(), held)
        .and_then(|node| labels::make(node, packet, sender, None, held));
    made.map_or(Departure::Bare, |made| {
        Departure::Label(seal::words(&made, packet))
    })
}
