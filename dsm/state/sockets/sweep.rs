// SPDX-License-Identifier: GPL-2.0

//! Iterates over all sockets that the module tracks. Process context; sleeps.

use super::entry::Socket;
use super::tables::{DATAGRAMS, OTHERS, STREAMS};
use crate::engine::Peer;
use crate::sys::net::HeldSock;
use crate::sys::sockets::hold;
use crate::sys::sync::ptrmap::{Object, PtrMap};
use core::sync::atomic::{AtomicU8, Ordering};

/// The number of the last iteration over all sockets. Each visited socket stores it, so that none
/// is visited twice. It is always odd, so it never equals the 0 with which a new socket starts.
static SWEEP: AtomicU8 = AtomicU8::new(1);

/// Calls `f` with each fully created TCP and UDP socket, and with the peer's zone and node for a
/// TCP connection. A hash bucket is locked during the call, so `f` must not sleep.
pub(crate) fn list(mut f: impl FnMut(&Object<'_>, &Socket, Option<Peer>)) {
    STREAMS.for_each(|object, tcp| {
        if tcp.is_live() {
            f(object, tcp, tcp.connection.peer());
        }
    });
    DATAGRAMS.for_each(|object, udp| f(object, udp, None));
}

/// Calls `f` with a reference to each socket in `table` for which `claim` returns true. `claim` may
/// see a socket more than once, and must return true for it at most once.
fn visit<E: Sync, const BUCKETS: usize, const CACHE: usize>(
    table: &PtrMap<E, BUCKETS, CACHE>,
    claim: impl Fn(&E) -> bool,
    f: impl FnMut(HeldSock),
) {
    table.pick(
        0..BUCKETS,
        |object, entry| claim(entry).then(|| hold(object)).flatten(),
        f,
    );
}

/// Calls `f` with a reference to each tracked socket, and with whether it is a TCP socket. Skips a
/// socket whose reference count may not be valid. Calls to this function must not overlap.
pub(crate) fn for_each(mut f: impl FnMut(HeldSock, bool)) {
    let sweep = SWEEP.fetch_add(2, Ordering::Relaxed).wrapping_add(2);
    let is_new = |swept: &AtomicU8| swept.swap(sweep, Ordering::Relaxed) != sweep;
    visit(
        &STREAMS,
        |tcp| tcp.is_live() && is_new(&tcp.swept),
        |sock| f(sock, true),
    );
    visit(&DATAGRAMS, |udp| is_new(&udp.swept), |sock| f(sock, false));
    visit(
        &OTHERS,
        |other| other.is_live && is_new(&other.swept),
        |sock| f(sock, false),
    );
}

/// Releases, on all TCP and UDP sockets, the room that the module has reserved for labels in their
/// packets.
pub(crate) fn unreserve_all() {
    visit(
        &STREAMS,
        |tcp| tcp.is_live() && tcp.to_unreserve(),
        |sock| sock.unreserve(),
    );
    visit(
        &DATAGRAMS,
        |udp| udp.to_unreserve(),
        |sock| sock.unreserve(),
    );
}
