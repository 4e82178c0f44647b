// SPDX-License-Identifier: GPL-2.0

//! From the socket table's keys back to sockets, and their numbers.

use super::bindings;
use super::handover::Record;
use super::net::{HeldSock, SockRef};
use super::sync::ptrmap::Object;

/// A number that no socket has had. Any context.
#[inline(always)]
pub(crate) fn next_id() -> u64 {
    // SAFETY: it counts on this processor.
    unsafe { bindings::dsm_id_next() }
}

/// No socket has had a higher one.
pub(crate) fn highest_id() -> u64 {
    // SAFETY: it only reads.
    unsafe { bindings::dsm_id_highest() }
}

/// Later sockets get higher ones. No hook may run.
pub(crate) fn skip_ids(highest: u64) {
    // SAFETY: it writes only these numbers.
    unsafe { bindings::dsm_ids_skip(highest) };
}

/// Whether a socket that a predecessor passes on is a TCP or MPTCP socket.
pub(crate) fn is_stream(record: &Record<'_>) -> bool {
    let [key] = record.first();
    // SAFETY: the predecessor's table has the socket, and that cannot be freed while its bucket is locked.
    unsafe { SockRef::from_raw(key as *const bindings::sock) }.is_stream()
}

/// A reference on a socket of the socket table, to be asked for only once its entry is live: the
/// reference count is valid from then on.
pub(crate) fn hold(socket: &Object<'_>) -> Option<HeldSock> {
    // SAFETY: an object of the socket table is a socket, and by its type's promise not freed.
    unsafe { HeldSock::get(socket.key()) }
}
