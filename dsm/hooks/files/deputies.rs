// SPDX-License-Identifier: GPL-2.0

//! Keeps a confined zone from misusing privileged processes. Servers that trust uid 0, such as
//! systemd, see the zone's root user as `nobody`. PID 1 does not accept a PID file that the zone
//! can write if it names a process outside the unit. The mechanisms are in `sys/shim/deputies.c`.
//! Process context; nothing here sleeps.

use super::check::{is_checked, Check};
use super::planted;
use crate::engine::files::{Access, NewFile};
use crate::engine::{unix, ScId};
use crate::hooks::Verdict;
use crate::state::{files, owners, tasks};
use crate::sys::files::Dentry;
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::CredRef;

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

/// Decides whether PID 1 may trust a PID file that names a process outside the file's unit, or is a
/// pipe, with which a zone could block PID 1. It may not if a confined zone can write the file.
#[cold]
pub(crate) fn pid_file(file: Dentry<'_>, held: &Held<'_>) -> Verdict {
    let Some(check) = planted::running("inode_getattr", held) else {
        return Ok(());
    };
    let Some(exposure) = planted::exposure(&check, file) else {
        return Ok(());
    };
    let Some(writer) = exposure.writer() else {
        return Ok(());
    };
    let mut denial = exposure.denial(&check, writer);
    denial.owner = ScId::KERNEL;
    Check::of(writer, check.view, check.hook, held).enforce_decision(denial, file, "main_pid")
}
