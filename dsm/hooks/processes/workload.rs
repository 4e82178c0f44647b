// SPDX-License-Identifier: GPL-2.0

//! Applies the policy's `<workload>` rules, which put processes of the default zone into other
//! zones by unit, cgroup, user or program. Also moves a process's sockets to its new zone.
//!
//! Process context; no lock is held. Functions sleep unless they say otherwise.

use crate::engine::instance::{Instance, ANY_USER, MAX_NAME, MAX_PATH};
use crate::engine::packet::{TCP, UDP};
use crate::engine::workload::{file_name, socket_unit};
use crate::engine::{Policy, ScId, SocketPermission};
use crate::state::{self, nodes, policy, sockets};
use crate::sys::net::SockRef;
use crate::sys::revoke::{self, Holders};
use crate::sys::sync::ptrmap;
use crate::sys::task::{self, Program, TaskRef, NAME_MAX};
use kernel::prelude::*;

/// The attributes by which a workload selector matched a process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Match {
    /// The process was selected by its container, unit, cgroup or user. It enters the zone
    /// whichever program it executes, so a caller gains nothing by tampering with the program.
    Process,
    /// The process was selected both by its unit, cgroup or user and by the program that it
    /// executes.
    ProcessAndProgram,
    /// The process was selected only by the program that it executes, whatever its unit, cgroup or
    /// user.
    Program,
    /// The program has the file name that a `<workload>` rule lists, but the rule's path cannot be
    /// resolved, so it is unknown whether the two are the same file.
    Unresolved,
}

/// Whether the active policy has any workloads. Any context.
#[inline]
pub(in crate::hooks) fn are_selected() -> bool {
    policy::with(|policy, _| policy.is_some_and(|policy| policy.meta().has_workloads()))
}

/// Returns the zone that a `<workload>` rule selects for the running process if it executes this
/// program. In a container, only rules that name a unit or cgroup apply, because the image's author
/// chooses the user and the program.
#[inline(never)] // Keeps the path buffers out of the caller's stack frame.
pub(super) fn select(program: &Program<'_>, in_container: bool) -> Option<(ScId, Match)> {
    let (mut cgroup, mut name) = ([0; MAX_PATH], [0; NAME_MAX]);
    let who = task::whose(&mut cgroup);
    // Collect the file names that a `<workload>` rule can match. For a script, a rule that names
    // the script takes precedence over one that names its interpreter.
    let names = [
        program.image().name(&mut name),
        program.interpreter().map_or(&[][..], file_name),
        file_name(program.path()),
    ];
    let (mut below, mut epoch) = (u32::MAX, 0);
    // Try the matching `<workload>` rules in order of precedence. Copy one rule at a time out of
    // the RCU-protected policy, because resolving its path sleeps. If the policy changes, start
    // again.
    loop {
        let mut path = [0; MAX_NAME + 1];
        let (zone, by_path_alone, has_cgroup) = policy::with(|policy, now| {
            if core::mem::replace(&mut epoch, now) != now {
                below = u32::MAX;
            }
            let selected = policy?
                .on(nodes::own())
                .workload_below(&who, &names, below)?;
            below = selected.rank;
            for (to, from) in path.iter_mut().zip(selected.path) {
                *to = *from;
            }
            Some((selected.zone, selected.by_path_alone, selected.has_cgroup))
        })?;
        if in_container && !has_cgroup {
            continue;
        }
        let path = core::ffi::CStr::from_bytes_until_nul(&path).ok()?;
        if path.is_empty() {
            return Some((zone, Match::Process));
        }
        let by = match program.is(path) {
            Ok(false) => continue,
            Ok(true) if by_path_alone => Match::Program,
            Ok(true) => Match::ProcessAndProgram,
            Err(_) => Match::Unresolved,
        };
        return Some((zone, by));
    }
}

/// Whether the policy's `<workload>` rules assign a task's systemd unit or cgroup to `zone`. Does
/// not sleep.
#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
pub(in crate::hooks) fn belongs_in(task: TaskRef<'_>, zone: ScId) -> bool {
    let mut path = [0; MAX_PATH];
    let unit = Instance {
        cgroup: task.cgroup(&mut path),
        user: ANY_USER,
    };
    policy::with(|policy, _| {
        Some(
            policy?
                .on(nodes::own())
                .workload_below(&unit, &[], u32::MAX)?
                .zone,
        )
    }) == Some(zone)
}

/// Whether a process holds an MPTCP socket. The owner of such a socket cannot be changed, so the
/// process could no longer use the socket after being moved to another zone.
pub(crate) fn holds_mptcp(task: TaskRef<'_>) -> bool {
    let mut any = false;
    revoke::for_each_socket(task, Holders::Any, |sock| any |= sock.sock().is_mptcp());
    any
}

/// Gives each of a process's sockets, except connections, to the zone that `zone_of` returns for
/// the socket and its current owner.
fn reassign(task: TaskRef<'_>, zone_of: impl Fn(SockRef<'_>, ScId) -> Option<ScId>) -> Result {
    let (mut any, mut result) = (false, Ok(()));
    revoke::for_each_socket(task, Holders::Any, |sock| {
        let sock = sock.sock();
        let owner =
            sockets::owner_now(sock).filter(|owner| sock.is_movable() && !owner.is_exempt());
        let zone = owner.and_then(|owner| zone_of(sock, owner).filter(|zone| *zone != owner));
        if let Some(zone) = zone {
            any = true;
            result = result.and(sockets::give(sock, zone));
        }
    });
    if any {
        state::changed();
    }
    result
}

/// Moves a running process's sockets from the default zone to the process's new zone. A nonzero
/// `port` means that the process is a proxy for a server on that port: rules then treat the
/// process's server sockets as if they were bound to `port`.
pub(crate) fn adopt_sockets(task: TaskRef<'_>, zone: ScId, port: u16) -> Result {
    let adopted = reassign(task, |_, owner| (owner == ScId::DEFAULT).then_some(zone));
    if port != 0 {
        revoke::for_each_socket(task, Holders::Any, |sock| {
            let sock = Some(sock.sock()).filter(|sock| sock.is_server());
            ptrmap::read(|held| {
                sock.and_then(|sock| sockets::get(sock, held))
                    .map(|socket| socket.set_proxied_port(port))
            });
        });
        state::changed();
    }
    adopted
}

/// Sets the owner of each socket that systemd passes to a service starting in `zone`. Such sockets
/// outlive the service's processes, so they may still belong to a zone that an earlier policy
/// chose.
pub(super) fn pass_sockets(task: TaskRef<'_>, zone: ScId) {
    let passed = match zone != ScId::DEFAULT && are_selected() {
        // Give the service's zone only the sockets that `default` owns or that systemd created. The
        // unit's file descriptor store may also hold other zones' sockets, which must keep their
        // owners.
        true => reassign(task, |sock, owner| {
            (owner == ScId::DEFAULT || unit_socket_zone(sock).is_some()).then_some(zone)
        }),
        false => reassign(task, |sock, _| {
            let unit = unit_socket_zone(sock)?;
            Some(match sock.is_mediated().then(|| labelled_service(sock)) {
                // The policy assigns the socket's port to a zone that the service was expected to
                // enter, but the service runs in a different zone. Give the socket back to
                // `default`.
                Some(Some(expected)) if expected == unit && expected != zone => ScId::DEFAULT,
                // Give the socket to the service's zone if that zone may not receive on sockets of
                // `default`. The service, which entered the zone through its executable's extended
                // attribute, could otherwise not use the socket that systemd passed to it.
                Some(None)
                    if unit == ScId::DEFAULT
                        && port_label(sock).is_none()
                        && !may_receive(zone, unit) =>
                {
                    zone
                }
                _ => unit,
            })
        }),
    };
    if passed.is_err() {
        pr_warn!(
            "out of memory assigning a service's sockets to ScID {}; restart the service\n",
            zone.0
        );
    }
}

/// Returns the ScID that the policy assigns to a TCP or UDP socket's local port, if it assigns one.
fn port_label(sock: SockRef<'_>) -> Option<ScId> {
    let protocol = if sock.is_stream() { TCP } else { UDP };
    policy::with(|policy, _| Some(policy?.socket_label(protocol, sock.port())?.0))
}

/// Returns the zone that the policy assigns to a socket's port, if the port's server is expected to
/// run in that zone. That is assumed if a process of `default` may enter the zone at exec, and may
/// not receive on the port without doing so.
fn labelled_service(sock: SockRef<'_>) -> Option<ScId> {
    let is_entered = |zone| {
        policy::with(|policy, _| {
            policy.is_some_and(|policy| policy.transition(ScId::DEFAULT, zone).scid == zone)
        })
    };
    port_label(sock).filter(|zone| is_entered(*zone) && !may_receive(ScId::DEFAULT, *zone))
}

fn may_receive(zone: ScId, socket: ScId) -> bool {
    let may = |policy: &Policy<'_>| {
        !policy
            .socket(zone, nodes::own(), socket, SocketPermission::Receive)
            .is_refusal()
    };
    policy::with(|policy, _| policy.is_none_or(may))
}

/// Returns the zone that should own a socket of a systemd socket unit until the service starts;
/// `None` for other sockets. Such a socket is recognized by its cgroup: the socket unit's, or
/// `/init.scope` if the socket is not TCP or UDP. Does not sleep.
#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
fn unit_socket_zone(sock: SockRef<'_>) -> Option<ScId> {
    let mut path = [0; MAX_PATH];
    let cgroup = sock.cgroup(&mut path);
    let is_of_unit = socket_unit(cgroup).is_some();
    if !sock.is_mediated() {
        return (is_of_unit || cgroup == b"/init.scope").then_some(ScId::DEFAULT);
    }
    let zone = || {
        policy::with(|policy, _| policy?.on(nodes::own()).socket_unit_zone(cgroup))
            .or_else(|| labelled_service(sock))
    };
    is_of_unit.then(|| zone().unwrap_or(ScId::DEFAULT))
}

/// Gives a TCP or UDP socket of a systemd socket unit to the zone of the unit's service, so that
/// the connection which activates the service is checked against that zone's rules. Returns whether
/// the socket belongs to a socket unit. Does not sleep.
pub(in crate::hooks) fn assign_unit_socket(sock: SockRef<'_>) -> bool {
    let Some(zone) = (sock.is_mediated() && sock.is_movable())
        .then(|| unit_socket_zone(sock))
        .flatten()
    else {
        return false;
    };
    if sockets::owner_now(sock) != Some(zone) {
        match sockets::give(sock, zone) {
            Ok(()) => state::changed(),
            Err(_) => pr_warn!(
                "out of memory assigning a socket unit's socket to ScID {}; retrying\n",
                zone.0
            ),
        }
    }
    true
}

/// Assigns every socket that PID 1 holds for a stopped service to that service's zone. A running
/// service keeps its sockets.
pub(crate) fn assign_unit_sockets() {
    task::with_init(|init| {
        revoke::for_each_socket(init, Holders::One, |sock| {
            assign_unit_socket(sock.sock());
        });
    });
}
