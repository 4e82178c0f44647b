// SPDX-License-Identifier: GPL-2.0

//! Moves a thread from `default` into the zone of the uid that it takes. Corresponds to
//! `security_task_fix_setuid()`.
//!
//! An SSH session and a daemon's worker give up root and execute no program, so a change of zone
//! at exec would never reach them. Process context; sleeps.

use super::{containers, workload};
use crate::engine::instance::{Instance, MAX_PATH};
use crate::engine::{Class, Reason, ScId};
use crate::hooks::{
    enforce, files, refuse, unless_quarantined, AuditContext, Object, Refused, Verdict,
};
use crate::state::launch::{self, Launch};
use crate::state::{nodes, owners, policy, tasks};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Context};
use crate::sys::task::{self, CredRef, Hold, TaskRef};

/// The running thread is about to take the credentials `new`, whose real, effective and saved uid
/// are all `user`. The call fails if the thread belongs in a zone and cannot enter it.
///
/// Only this thread moves, because the C library repeats the call in each of the others.
pub(crate) fn becomes(new: CredRef<'_>, user: u32) -> Verdict {
    let is_default =
        |task: &TaskRef<'_>| ptrmap::read(|held| tasks::scid(*task, held)) == ScId::DEFAULT;
    let Some(task) = task::current().filter(|task| workload::are_selected() && is_default(task))
    else {
        return Ok(());
    };
    // systemd gives up root before it executes a unit's command, whose unit may select another zone.
    if task::is_init() || launch::current() == Some(Launch::Launcher) {
        return Ok(());
    }
    let Some(zone) = zone_of(task, user) else {
        return Ok(());
    };
    let inside = ptrmap::read(|_| Sleeper::enter());
    // The author of a container's image chooses its uids.
    if containers::is_in_any(&inside) {
        return Ok(());
    }
    let context = AuditContext::local(
        Class::Transition,
        "set_user",
        "task_fix_setuid",
        [ScId::DEFAULT, zone],
        Object::None,
    );
    enforce(
        policy::with(|policy, _| unless_quarantined(policy, zone)),
        &context,
    )?;
    // This may read a file of /proc, whose lock comes before those of the hold.
    files::shared::entering(task, zone, &inside).map_err(|_| Refused)?;
    // A tracer would go on controlling the process in its new zone.
    let process = Hold::on(task);
    if process.is_watched() {
        enforce(
            policy::with(|policy, _| refuse(policy, Reason::UnsafeExec)),
            &context,
        )?;
    }
    owners::CREDS
        .try_set(new.key(), zone, Context::Process)
        .and_then(|()| tasks::set(task, zone, Context::Process))
        .map_err(|_| Refused)?;
    tasks::await_program(task);
    launch::forget(task);
    Ok(())
}

#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
fn zone_of(task: TaskRef<'_>, user: u32) -> Option<ScId> {
    let mut path = [0; MAX_PATH];
    let who = Instance {
        cgroup: task.cgroup(&mut path),
        user,
    };
    policy::with(|policy, _| policy?.on(nodes::own()).zone_of_new_user(&who))
}
