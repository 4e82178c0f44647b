// SPDX-License-Identifier: GPL-2.0

//! Guards connections to the manager's workload socket (docs/integrations/spiffe.md). The manager
//! identifies a caller by the zone that owns the client socket, so a process must not connect with,
//! or keep, another zone's socket.

use crate::engine::identity::WORKLOAD_SOCKET;
use crate::engine::{Decision, ProcessPermission, Reason, ScId};
use crate::hooks::processes::process;
use crate::hooks::{enforce, Verdict};
use crate::state::{sockets, tasks};
use crate::sys::net::SockRef;
use crate::sys::revoke::{self, Holders};
use crate::sys::sync::ptrmap;
use crate::sys::task::TaskRef;

/// Whether this is the manager's workload socket, or its end of a connection to it. Does not sleep.
#[inline(never)] // Keeps the name buffer out of the caller's stack frame.
pub(super) fn is_workload_socket(server: SockRef<'_>) -> bool {
    sockets::owner_now(server) == Some(ScId::MANAGEMENT)
        && server.unix_name().as_bytes() == WORKLOAD_SOCKET
}

/// Denies a connection to the workload socket if the client socket belongs to another zone than the
/// running process, even in permissive mode. Does not sleep.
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

/// Shuts down the connections to the workload socket that a process made in its previous zone.
/// Sleeps.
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
