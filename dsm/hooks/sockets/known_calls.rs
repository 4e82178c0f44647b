// SPDX-License-Identifier: GPL-2.0

//! The fast paths for socket calls, which use cached permissions to let a zone use its own socket.
//! A fast path never denies: if it returns `false`, [`super::calls`] does the full check. Process
//! context; RCU is held; must not sleep.

use super::calls;
use crate::engine::flow::tcp::Role;
use crate::engine::flow::udp::{Endpoint, Event};
use crate::engine::outside::Address;
use crate::engine::packet::UDP;
use crate::engine::{ScId, SocketPermission};
use crate::hooks::processes::contexts;
use crate::state::sockets::{self, Flow, Socket, Udp, Use};
use crate::state::udp::{self, Pair};
use crate::state::{self, clock, nodes, policy, tasks};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::Held;
use crate::sys::task::TaskRef;
use core::sync::atomic::Ordering;

/// Whether a cached permission lets this task create a TCP, UDP or ping socket.
#[inline(always)]
pub(crate) fn may_create(task: TaskRef<'_>, held: &Held<'_>) -> bool {
    let generation = state::generation();
    let ends = [tasks::scid(task, held); 2];
    calls::is_granted(generation, ends, SocketPermission::Create, held)
}

/// Whether a permission cached in the socket's state lets this task receive on the socket.
#[inline(always)]
pub(crate) fn may_receive(
    socket: Option<&Socket>,
    task: TaskRef<'_>,
    port: u16,
    held: &Held<'_>,
) -> bool {
    matches!(socket, Some(socket) if socket.may(tasks::scid(task, held), Use::Receive, state::generation(), port))
}

/// Whether a permission cached in a listening socket's state lets this task accept connections.
#[inline(always)]
pub(crate) fn may_accept(sock: SockRef<'_>, task: TaskRef<'_>, port: u16, held: &Held<'_>) -> bool {
    sockets::peek_tcp(sock, held).is_some_and(|tcp| {
        tcp.may(
            tasks::scid(task, held),
            Use::Accept,
            state::generation(),
            port,
        ) && contexts::is_user(tcp)
    })
}

/// Whether cached permissions let a task connect a socket to an address of a cluster node. The
/// socket must be unconnected and unbound, and the task's zone must have created it.
#[inline(always)]
pub(crate) fn may_connect(
    sock: SockRef<'_>,
    is_stream: bool,
    task: TaskRef<'_>,
    address: Address,
    held: &Held<'_>,
) -> bool {
    let (generation, subject) = (state::generation(), tasks::scid(task, held));
    if !calls::is_granted(generation, [subject; 2], SocketPermission::Connect, held)
        || nodes::get(address.to_ip(), held).is_none()
        || !contexts::is_recorded(subject)
    {
        return false;
    }
    let is_own = |socket: &Socket| socket.creator() == subject && socket.ruled_port(0) == 0;
    if !is_stream {
        return sockets::peek_udp(sock, held)
            .filter(|udp| is_own(udp))
            .inspect(|udp| contexts::set_user(udp))
            .is_some();
    }
    // If the policy labels every TCP segment and not just the handshake, fall back to the full
    // check, which reserves space for the label.
    let Some(tcp) = sockets::peek_tcp(sock, held).filter(|tcp| is_own(tcp) && policy::handshake())
    else {
        return false;
    };
    tcp.begin(Role::Active);
    true
}

/// Whether a TCP send can skip the full check: this task's permission to send is cached, the
/// connection's data segments carry no label, and the socket has no reserved label space to
/// release.
#[inline(always)]
pub(crate) fn may_stream(sock: SockRef<'_>, task: TaskRef<'_>, port: u16, held: &Held<'_>) -> bool {
    sockets::peek_tcp(sock, held).is_some_and(|tcp| {
        let (subject, generation, state) = (
            tasks::scid(task, held),
            state::generation(),
            tcp.connection.state(),
        );
        (state.is_bare() || tcp.connection.is_outside(state, generation))
            && !tcp.may_hold_room()
            && tcp.may(subject, Use::Send, generation, port)
    })
}

/// Whether a task's zone owns an SCTP socket, and its permission to use it is cached.
#[inline(always)]
pub(crate) fn may_use_sctp(sock: SockRef<'_>, task: TaskRef<'_>, held: &Held<'_>) -> bool {
    sockets::other(sock.key(), held).is_some_and(|other| {
        other.owner == tasks::scid(task, held)
            && other.allowed.load(Ordering::Relaxed) == state::generation()
    })
}

/// Whether cached permissions let a task send a datagram from a local port to a peer.
#[inline(always)]
pub(crate) fn may_send(
    sock: SockRef<'_>,
    task: TaskRef<'_>,
    port: u16,
    peer: Endpoint,
    held: &Held<'_>,
) -> bool {
    let Some(udp) = sockets::peek_udp(sock, held) else {
        return false;
    };
    let (subject, generation) = (tasks::scid(task, held), state::generation());
    udp.may(subject, Use::Send, generation, port)
        && udp.first.may_send(generation, port, false)
        && udp.first.state.is_with(peer)
        || may_send_further(udp, subject, port, peer.1, peer.0, held)
}

#[inline(never)]
fn may_send_further(
    udp: &Udp,
    subject: ScId,
    port: u16,
    peer_port: u16,
    address: Address,
    held: &Held<'_>,
) -> bool {
    let generation = state::generation();
    match udp::further(udp, (address, peer_port), held) {
        Some(flow)
            if flow.may_send(generation, port, false)
                && udp.may(subject, Use::Send, generation, port) =>
        {
            flow.state.renew(clock::now())
        }
        flow => return may_send_first(udp, subject, port, peer_port, address, flow, held),
    }
    true
}

/// The fast path for sending a datagram to a cluster node when the socket has no cached verdict for
/// that destination. Returns whether the zone's cached permissions allow the send. If so, records
/// the destination in the socket's state and caches the verdict there. `further` is the
/// socket's flow with that destination in the shared table, if it has one.
#[inline(never)]
fn may_send_first(
    udp: &Udp,
    subject: ScId,
    port: u16,
    peer_port: u16,
    address: Address,
    further: Option<&Flow>,
    held: &Held<'_>,
) -> bool {
    let generation = state::generation();
    // Continue only if the zone's permission to send is cached. Nothing is cached on a node without
    // a policy, so such a node never tracks destinations here.
    let permissions = calls::granted(generation, [subject; 2], held);
    if permissions & SocketPermission::Send.bit() == 0
        || !contexts::is_user(udp)
        || nodes::get(address.to_ip(), held).is_none()
    {
        return false;
    }
    if !udp.may(subject, Use::Send, generation, port) {
        if subject != udp.creator()
            || policy::socket_scid(
                policy::for_keys(held).as_ref(),
                subject,
                UDP,
                udp.ruled_port(port),
            ) != subject
        {
            return false;
        }
        udp.allow(subject, Use::Send, generation, port);
        // Also cache the permission to receive, so that reading the reply skips the full check.
        // That check would record for the manager which process uses the port, but sending this
        // datagram already does so.
        if permissions & SocketPermission::Receive.bit() != 0 {
            udp.allow(subject, Use::Receive, generation, port);
        }
    }
    if let Some(flow) = Pair::with(udp, (address, peer_port), further).apply(Event::Send, held) {
        flow.allow_send(generation, port, false);
    }
    true
}
