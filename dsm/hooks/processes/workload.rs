// SPDX-License-Identifier: GPL-2.0

//! Applies the policy's workloads: selects a zone for a process of the default zone, and moves the
//! process's sockets there with it.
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
    /// Matched by container, unit, cgroup or user. Every program of the process enters the zone, so
    /// controlling one of them gains nothing.
    Process,
    /// Matched by the process's attributes and by its program.
    ProcessAndProgram,
    /// Matched by the program alone, whoever executes it.
    Program,
    /// The program's name matches, but the selector's path cannot be resolved, so it may be another
    /// program.
    Unresolved,
}

/// Whether the active policy has any workloads. Any context.
#[inline]
pub(in crate::hooks) fn are_selected() -> bool {
    policy::with(|policy, _| policy.is_some_and(|policy| policy.meta().has_workloads()))
}

/// Returns the zone that a workload selects for the running process if it executes this program. In
/// a container, user and program alone select nothing, because the image's author chooses them.
#[inline(never)] // Keeps the path buffers out of the caller's stack frame.
pub(super) fn select(program: &Program<'_>, in_container: bool) -> Option<(ScId, Match)> {
    let (mut cgroup, mut name) = ([0; MAX_PATH], [0; NAME_MAX]);
    let who = task::whose(&mut cgroup);
    // A script's own path takes precedence over its interpreter's.
    let names = [
        program.image().name(&mut name),
        program.interpreter().map_or(&[][..], file_name),
        file_name(program.path()),
    ];
    let (mut below, mut epoch) = (u32::MAX, 0);
    // Resolving a path sleeps, so fetch one candidate at a time. Each has a lower rank than the
    // last, and the search restarts only if the policy changes.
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

/// Whether the policy selects a task's unit or cgroup for this zone. Does not sleep.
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

/// Whether a process holds an MPTCP socket. Such a socket cannot be moved to a zone with the
/// process, which could then not use it.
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
/// `port` makes the process a proxy: rules then match its server sockets under that port.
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

/// Assigns the sockets that systemd passes to a unit's command to the right zone. They outlive the
/// service, so they may still belong to its zone under an earlier policy.
pub(super) fn pass_sockets(task: TaskRef<'_>, zone: ScId) {
    let passed = match zone != ScId::DEFAULT && are_selected() {
        // Leave other zones' sockets alone: the unit's file descriptor store may hold some.
        true => reassign(task, |sock, owner| {
            (owner == ScId::DEFAULT || unit_socket_zone(sock).is_some()).then_some(zone)
        }),
        false => reassign(task, |sock, _| {
            let unit = unit_socket_zone(sock)?;
            Some(match sock.is_mediated().then(|| labelled_service(sock)) {
                // The service did not enter the zone that the port's label names, so the socket
                // returns to `default`.
                Some(Some(expected)) if expected == unit && expected != zone => ScId::DEFAULT,
                // A file label has put the service into a zone that could not use the socket unless
                // it owns it.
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

/// Returns the ScID that the policy's socket labels give to a TCP or UDP socket's port.
fn port_label(sock: SockRef<'_>) -> Option<ScId> {
    let protocol = if sock.is_stream() { TCP } else { UDP };
    policy::with(|policy, _| Some(policy?.socket_label(protocol, sock.port())?.0))
}

/// Returns the port's label if the policy expects a labelled program to serve the port: a
/// transition leads to that zone, and the default zone may not receive there.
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

/// Returns the zone that owns a socket unit's socket until the service starts; `None` for other
/// sockets. systemd creates TCP and UDP sockets in the unit's cgroup, and others in its own. Does
/// not sleep.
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

/// Gives a TCP or UDP socket of a socket unit to the zone of the unit's service, so that the
/// connection which starts the service is checked as one to that zone. Returns whether it is such a
/// socket. Does not sleep.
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
