// SPDX-License-Identifier: GPL-2.0

//! From the socket table's keys back to sockets, and their numbers.

use super::bindings;
use super::net::HeldSock;
use super::sync::ptrmap::Object;

/// Buckets of the socket table, a power of two.
pub(crate) const BUCKETS: usize = 1 << 15;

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

/// A reference on a socket of the socket table, to be asked for only once its entry is live: the
/// reference count is valid from then on.
pub(crate) fn hold(socket: &Object<'_>) -> Option<HeldSock> {
    // SAFETY: an object of the socket table is a socket, and by its type's promise not freed.
    unsafe { HeldSock::get(socket.key()) }
}
