// SPDX-License-Identifier: GPL-2.0

//! Finds a socket's entry, and says whose the socket is. One without an entry is of the default zone: it is older than the
//! module, or neither TCP nor UDP.

mod entry;
mod flow;
pub(crate) mod handover;
mod limit;
mod owner;
pub(crate) mod sweep;
mod tables;

pub(crate) use entry::{Socket, Tcp, Udp, Use};
pub(crate) use flow::{Datagram, Flow, NO_LABEL};
pub(crate) use owner::Other;
pub(crate) use tables::exit;

use crate::engine::ScId;
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Context, Held};
use crate::sys::sync::size::Size;
use kernel::prelude::*;
use tables::{DATAGRAMS, OTHERS, STREAMS};

/// How many TCP and UDP sockets have an entry.
pub(crate) fn count() -> u64 {
    Size::Sockets.exact()
}

/// The entry of a TCP or MPTCP socket.
#[inline(always)]
pub(crate) fn tcp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Tcp> {
    STREAMS.get(sock.key(), held)
}

/// The entry of a UDP socket.
#[inline(always)]
pub(crate) fn udp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Udp> {
    DATAGRAMS.get(sock.key(), held)
}

/// As [`tcp`], for a fast path: it may miss the entry.
#[inline(always)]
pub(crate) fn peek_tcp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Tcp> {
    STREAMS.peek(sock.key(), held)
}

/// The same for [`udp`].
#[inline(always)]
pub(crate) fn peek_udp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Udp> {
    DATAGRAMS.peek(sock.key(), held)
}

/// The entry of the UDP socket that is at this address now.
pub(super) fn udp_at<'a>(key: usize, held: &'a Held<'_>) -> Option<&'a Udp> {
    DATAGRAMS.get(key, held)
}

/// What the entries of both kinds have in common.
#[inline(always)]
pub(crate) fn get<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Socket> {
    let key = sock.key();
    STREAMS
        .get(key, held)
        .map(|tcp| &**tcp)
        .or_else(|| DATAGRAMS.get(key, held).map(|udp| &**udp))
}

/// The entry of the socket at this address, if it is neither TCP nor UDP, nor the default zone's.
#[inline(always)]
pub(crate) fn other<'a>(key: usize, held: &'a Held<'_>) -> Option<&'a Other> {
    OTHERS.get(key, held)
}

/// Whether there is room for the socket of a listener's next connection.
#[inline]
pub(crate) fn may_accept(listener: SockRef<'_>) -> Result {
    limit::check(|| ptrmap::read(|held| owner_at(listener.key(), held)))
}

/// Makes the entry of a new TCP or UDP socket.
#[inline(never)]
pub(crate) fn insert(sock: SockRef<'_>, owner: ScId, context: Context) -> Result {
    limit::check(|| owner)?;
    match sock.is_stream() {
        true => STREAMS.insert(sock.key(), context, || Tcp::new(Socket::new(owner))),
        false => DATAGRAMS.insert(sock.key(), context, || {
            Udp::new(Socket::new(owner), sock.key())
        }),
    }
}

/// Makes the entry of a listener's clone. Softirq.
pub(crate) fn clone(parent: SockRef<'_>, child: SockRef<'_>, held: &Held<'_>) -> Result {
    let socket = match tcp(parent, held) {
        Some(parent) => parent.for_clone(),
        None if parent.is_lost() => return Err(ENOMEM),
        None => Socket::new(ScId::DEFAULT).for_clone(),
    };
    limit::check(|| socket.creator())?;
    STREAMS.insert(child.key(), Context::Atomic, || Tcp::new(socket))
}

/// Removes the entry of a socket that is being freed.
pub(crate) fn forget(sock: SockRef<'_>) {
    if !STREAMS.remove(sock.key()) && !DATAGRAMS.remove(sock.key()) {
        OTHERS.remove(sock.key());
    }
}

/// Records the owner of a socket that is neither TCP nor UDP.
pub(crate) fn own(sock: SockRef<'_>, owner: ScId, context: Context) -> Result {
    if owner == ScId::DEFAULT {
        return Ok(());
    }
    limit::check(|| owner)?;
    OTHERS.insert(sock.key(), context, || {
        Other::new(owner, context == Context::Process)
    })
}

/// Gives a socket without a connection to a zone. The caller then invalidates the cached verdicts. Does not sleep.
pub(crate) fn give(sock: SockRef<'_>, zone: ScId) -> Result {
    if !sock.is_mediated() {
        limit::check(|| zone)?;
        if zone == ScId::DEFAULT {
            OTHERS.remove(sock.key());
            return Ok(());
        }
        // In one step: a socket without an entry belongs to the default zone.
        return OTHERS.replace(sock.key(), Context::Atomic, || Other::new(zone, true));
    }
    let set = || ptrmap::read(|held| get(sock, held).map(|socket| socket.give_to(zone)));
    if set().is_none() {
        // It is older than the module. A call on it may create its entry first.
        insert(sock, zone, Context::Atomic)?;
        set();
    }
    Ok(())
}

/// Whose a socket of any kind is; `None` if that could not be kept.
pub(crate) fn owner(sock: SockRef<'_>, held: &Held<'_>) -> Option<ScId> {
    let other = || other(sock.key(), held).map(|other| other.owner);
    get(sock, held)
        .map(Socket::owner)
        .or_else(other)
        .or_else(|| (!sock.is_lost()).then_some(ScId::DEFAULT))
}

/// The same, for a caller outside an RCU read section.
pub(crate) fn owner_now(sock: SockRef<'_>) -> Option<ScId> {
    ptrmap::read(|held| owner(sock, held))
}

/// Whose the TCP or UDP socket at this address is. It may be freed meanwhile, and its entry may become another socket's.
pub(crate) fn owner_at(key: usize, held: &Held<'_>) -> ScId {
    let of_udp = || DATAGRAMS.sample(key, held, |udp| udp.owner());
    STREAMS
        .sample(key, held, |tcp| tcp.owner())
        .or_else(of_udp)
        .unwrap_or(ScId::DEFAULT)
}

/// Whose a TCP or UDP socket is.
#[inline(always)]
pub(crate) fn owner_of(socket: Option<&Socket>) -> ScId {
    socket.map_or(ScId::DEFAULT, Socket::owner)
}

/// The ScID that made a TCP or UDP socket or was given it; `None` if that could not be kept.
pub(crate) fn creator(sock: SockRef<'_>, held: &Held<'_>) -> Option<ScId> {
    match get(sock, held) {
        Some(socket) => Some(socket.creator()),
        None if sock.is_kernels() => Some(ScId::KERNEL),
        None => (!sock.is_lost()).then_some(ScId::DEFAULT),
    }
}
