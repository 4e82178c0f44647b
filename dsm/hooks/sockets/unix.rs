// SPDX-License-Identifier: GPL-2.0

//! May a process talk to another zone over AF_UNIX or netlink, or take a socket of another zone's?
//! Corresponds to `security_unix_stream_connect()`, `security_unix_may_send()`,
//! `security_sock_rcv_skb()` of netlink and `security_file_receive()`.
//!
//! Process context, that of who sends; some under spinlocks, so nothing here sleeps. Without a policy
//! everything goes ahead, on an enrolled node only what stays within a zone, and the management's.

use super::identity;
use crate::engine::{Decision, ProcessPermission, ScId};
use crate::hooks::processes::{process, workload};
use crate::hooks::{allows_all, enforce, record_rule_use, AuditContext, Object, Refused, Verdict};
use crate::state::{self, files, nodes, policy, sockets, tasks};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Context, Held};
use crate::sys::task::TaskRef;
use crate::sys::{local::UnixName, task};
use core::sync::atomic::Ordering;

/// Asks whether the running process may do something to the owner of a socket, which is not known
/// where it could not be kept.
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

/// The name by which rules know a socket. A relative name stands for the path of its file, as PID 1 sees it.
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

/// A client's use of a server's AF_UNIX socket, and the decision on it.
struct Access {
    ends: (ScId, ScId),
    permission: ProcessPermission,
    name: UnixName,
    decision: Decision,
}

impl Access {
    /// `server` is the listener, the receiver, or the server's end of a connection. `is_activated` says whether systemd
    /// set it up.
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

/// As [`ask`], of an AF_UNIX socket, whose name counts too.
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
    Access::check((subject, owner), permission, server, is_activated).enforce_decision(hook)
}

/// May the process connect to a socket that waits for connections? The other end of the connection
/// is then whose that one is.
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
    sockets::own(end, owner, Context::Atomic).map_err(|_| Refused)
}

/// Whether [`go_on`] is known to allow a task to send. `peer` is the address of the other end.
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

/// May the process go on sending over a connection to a peer? One of the two zones may connect to the
/// other. A socket that the process has from somebody else is whoever's it was: what is inherited or
/// handed over has been asked about there.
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
        // A connection keeps its peer, and both ends keep their zones.
        ptrmap::read(|held| {
            sockets::other(own.key(), held)
                .map(|own| own.allowed.store(generation, Ordering::Relaxed))
        });
    }
    Ok(())
}

/// May the owner of either end of a connection connect to the other end? Which one did is not recorded.
#[inline(never)] // The names take room on the stack.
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
    // Where the decisions are alike, the end that has a name is the server.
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

/// May the process send datagrams to a socket?
pub(crate) fn send(from: SockRef<'_>, to: SockRef<'_>) -> Verdict {
    let owner = ptrmap::read(|held| sockets::owner(to, held));
    if to.is_connected_to(from) && owner.is_some_and(|client| is_reply(from, client)) {
        return Ok(());
    }
    check_owner_and_name((to, owner), ProcessPermission::UnixSend, "unix_may_send")
}

/// Whether the running process owns a server's socket, to whose name a rule lets the client's zone send.
#[inline(never)] // The name takes room on the stack.
fn is_reply(server: SockRef<'_>, client: ScId) -> bool {
    let (subject, owner) =
        ptrmap::read(|held| (tasks::current(held), sockets::owner(server, held)));
    let (name, own) = (name_of(server), nodes::own());
    owner == Some(subject)
        && policy::with(|policy, _| {
            policy.is_some_and(|policy| policy.unix_replies(client, own, subject, name.as_bytes()))
        })
}

/// May the process send a message to a netlink socket, which is not the kernel's?
pub(crate) fn message(to: SockRef<'_>) -> Verdict {
    let owner = ptrmap::read(|held| sockets::owner(to, held));
    check_owner(owner, ProcessPermission::UnixSend, "socket_sock_rcv_skb")
}

/// May the process have a socket that another one hands to it, or that it takes from another one?
/// PID 1 holds sockets for the services of all workloads, and those of socket units under any policy.
pub(crate) fn receive_socket(sock: SockRef<'_>) -> Verdict {
    if task::is_init() && (workload::assign_unit_socket(sock) || workload::are_selected()) {
        return Ok(());
    }
    let owner = ptrmap::read(|held| sockets::owner(sock, held));
    check_owner(owner, ProcessPermission::UseFd, "file_receive")
}
