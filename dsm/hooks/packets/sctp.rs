// SPDX-License-Identifier: GPL-2.0

//! Labels and checks the packets of SCTP sockets (docs/internals/sctp.md). Raw sockets that speak
//! SCTP are left to [`super::protocols`]. Any context; RCU is held.

pub(crate) mod arrival;
pub(crate) mod association;
pub(super) mod departure;

use crate::engine::{Policy, Reason, ScId};
use crate::hooks::refuse;
use crate::state::{features, policy, sockets};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::Held;

/// Returns the zone that owns an SCTP socket, or `None` if there was no memory to record it.
#[inline(always)]
pub(in crate::hooks) fn owner(sock: SockRef<'_>, held: &Held<'_>) -> Option<ScId> {
    match sockets::other(sock.key(), held) {
        Some(other) => Some(other.owner),
        None => sockets::creator(sock, held),
    }
}

/// Whether a denied INIT may be answered. Its sender then tries no other address, as it does under
/// a policy that has only `protocols`.
pub(super) fn rejects(policy: &Policy<'_>) -> bool {
    policy.meta().has_sctp()
}

/// Whether handshakes are denied, because the module could not label or abort an association on
/// this kernel. As with any built-in check, permissive mode lets them pass.
#[inline(always)]
fn refuses_handshakes(held: &Held<'_>) -> bool {
    features::SCTP.is_refused() && !refuse(policy::get(held).as_ref(), Reason::NoLabel).permit
}
