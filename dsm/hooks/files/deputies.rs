// SPDX-License-Identifier: GPL-2.0

//! Keeps a confined zone from misusing privileged processes. Servers that trust uid 0, such as
//! systemd, see the zone's root user as `nobody`. PID 1 does not accept a PID file that the zone
//! can write if it names another zone's process. The mechanisms are in `sys/shim/deputies.c`.
//! Process context; nothing here sleeps.

use super::check::{is_checked, Check};
use crate::engine::files::{Access, FileMode, NewFile};
use crate::engine::{unix, ScId};
use crate::hooks::processes::workload;
use crate::hooks::Verdict;
use crate::state::{files, owners, tasks};
use crate::sys::files::{Dentry, Room};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::{CredRef, TaskRef};

/// Whether an AF_UNIX server must be told that its client is the user `nobody`, because the client
/// is in a confined zone and the server would trust uid 0. The client's zone is the one that owns
/// the credentials `peer`, or the running process's if `peer` is `None`.
pub(crate) fn demotes(server: SockRef<'_>, peer: Option<CredRef<'_>>) -> bool {
    ptrmap::read(|held| {
        let zone = peer.map_or(Some(tasks::current(held)), |peer| {
            owners::CREDS.get(peer.key(), held)
        });
        let Some(view) = files::view(held).filter(|_| zone.is_none_or(is_checked)) else {
            return false;
        };
        // If the client's zone is unknown, use `ScId::OUTSIDE` in its place, which gets the
        // policy's default `files` setting.
        let check = Check::of(zone.unwrap_or(ScId::OUTSIDE), view, "", held);
        !check.tree().refuse(check.mode()).decision.permit
            && unix::demotes_root(server.unix_name().as_bytes(), || reads_shadow(&check))
    })
}

#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
fn reads_shadow(check: &Check<'_>) -> bool {
    let tree = check.tree();
    tree.decide(
        &check.request(Access::Read),
        &tree.locate(b"/etc/shadow"),
        &NewFile,
    )
    .decision
    .permit
}

/// Decides whether PID 1 may trust the PID file `source`, which names `task` as a service's main
/// process. If a confined zone can write the file, the task must not belong to another zone. `task`
/// is `None` if the file is a pipe, with which a zone could block PID 1 or supply any PID.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
pub(crate) fn main_process(
    task: Option<TaskRef<'_>>,
    source: Dentry<'_>,
    held: &Held<'_>,
) -> Verdict {
    let mut room = Room::new();
    let Some((view, at)) =
        files::view(held).and_then(|view| Some((view, view.locate(source, &mut room, held)?)))
    else {
        return Ok(());
    };
    let (tree, target) = (
        &view.rules.tree,
        Check::of(
            task.map_or(ScId::KERNEL, |task| tasks::scid(task, held)),
            view,
            "",
            held,
        ),
    );
    let writers = tree.writers(&at);
    let is_plausible = match writers.only() {
        _ if writers.is_empty() => true,
        // The PID file names an unconfined process. Reject it only if the policy lists this exact
        // file as writable by a single zone, and does not assign the process's unit to that zone. A
        // process of such a unit can be unconfined because it started before the policy was loaded.
        zone if target.mode() == FileMode::Open && !target.zone.is_exempt() => {
            zone.is_none_or(|zone| {
                !at.is_on_a_path() || task.is_some_and(|task| workload::belongs_in(task, zone))
            })
        }
        _ => {
            is_checked(target.zone)
                && tree
                    .decide(&target.request(Access::Write), &at, &NewFile)
                    .decision
                    .permit
        }
    };
    if is_plausible {
        return Ok(());
    }
    let mut result = tree.refuse(tree.mode_of(writers));
    result.owner = target.zone;
    Check::of(
        writers.only().unwrap_or(ScId::DEFAULT),
        view,
        "file_open",
        held,
    )
    .enforce_decision(result, source, "main_pid")
}
