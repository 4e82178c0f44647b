// SPDX-License-Identifier: GPL-2.0

//! Checks the creation of sockets, and the use of those whose traffic cannot be labelled. Process
//! context.

use super::calls;
use crate::engine::interface::{Interface, Standing};
use crate::engine::{Flow, ScId, SocketPermission};
use crate::hooks::packets::protocols::{self, Kind};
use crate::hooks::processes::interfaces;
use crate::hooks::{allows_all, decide, Refused, Verdict, NO_FLOW};
use crate::state::{self, nodes, policy, sockets, tasks};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Held};
use core::sync::atomic::Ordering;

const UNMEDIATED: SocketPermission = SocketPermission::CreateUnmediated;

/// Decides whether the process may create a socket of the internet families, or one whose traffic
/// cannot be labelled. `interface` is the socket's, which the process may use.
#[inline(always)]
pub(crate) fn create(interface: Option<Interface>, kind: impl FnOnce() -> Kind) -> Verdict {
    const HOOK: &str = "socket_create";
    let generation = state::generation();
    match interface.map(Interface::standing) {
        _ if allows_all(generation) => return Ok(()),
        Some(Standing::IpProtocol | Standing::Unlabelled | Standing::Raw) => {
            return unmediated(kind(), HOOK)
        }
        Some(_) if interface != Some(Interface::IpMptcp) => return Ok(()),
        _ => {}
    }
    let (ends, is_granted) = ptrmap::read(|held| {
        let ends = [tasks::current(held); 2];
        (
            ends,
            calls::is_granted(generation, ends, SocketPermission::Create, held),
        )
    });
    match is_granted {
        true => Ok(()),
        false => calls::check_permission(generation, ends, SocketPermission::Create, HOOK, None),
    }
}

/// Returns the running process's zone, if that zone needs a permission to use sockets whose traffic
/// cannot be labelled, such as raw sockets. Also returns the current value of the counter that
/// invalidates cached decisions.
fn restricted() -> Option<(ScId, u64)> {
    let (generation, subject) = (state::generation(), ptrmap::read(tasks::current));
    is_restricted(subject, generation).then_some((subject, generation))
}

fn is_restricted(subject: ScId, generation: u64) -> bool {
    subject.0 > ScId::DEFAULT.0 && !allows_all(generation)
}

/// Decides whether the process may create or use a socket whose traffic cannot be labelled. Every
/// call is checked, because the policy may have withdrawn the permission.
pub(crate) fn unmediated(kind: Kind, hook: &'static str) -> Verdict {
    let needs_permission = |(subject, generation): &(ScId, u64)| {
        !ptrmap::read(|held| calls::is_granted(*generation, [*subject; 2], UNMEDIATED, held))
            && !policy::with(|policy, _| protocols::rules_allow_socket(policy, *subject, kind))
    };
    restricted()
        .filter(needs_permission)
        .map_or(Ok(()), |(subject, generation)| {
            calls::check_permission(
                generation,
                [subject; 2],
                UNMEDIATED,
                hook,
                Some(&Flow {
                    protocol: kind.protocol(),
                    ..NO_FLOW
                }),
            )
        })
}

/// Decides whether the process may use an open socket that is neither TCP nor UDP. The policy may
/// have closed its interface since it was created.
pub(crate) fn on_other(
    sock: SockRef<'_>,
    is_unmediated: bool,
    sends: bool,
    hook: &'static str,
) -> Verdict {
    let [family, kind, protocol] = sock.arguments();
    let interface = Interface::of_socket(family, kind, protocol);
    // A process that has asked the module to move it into a zone must still get the answer.
    let is_answer = hook == "socket_recvmsg" && interface == Some(Interface::NetlinkGeneric);
    if let Some(interface) = interface.filter(|_| !is_answer && !sock.is_kernels()) {
        interfaces::open(interface, hook)?;
    }
    match is_unmediated {
        true => on_unmediated(sock, sends, hook),
        false => Ok(()),
    }
}

/// Decides whether the process may use an open socket whose traffic cannot be labelled. A rule that
/// allows an IP protocol covers only sockets that the process's own zone owns, because the packet
/// hooks apply the rules of the socket's owner.
fn on_unmediated(sock: SockRef<'_>, sends: bool, hook: &'static str) -> Verdict {
    let kind = Kind::of_socket(sock);
    if kind == Kind::Sctp && ptrmap::read(|held| allow_own_sctp(sock, held)) {
        return Ok(());
    }
    let is_own = ptrmap::read(|held| sockets::owner(sock, held) == Some(tasks::current(held)));
    let kind = match kind {
        _ if !is_own => Kind::Other,
        Kind::Announcer if !sends => Kind::Family(Interface::Packet),
        kind => kind,
    };
    unmediated(kind, hook)
}

/// Whether the process's zone owns an SCTP socket, and may use it without a log entry. If so, caches
/// that for [`super::known_calls::may_use_sctp`].
fn allow_own_sctp(sock: SockRef<'_>, held: &Held<'_>) -> bool {
    let (generation, subject) = (state::generation(), tasks::current(held));
    sockets::other(sock.key(), held)
        .filter(|other| other.owner == subject)
        .filter(|_| {
            !is_restricted(subject, generation)
                || calls::is_granted(generation, [subject; 2], UNMEDIATED, held)
                || protocols::rules_allow_socket(policy::get(held).as_ref(), subject, Kind::Sctp)
        })
        .inspect(|other| other.allowed.store(generation, Ordering::Relaxed))
        .is_some()
}

/// Records that the running process's zone is about to send on a socket that is not TCP, UDP or
/// AF_UNIX, so that the packet hooks can tell which zone sent a packet.
pub(crate) fn sends_other(sock: SockRef<'_>) {
    ptrmap::read(|held| {
        sockets::other(sock.key(), held).map(|other| other.sends_for(tasks::current(held)))
    });
}

/// Decides whether the process may read the packet data that is quoted in the ICMP errors on a
/// socket's error queue. An error's sender can put any data there, so this needs
/// `create_unmediated`, the permission for raw sockets. `Ok(false)` means that the error must be
/// returned without the data. That is not possible if the call reads several errors (`more`), so
/// such a call is denied instead.
pub(crate) fn may_read_quotes(more: bool) -> Result<bool, Refused> {
    match restricted() {
        None => Ok(true),
        Some((subject, generation)) if more => {
            calls::check_permission(generation, [subject; 2], UNMEDIATED, "socket_recvmsg", None)
                .map(|()| true)
        }
        Some((subject, _)) => Ok(policy::with(|policy, _| {
            decide(policy, subject, |policy| {
                policy.socket(subject, nodes::own(), subject, UNMEDIATED)
            })
        })
        .permit),
    }
}
