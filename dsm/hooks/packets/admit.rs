// SPDX-License-Identifier: GPL-2.0

//! Accepts a labelled packet without evaluating the policy, if its MAC is valid and a cached
//! verdict allows its zone to reach the service. This code never denies: all other packets go on to
//! the full check in [`super::incoming`]. Softirq; RCU is held.
//!
//! IPv4 and IPv6 each get their own copy of this code, so that header offsets are constants. For
//! speed, the headers are never passed by reference to a function that is not inlined.

use super::sender::{self, Stream};
use super::{flows, plaintext, rules};
use crate::counters::{self, Event as Counted};
use crate::engine::flow::tcp::{opening_start, OtherPeer, Role, Verified};
use crate::engine::flow::udp::{Event, Side};
use crate::engine::packet::{Headers, LabelWords, TCP, UDP};
use crate::engine::seal::Seal;
use crate::engine::{self, Peer, Reason, ScId, Start};
use crate::hooks::{enforce, AuditContext};
use crate::state::handshakes::Handshake;
use crate::state::records::Counter;
use crate::state::sockets::{self, Datagram, Flow, Socket, Udp};
use crate::state::udp::Pair;
use crate::state::verdicts::{Kind, Permit, Service};
use crate::state::{self, nodes, policy};
use crate::sys::net::SockRef;
use crate::sys::packet::{label_option, Known, Route};
use crate::sys::sync::ptrmap::Held;

/// The hook name in the audit events of incoming packets.
pub(super) const HOOK: &str = "socket_sock_rcv_skb";

/// Parses the headers and the label of a packet. Returns `None` if the packet has no label, or has
/// other IP options too.
#[inline(always)]
fn parse_labelled<const IPV4: bool>(bytes: &[u8], protocol: u8) -> Option<(Headers<'_>, Seal)> {
    let (ip, transport) = bytes.split_at_checked(if IPV4 { 40 } else { 64 })?;
    Some((
        Headers::new(IPV4, ip, protocol, transport),
        Seal::alone(IPV4, ip, label_option(), protocol)?,
    ))
}

/// Accepts a labelled TCP segment of `len` bytes by a cached verdict, or returns `None` if the
/// segment needs the full policy check. `is_opening` means that the connection has a socket, but
/// has not finished its handshake.
#[inline(always)]
pub(crate) fn accept_segment<const IPV4: bool>(
    sock: SockRef<'_>,
    bytes: &[u8],
    len: usize,
    is_listening: bool,
    is_opening: bool,
    held: &Held<'_>,
) -> Option<()> {
    let (headers, seal) = parse_labelled::<IPV4>(bytes, TCP)?;
    accept_sealed(
        sock,
        (&headers, len),
        &seal,
        (is_listening, is_opening),
        held,
        #[inline(always)]
        |start| sender::verify_with(&seal, &headers, start, held),
    )
}

/// The same for a segment whose label has been read, or made from its tag. `verify` checks the
/// label against the sequence numbers that it must cover.
#[inline(always)]
pub(super) fn accept_sealed(
    sock: SockRef<'_>,
    (headers, len): (&Headers<'_>, usize),
    seal: &Seal,
    (is_listening, is_opening): (bool, bool),
    held: &Held<'_>,
    verify: impl FnOnce(Option<Start>) -> Result<Verified, Reason>,
) -> Option<()> {
    let generation = state::generation();
    let tcp = sockets::peek_tcp(sock, held)?;
    let connection = &tcp.connection;
    let state = connection.state();
    let source = seal.label.sender();
    if !headers.is_syn() && !is_listening && connection.is_label_allowed(state, generation, seal) {
        counters::add(Counted::InLabelled);
        return Some(());
    }
    let start = sender::covered_start(seal, headers, is_listening, Some((connection, state)));
    let label = verify(start.ok()?).ok()?;
    let kind = match state.role() {
        _ if source.scid == ScId::KERNEL => {
            return (headers.is_empty_reply(len) && !is_listening && !is_opening)
                .then(|| counters::add(Counted::InKernel));
        }
        _ if is_listening => Kind::ToListener,
        Role::Passive if !headers.is_syn() && tcp.is_recorded() => Kind::ToListener,
        Role::Active if !headers.is_first() => Kind::ToConnector,
        _ => return None,
    };
    let service = rules::service_key(
        generation,
        policy::for_keys(held).as_ref(),
        kind,
        (source, seal.port),
        tcp,
        headers,
    )?;
    let saddr = headers.saddr();
    let permit = service
        .permit()?
        .filter_tunnel(|| plaintext::is_peer_address(saddr, held))?;
    if headers.is_first() {
        let counter = counter_of(service, permit, held)?;
        let is_new = flows::is_new_attempt(
            [source.scid, tcp.owner()],
            headers.source().0,
            headers.ports(),
            headers.seq(),
        );
        match counter {
            Some(counter) => counter.add(is_new),
            None => record_flow(
                permit,
                (source, seal.port),
                (tcp, kind),
                headers.flow(),
                is_new,
                held,
            ),
        }
    } else {
        record_labelled_segment(
            Some((connection, state)),
            &label,
            headers,
            is_listening,
            generation,
        )
        .ok()?;
    }
    counters::add(Counted::InLabelled);
    // Log a handshake only once, at its SYN.
    if permit.is_logged() && (headers.is_syn() || !is_listening) {
        log_tolerated(permit, source, tcp, headers.flow(), held);
    }
    Some(())
}

/// Accepts a labelled datagram by a cached verdict, or returns `Known::Not` if the datagram needs
/// the full policy check. `flow` is the result of looking the sender up in the table of UDP peers,
/// and may belong to another peer.
#[inline(never)]
pub(super) fn accept_datagram<const IPV4: bool, const LEN: usize>(
    udp: &Udp,
    bytes: &[u8; LEN],
    flow: Option<&Flow>,
    route: Route<'_>,
    held: &Held<'_>,
) -> Known {
    let generation = state::generation();
    let accepted = parse_labelled::<IPV4>(bytes, UDP).and_then(|(headers, seal)| {
        sender::verify(&seal, &headers, false, None, held).ok()?;
        let datagram = Datagram::of(IPV4, headers.tuple(), headers.next_header());
        let cached = (generation, datagram, headers.label_words()?);
        accept_verified::<IPV4>((udp, flow), (&headers, route), &seal, cached, held)
    });
    accepted.map_or(Known::Not, |()| Known::Labelled)
}

/// Accepts a datagram whose label or tag has been verified, and caches that in its flow under `datagram` and `words`.
#[inline(always)]
pub(super) fn accept_verified<const IPV4: bool>(
    (udp, flow): (&Udp, Option<&Flow>),
    (headers, route): (&Headers<'_>, Route<'_>),
    seal: &Seal,
    (generation, datagram, words): (u64, Datagram, LabelWords),
    held: &Held<'_>,
) -> Option<()> {
    let source = seal.label.sender();
    if IPV4 && route.leads_to_group() || headers.has_group_address() || source.scid == ScId::KERNEL
    {
        return None;
    }
    let pair = Pair::with(udp, headers.source(), flow);
    let kind = match pair.side {
        Some(Side::Client) => Kind::Reply,
        _ if pair.has_asked_group(held) => return None,
        _ => Kind::Request,
    };
    let service = rules::service_key(
        generation,
        policy::for_keys(held).as_ref(),
        kind,
        (source, seal.port),
        udp,
        headers,
    )?;
    let saddr = headers.saddr();
    let permit = service
        .permit()?
        .filter_tunnel(|| plaintext::is_peer_address(saddr, held))?;
    let counter = counter_of(service, permit, held)?;
    let is_new = match pair.apply(Event::Receive, held) {
        Some(flow) => {
            flow.allow_arrival(generation, datagram, words);
            flows::is_new_datagram_flow(flow, true, source.scid, permit.reason())
        }
        None => Some(true),
    };
    match counter {
        Some(counter) => counter.add(is_new),
        None => record_flow(
            permit,
            (source, seal.port),
            (udp, kind),
            headers.flow(),
            is_new,
            held,
        ),
    }
    if permit.is_logged() {
        log_tolerated(permit, source, udp, headers.flow(), held);
    }
    Some(())
}

/// Returns the counter for the flows that a cached verdict allows, or `Some(None)` if accounts share
/// the verdict, whose flows need [`record_flow`]. Returns `None` if the full check must renew the
/// counter.
#[inline(always)]
fn counter_of<'a>(
    service: Service,
    permit: Permit,
    held: &'a Held<'_>,
) -> Option<Option<Counter<'a>>> {
    let counter = permit.ticket.counter(held);
    (counter.is_some() || service.is_of_accounts()).then_some(counter)
}

/// Adds an accepted packet's flow to the statistics, as the full check would. `port` is the sender's
/// port before NAT, or 0 if the header shows that port.
#[inline(never)]
fn record_flow(
    permit: Permit,
    (source, port): (Peer, u16),
    (socket, kind): (&Socket, Kind),
    shown: engine::Flow,
    is_new: Option<bool>,
    held: &Held<'_>,
) {
    let reply = kind == Kind::Reply;
    let packets = flows::Packets {
        source,
        target: nodes::local(socket.owner()),
        flow: &engine::Flow {
            sport: if reply && port != 0 {
                port
            } else {
                shown.sport
            },
            dport: socket.ruled_port(shown.dport),
            ..shown
        },
        remote: shown.saddr,
        reply,
        multicast: false,
    };
    if let Some(is_new) = is_new {
        packets.record(permit.decision(), is_new, held);
    }
}

/// Updates a TCP connection's state for an allowed, labelled segment. Fails if the label names a
/// sender other than the connection's known peer. Caches the verdict unless `generation` is 0.
#[inline(always)]
pub(super) fn record_labelled_segment(
    stream: Option<Stream<'_>>,
    label: &Verified,
    headers: &Headers<'_>,
    is_listening: bool,
    generation: u64,
) -> Result<(), OtherPeer> {
    if is_listening {
        // Save the label of the handshake's final ACK. The kernel creates the connection's socket
        // from that ACK, and the new socket needs the label because later segments may have none.
        if let (
            Start {
                sender,
                receiver: Some(ours),
            },
            false,
        ) = (opening_start(headers), headers.is_syn())
        {
            Handshake {
                tuple: headers.tuple(),
                starts: [ours, sender],
            }
            .set_label(label, generation);
        }
    } else if let Some((connection, state)) = stream {
        if connection.receive(state, label, headers, policy::handshake())? {
            counters::add(Counted::FlowBound);
        }
        if generation != 0 && !headers.is_first() {
            connection.allow_label(state, generation, &label.seal);
        }
    }
    Ok(())
}

/// Logs a packet that is accepted, but would be denied if the policy were enforcing or if its
/// audit-only rule changes (`stage="audit"`) took effect.
#[inline(never)]
fn log_tolerated(
    permit: Permit,
    source: Peer,
    socket: &Socket,
    shown: engine::Flow,
    held: &Held<'_>,
) -> Option<()> {
    let flow = engine::Flow {
        dport: socket.ruled_port(shown.dport),
        ..shown
    };
    let target = nodes::local(policy::socket_scid(
        policy::for_keys(held).as_ref(),
        socket.owner(),
        flow.protocol,
        flow.dport,
    ));
    let context =
        AuditContext::of_packet(HOOK, [source, target], &flow, flow.protocol == TCP, false);
    enforce(permit.decision(), &context).ok()
}
