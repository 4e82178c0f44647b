// SPDX-License-Identifier: GPL-2.0

//! Looks up the module's entry for a socket, and the zone that owns the socket. A socket without an
//! entry counts as the default zone's. Sockets that are older than the module have no entry, nor do
//! the default zone's sockets that are neither TCP nor UDP.

mod entry;
mod flow;
pub(crate) mod handover;
mod limit;
mod owner;
pub(crate) mod sweep;
mod tables;

pub(crate) use entry::{Socket, Tcp, Udp, Use};
pub(crate) use flow::{is_tagged, Datagram, Flow, NO_LABEL, TAGGED};
pub(crate) use owner::Other;
pub(crate) use tables::exit;

use crate::engine::ScId;
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Context, Held};
use crate::sys::sync::size::Size;
use kernel::prelude::*;
use tables::{DATAGRAMS, OTHERS, STREAMS};

/// Returns the number of TCP and UDP sockets that have an entry.
pub(crate) fn count() -> u64 {
    Size::Sockets.exact()
}

/// Returns the state that the module keeps for a TCP or MPTCP socket, if there is any.
#[inline(always)]
pub(crate) fn tcp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Tcp> {
    STREAMS.get(sock.key(), held)
}

/// Returns the state that the module keeps for a UDP socket, if there is any.
#[inline(always)]
pub(crate) fn udp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Udp> {
    DATAGRAMS.get(sock.key(), held)
}

/// Looks up the module's entry for a TCP socket. This is faster than [`tcp`] but may miss an entry
/// that exists, so `None` proves nothing.
#[inline(always)]
pub(crate) fn peek_tcp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Tcp> {
    STREAMS.peek(sock.key(), held)
}

/// Looks up the module's entry for a UDP socket. This is faster than [`udp`] but may miss an entry
/// that exists, so `None` proves nothing.
#[inline(always)]
pub(crate) fn peek_udp<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Udp> {
    DATAGRAMS.peek(sock.key(), held)
}

/// Returns the module's state for the UDP socket that currently has the kernel address `key`.
pub(super) fn udp_at<'a>(key: usize, held: &'a Held<'_>) -> Option<&'a Udp> {
    DATAGRAMS.get(key, held)
}

/// Returns the state that the module keeps for both TCP and UDP sockets, such as the owning zone;
/// `None` if the socket has no such entry.
#[inline(always)]
pub(crate) fn get<'a>(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<&'a Socket> {
    let key = sock.key();
    STREAMS
        .get(key, held)
        .map(|tcp| &**tcp)
        .or_else(|| DATAGRAMS.get(key, held).map(|udp| &**udp))
}

/// Returns the module's entry for a socket that is neither TCP nor UDP, by its kernel address. Such
/// a socket has no entry if the default zone owns it.
#[inline(always)]
pub(crate) fn other<'a>(key: usize, held: &'a Held<'_>) -> Option<&'a Other> {
    OTHERS.get(key, held)
}

/// Fails if the module already tracks its maximum number of sockets, and so could not track a
/// listener's next connection.
#[inline]
pub(crate) fn may_accept(listener: SockRef<'_>) -> Result {
    limit::check(|| ptrmap::read(|held| owner_at(listener.key(), held)))
}

/// Starts to track a new TCP or UDP socket that the zone `owner` owns.
#[inline(never)]
pub(crate) fn insert(sock: SockRef<'_>, owner: ScId, context: Context) -> Result {
    limit::check(|| owner)?;
    add_entry(sock, sock.is_stream(), owner, context)
}

/// The same without sleeping. Returns false, and changes nothing, near the limit or if memory is
/// short.
#[inline(always)]
pub(crate) fn insert_at_once(sock: SockRef<'_>, is_stream: bool, owner: ScId) -> bool {
    limit::has_room() && add_entry(sock, is_stream, owner, Context::NoWait).is_ok()
}

#[inline(always)]
fn add_entry(sock: SockRef<'_>, is_stream: bool, owner: ScId, context: Context) -> Result {
    match is_stream {
        true => STREAMS.insert(sock.key(), context, || Tcp::new(Socket::new(owner))),
        false => DATAGRAMS.insert(sock.key(), context, || {
            Udp::new(Socket::new(owner), sock.key())
        }),
    }
}

/// Starts to track the socket that the kernel has cloned from a listener for a new connection. Runs
/// in softirq context.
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

/// Records the owner of the server's end of a new AF_UNIX connection. The kernel has created that
/// socket in full, so [`sweep::for_each`] may visit it. Does not sleep.
pub(crate) fn own_accepted(end: SockRef<'_>, owner: ScId) -> Result {
    if owner == ScId::DEFAULT {
        return Ok(());
    }
    limit::check(|| owner)?;
    OTHERS.insert(end.key(), Context::Atomic, || Other::new(owner, true))
}

/// Records the owner of an SCTP socket that has associations, even if it is the default zone, so
/// that [`sweep::for_each`] finds the socket. Its reference count must be valid.
pub(crate) fn track(sock: SockRef<'_>, owner: ScId, held: &Held<'_>) -> Result {
    if other(sock.key(), held).is_some_and(|other| other.is_live) {
        return Ok(());
    }
    limit::check(|| owner)?;
    OTHERS.replace(sock.key(), Context::Atomic, || Other::new(owner, true))
}

/// Makes a zone the owner of an unconnected socket. The caller must then invalidate the cached
/// verdicts. Does not sleep.
pub(crate) fn give(sock: SockRef<'_>, zone: ScId) -> Result {
    if !sock.is_mediated() {
        limit::check(|| zone)?;
        if zone == ScId::DEFAULT {
            OTHERS.remove(sock.key());
            return Ok(());
        }
        // Replace the socket's entry atomically. Removing it first would make the socket briefly
        // count as the default zone's.
        return OTHERS.replace(sock.key(), Context::Atomic, || Other::new(zone, true));
    }
    let set = || ptrmap::read(|held| get(sock, held).map(|socket| socket.give_to(zone)));
    if set().is_none() {
        // The socket has no entry because it is older than the module, so create one. Set the owner
        // again afterwards, because a concurrent call may have created the entry first.
        insert(sock, zone, Context::Atomic)?;
        set();
    }
    Ok(())
}

/// Returns the zone that owns a socket of any kind; `None` if the owner could not be recorded for
/// lack of memory.
pub(crate) fn owner(sock: SockRef<'_>, held: &Held<'_>) -> Option<ScId> {
    let other = || other(sock.key(), held).map(|other| other.owner);
    get(sock, held)
        .map(Socket::owner)
        .or_else(other)
        .or_else(|| (!sock.is_lost()).then_some(ScId::DEFAULT))
}

/// Returns a socket's owner like [`owner`], for a caller that does not hold the RCU read lock.
pub(crate) fn owner_now(sock: SockRef<'_>) -> Option<ScId> {
    ptrmap::read(|held| owner(sock, held))
}

/// Returns the zone that owns the TCP or UDP socket at this kernel address. The caller needs no
/// reference on the socket: the lookup tolerates that the socket is freed and its entry reused
/// meanwhile.
pub(crate) fn owner_at(key: usize, held: &Held<'_>) -> ScId {
    let of_udp = || DATAGRAMS.sample(key, held, |udp| udp.owner());
    STREAMS
        .sample(key, held, |tcp| tcp.owner())
        .or_else(of_udp)
        .unwrap_or(ScId::DEFAULT)
}

/// Returns the owner of a TCP or UDP socket, which is the default zone if it has no entry.
#[inline(always)]
pub(crate) fn owner_of(socket: Option<&Socket>) -> ScId {
    socket.map_or(ScId::DEFAULT, Socket::owner)
}

/// Returns the ScID of the zone that created a TCP or UDP socket, or to which the socket was later
/// transferred; `None` if that could not be recorded for lack of memory.
pub(crate) fn creator(sock: SockRef<'_>, held: &Held<'_>) -> Option<ScId> {
    match get(sock, held) {
        Some(socket) => Some(socket.creator()),
        None if sock.is_kernels() => Some(ScId::KERNEL),
        None => (!sock.is_lost()).then_some(ScId::DEFAULT),
    }
}
