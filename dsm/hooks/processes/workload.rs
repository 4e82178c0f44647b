// SPDX-License-Identifier: GPL-2.0

//! Workloads: which zone the policy selects a process of the default zone for, and how its sockets follow it there.
//!
//! Process context, no locks held; sleeps unless it says otherwise.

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

/// What a selector has matched a process by.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Match {
    /// Its container, unit, cgroup or user. Whatever it executes is in the zone, so steering one program gains nothing.
    Process,
    /// These, and its program.
    ProcessAndProgram,
    /// Its program alone, whoever executes it.
    Program,
    /// The name of its program, whose path cannot be resolved. It may or may not be the selected one.
    Unresolved,
}

/// Whether the policy in force selects workloads. Any context.
#[inline]
pub(in crate::hooks) fn are_selected() -> bool {
    policy::with(|policy, _| policy.is_some_and(|policy| policy.meta().has_workloads()))
}

/// The zone that the policy selects the running process for, if it executes this program. In a container, the image's
/// author chooses the user and the program, so these alone select nothing there.
#[inline(never)] // The paths take room on the stack.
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
    // Resolving a path sleeps, so the policy is asked for one candidate at a time. Ranks fall, or the policy is new.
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
#[inline(never)] // The path takes room on the stack.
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

/// Whether a process holds a socket that could not follow it into a zone, and that it could not use there.
pub(crate) fn holds_mptcp(task: TaskRef<'_>) -> bool {
    let mut any = false;
    revoke::for_each_socket(task, Holders::Any, |sock| any |= sock.sock().is_mptcp());
    any
}

/// Gives the sockets of a process, except connections, to the zone that `zone_of` names for each and its owner.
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

/// Gives the default zone's sockets of a running process to the zone that it has been moved to. Unless `port` is 0, the
/// process is a proxy for a server of the zone with that port, and rules see the sockets that it waits on under it.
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

/// Gives a unit's command the sockets that systemd has passed to it. They outlive the service, so they may still belong
/// to the zone that an earlier policy had for it.
pub(super) fn pass_sockets(task: TaskRef<'_>, zone: ScId) {
    let passed = match zone != ScId::DEFAULT && are_selected() {
        // Its descriptor store may hold sockets of other zones.
        true => reassign(task, |sock, owner| {
            (owner == ScId::DEFAULT || unit_socket_zone(sock).is_some()).then_some(zone)
        }),
        false => reassign(task, |sock, _| {
            let unit = unit_socket_zone(sock)?;
            Some(match sock.is_mediated().then(|| labelled_service(sock)) {
                // The service has not entered the zone that was expected.
                Some(Some(expected)) if expected == unit && expected != zone => ScId::DEFAULT,
                // A file label has put it into a zone that could not use the socket otherwise.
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

/// The socket label of a TCP or UDP socket's port.
fn port_label(sock: SockRef<'_>) -> Option<ScId> {
    let protocol = if sock.is_stream() { TCP } else { UDP };
    policy::with(|policy, _| Some(policy?.socket_label(protocol, sock.port())?.0))
}

/// That label, if it is the zone of a labelled program and the default zone cannot serve the port. The policy then expects
/// that program to.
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

/// The zone of a socket unit's socket until its service starts; `None` for other sockets. systemd creates TCP and
/// UDP sockets in the unit's cgroup, and others in its own. Does not sleep.
#[inline(never)] // The path takes room on the stack.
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

/// Gives a TCP or UDP socket of a socket unit to the zone of the unit's service, so that the connection which starts
/// the service is checked as one to that zone. Returns whether it is such a socket. Does not sleep.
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

/// The same for all that PID 1 holds for services that are not running. A running service keeps its sockets.
pub(crate) fn assign_unit_sockets() {
    task::with_init(|init| {
        revoke::for_each_socket(init, Holders::One, |sock| {
            assign_unit_socket(sock.sock());
        });
    });
}
