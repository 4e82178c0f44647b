// SPDX-License-Identifier: GPL-2.0

//! Guards the workload socket, the AF_UNIX socket on which the manager hands out SPIFFE identities
//! (docs/integrations/spiffe.md). The manager identifies a client by the zone that owns the
//! client's socket, so a process must not connect with, or keep, a socket of another zone.

use crate::engine::identity::WORKLOAD_SOCKET;
use crate::engine::{Decision, ProcessPermission, Reason, ScId};
use crate::hooks::processes::process;
use crate::hooks::{enforce, Verdict};
use crate::state::{sockets, tasks};
use crate::sys::net::SockRef;
use crate::sys::revoke::{self, Holders};
use crate::sys::sync::ptrmap;
use crate::sys::task::TaskRef;

/// Whether `server` is the manager's listening socket for SPIFFE identities, or the manager's end
/// of a connection to that listener. Does not sleep.
#[inline(never)] // Keeps the name buffer out of the caller's stack frame.
pub(super) fn is_workload_socket(server: SockRef<'_>) -> bool {
    sockets::owner_now(server) == Some(ScId::MANAGEMENT)
        && server.unix_name().as_bytes() == WORKLOAD_SOCKET
}

/// Denies a connection to the manager's SPIFFE socket if the running process's zone does not own
/// the client socket, even in permissive mode. The process would otherwise get the owner's
/// identity. Does not sleep.
pub(super) fn check_client(client: SockRef<'_>) -> Verdict {
    let (subject, owner) =
        ptrmap::read(|held| (tasks::current(held), sockets::owner(client, held)));
    if owner == Some(subject) {
        return Ok(());
    }
    let ends = (subject, owner.unwrap_or(ScId::DEFAULT));
    let context = process::audit_context(ends, ProcessPermission::UseFd, "unix_stream_connect");
    enforce(Decision::refused(Reason::NoPermission, 0), &context)
}

/// Shuts down the connections to the manager's SPIFFE socket that a process made before it entered
/// `zone`, so that the process cannot keep its previous zone's identity. Sleeps.
pub(crate) fn leave(task: TaskRef<'_>, zone: ScId) {
    revoke::for_each_socket(task, Holders::Any, |held| {
        let client = held.sock();
        let Some(server) = client
            .unix_peer()
            .filter(|server| is_workload_socket(server.sock()))
        else {
            return;
        };
        if sockets::owner_now(client) != Some(zone) {
            client.unix_shut_down();
            server.sock().unix_shut_down();
        }
    });
}
