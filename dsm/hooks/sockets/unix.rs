// SPDX-License-Identifier: GPL-2.0

//! Checks AF_UNIX and netlink traffic between zones, and the passing of sockets between them.
//! Corresponds to `security_unix_stream_connect()`, `security_unix_may_send()`,
//! `security_file_receive()`, and `security_sock_rcv_skb()` for netlink.
//!
//! Runs in the sender's process context, partly under spinlocks, so nothing here sleeps. Without a
//! policy everything is allowed, except that an enrolled node allows only traffic within a zone and
//! the traffic of DSI's own programs.

use super::identity;
use crate::engine::{userdb, Decision, ProcessPermission, ScId};
use crate::hooks::processes::{process, workload};
use crate::hooks::{allows_all, enforce, record_rule_use, AuditContext, Object, Refused, Verdict};
use crate::state::{self, files, followed, nodes, policy, sockets, tasks};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::TaskRef;
use crate::sys::{local::UnixName, task};
use core::sync::atomic::Ordering;

/// Checks whether the running process has a permission on `target`, the zone that owns a socket. If
/// the owner could not be recorded for lack of memory, `target` is `None` and the operation is
/// denied.
fn check_owner(target: Option<ScId>, permission: ProcessPermission, hook: &'static str) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let subject = ptrmap::read(tasks::current);
    match target {
        Some(target) => process::access((subject, target), permission, hook),
        None => process::deny_unknown_owner(subject, permission, hook),
    }
}

/// Returns the name under which the policy's rules match an AF_UNIX socket. If the socket was bound
/// to a relative path, this is the absolute path of the socket file as PID 1 sees it.
fn name_of(sock: SockRef<'_>) -> UnixName {
    let mut name = sock.unix_name();
    if name
        .as_bytes()
        .first()
        .is_some_and(|first| !matches!(first, b'/' | b'@'))
    {
        ptrmap::read(|held| {
            files::with_path(sock.unix_file(held)?, held, |path| name.replace(path))
        });
    }
    name
}

/// A client's access to a server's AF_UNIX socket, with the policy's decision on it.
struct Access {
    ends: (ScId, ScId),
    permission: ProcessPermission,
    name: UnixName,
    decision: Decision,
}

impl Access {
    /// Evaluates the policy for an access to `server`: a listener, a datagram's receiver, or the
    /// server's end of a connection. `is_activated` returns whether systemd created that socket.
    fn check(
        ends @ (subject, target): (ScId, ScId),
        permission: ProcessPermission,
        server: SockRef<'_>,
        is_activated: impl FnOnce() -> bool,
    ) -> Self {
        let (name, own) = (name_of(server), nodes::own());
        let path = name.as_bytes();
        let decision = policy::with(|policy, _| {
            policy.map(|policy| match target == ScId::DEFAULT && is_activated() {
                true => record_rule_use(
                    policy,
                    policy.unix_activated(subject, own, permission, path),
                ),
                false => {
                    record_rule_use(policy, policy.unix(subject, own, target, permission, path))
                }
            })
        });
        Self {
            ends,
            permission,
            name,
            decision: decision.unwrap_or_else(|| process::decide(ends, permission)),
        }
    }

    fn enforce_decision(&self, hook: &'static str) -> Verdict {
        if self.decision.is_by_right() {
            return Ok(());
        }
        let context = AuditContext {
            object: Object::Path(self.name.as_bytes()),
            ..process::audit_context(self.ends, self.permission, hook)
        };
        enforce(self.decision, &context)
    }
}

/// Checks a permission of the running process on an AF_UNIX socket, by the socket's owner and name.
fn check_owner_and_name(
    (server, owner): (SockRef<'_>, Option<ScId>),
    permission: ProcessPermission,
    hook: &'static str,
) -> Verdict {
    let (Some(owner), false) = (owner, allows_all(state::generation())) else {
        return check_owner(owner, permission, hook);
    };
    let subject = ptrmap::read(tasks::current);
    let is_activated = || permission == ProcessPermission::UnixConnect && server.init_listens();
    // The zone whose link has led to the socket must be allowed to reach it too.
    let mut subjects = [Some(subject), followed::take_planter()]
        .into_iter()
        .flatten();
    subjects.try_for_each(|subject| {
        Access::check((subject, owner), permission, server, is_activated).enforce_decision(hook)
    })
}

/// Decides whether the process may connect to an AF_UNIX listener. The server's end of the new
/// connection gets the listener's owner.
pub(crate) fn connect(client: SockRef<'_>, listener: SockRef<'_>, end: SockRef<'_>) -> Verdict {
    let owner = ptrmap::read(|held| sockets::owner(listener, held));
    check_owner_and_name(
        (listener, owner),
        ProcessPermission::UnixConnect,
        "unix_stream_connect",
    )?;
    if owner == Some(ScId::MANAGEMENT) && identity::is_workload_socket(listener) {
        identity::check_client(client)?;
    }
    let owner = owner.unwrap_or(ScId::DEFAULT);
    sockets::own_accepted(end, owner).map_err(|_| Refused)
}

/// Shuts down an AF_UNIX connection between a quarantined zone, which owns `own`, and another zone.
/// That wakes the other end, which would otherwise wait for a frozen process. Connections within the
/// zone stay, so that its processes can continue after the quarantine.
pub(super) fn end_if_quarantined(own: SockRef<'_>) {
    let owner = ptrmap::read(|held| {
        sockets::owner(own, held).filter(|owner| policy::is_quarantined(*owner, held))
    });
    let peer = owner.and_then(|_| own.unix_peer());
    if let Some(peer) = peer.filter(|peer| sockets::owner_now(peer.sock()) != owner) {
        own.unix_shut_down();
        peer.sock().unix_shut_down();
    }
}

/// Whether a send on the connected AF_UNIX socket `own` can skip [`check_send_on_connection`],
/// because the permission is cached or no check applies. `peer` is the kernel address of the socket
/// at the other end.
#[inline(always)]
pub(crate) fn is_send_cached(
    own: SockRef<'_>,
    peer: usize,
    task: TaskRef<'_>,
    held: &Held<'_>,
) -> bool {
    match sockets::other(own.key(), held) {
        Some(own) => {
            own.allowed.load(Ordering::Relaxed) == state::generation()
                || tasks::scid(task, held) != own.owner
        }
        None => sockets::other(peer, held).is_none() || tasks::scid(task, held) != ScId::DEFAULT,
    }
}

/// Decides whether the process may still send on an AF_UNIX connection: one of the zones that own
/// the two ends must be allowed to connect to the other. If the process's zone does not own the
/// sending socket, the send is allowed, because access was checked when the socket was inherited or
/// passed.
pub(crate) fn check_send_on_connection(
    own: SockRef<'_>,
    peer: SockRef<'_>,
    hook: &'static str,
) -> Verdict {
    let generation = state::generation();
    if allows_all(generation) {
        return Ok(());
    }
    let (subject, ours, theirs) = ptrmap::read(|held| {
        (
            tasks::current(held),
            sockets::owner(own, held),
            sockets::owner(peer, held),
        )
    });
    if let Some((ours, theirs)) = ours.filter(|ours| *ours == subject).zip(theirs) {
        if theirs != ours {
            check_either_direction([(own, ours), (peer, theirs)], hook)?;
        }
        // Cache the permission to send on this socket. Only an event that invalidates all cached
        // decisions, such as a policy change, can withdraw it, because a connection's two ends and
        // their owners never change.
        ptrmap::read(|held| {
            sockets::other(own.key(), held)
                .map(|own| own.allowed.store(generation, Ordering::Relaxed))
        });
    }
    Ok(())
}

/// Allows an established AF_UNIX connection if the owner of either end may connect to the other
/// end. Both directions are tried, because the module does not record which end was the client.
#[inline(never)] // Keeps the name buffers out of the caller's stack frame.
fn check_either_direction([own, peer]: [(SockRef<'_>, ScId); 2], hook: &'static str) -> Verdict {
    let check = |(client, subject): (SockRef<'_>, ScId), (server, target)| {
        let permission = ProcessPermission::UnixConnect;
        Access::check((subject, target), permission, server, || {
            client.init_listens()
        })
    };
    let forth = check(own, peer);
    if forth.decision.is_by_right() {
        return Ok(());
    }
    let back = check(peer, own);
    // The module does not know which end of the connection is the server, but the audit log must
    // name one. If both directions get the same decision, choose the end that is bound to a name.
    let is_server = forth.name.as_bytes().is_empty() && !back.name.as_bytes().is_empty();
    let (first, second) = if is_server {
        (back, forth)
    } else {
        (forth, back)
    };
    let access = if first.decision.or(|| second.decision) == first.decision {
        first
    } else {
        second
    };
    access.enforce_decision(hook)
}

/// Decides whether the process may send datagrams to an AF_UNIX socket.
pub(crate) fn send(from: SockRef<'_>, to: SockRef<'_>) -> Verdict {
    let owner = ptrmap::read(|held| sockets::owner(to, held));
    if to.is_connected_to(from) && owner.is_some_and(|client| is_reply(from, client)) {
        return Ok(());
    }
    check_owner_and_name((to, owner), ProcessPermission::UnixSend, "unix_may_send")
}

/// Whether an AF_UNIX datagram is a server's reply: the running process owns the sending socket,
/// and a rule lets the client's zone send to that socket's name.
#[inline(never)] // Keeps the name buffer out of the caller's stack frame.
fn is_reply(server: SockRef<'_>, client: ScId) -> bool {
    let (subject, owner) =
        ptrmap::read(|held| (tasks::current(held), sockets::owner(server, held)));
    let (name, own) = (name_of(server), nodes::own());
    owner == Some(subject)
        && policy::with(|policy, _| {
            policy.is_some_and(|policy| policy.unix_replies(client, own, subject, name.as_bytes()))
        })
}

/// Returns the client's zone, if `end` is the server's end of a connection for look-ups of users,
/// and the client is in a zone other than `default`. An owner that was not recorded counts as
/// `outside`.
pub(crate) fn userdb_client(end: SockRef<'_>) -> Option<ScId> {
    if !userdb::is_socket(end.unix_name().as_bytes()) {
        return None;
    }
    let client = end.unix_peer()?;
    let zone = sockets::owner_now(client.sock()).unwrap_or(ScId::OUTSIDE);
    (zone != ScId::DEFAULT && !zone.is_exempt()).then_some(zone)
}

/// Decides whether PID 1 may read a request other than a look-up from a zone's connection for
/// look-ups of users. It may if the zone could send the request to PID 1's own socket.
#[cold]
pub(crate) fn call_manager(zone: ScId) -> Verdict {
    let ends = (zone, ScId::DEFAULT);
    let permission = ProcessPermission::UnixConnect;
    let path = userdb::MANAGER_SOCKET;
    let decision = policy::with(|policy, _| {
        let policy = policy?;
        let decision = policy.unix(zone, nodes::own(), ScId::DEFAULT, permission, path);
        Some(record_rule_use(policy, decision))
    });
    let context = AuditContext {
        object: Object::Path(path),
        ..process::audit_context(ends, permission, "socket_recvmsg")
    };
    enforce(
        decision.unwrap_or_else(|| process::decide(ends, permission)),
        &context,
    )
}

/// Decides whether the process may send a message to another process's netlink socket.
pub(crate) fn message(to: SockRef<'_>) -> Verdict {
    let owner = ptrmap::read(|held| sockets::owner(to, held));
    check_owner(owner, ProcessPermission::UnixSend, "socket_sock_rcv_skb")
}

/// Decides whether the process may receive a socket from another process, or take one from it.
/// systemd (PID 1) holds sockets for its services, so it may always receive the TCP or UDP socket
/// on which a socket unit listens. If the policy has `<workload>` rules, it may receive any socket.
pub(crate) fn receive_socket(sock: SockRef<'_>) -> Verdict {
    if task::is_init() && (workload::assign_unit_socket(sock) || workload::are_selected()) {
        return Ok(());
    }
    let owner = ptrmap::read(|held| sockets::owner(sock, held));
    check_owner(owner, ProcessPermission::UseFd, "file_receive")
}
