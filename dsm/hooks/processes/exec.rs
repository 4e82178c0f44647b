// SPDX-License-Identifier: GPL-2.0

//! Tracks a process's zone through exec, fork and exit. Corresponds to
//! `security_bprm_creds_from_file()`, `security_bprm_committed_creds()`, `security_task_alloc()`,
//! `security_task_free()` and `security_inode_rename()`.
//!
//! Exec and fork run in process context and may sleep; freeing runs in any context. An executable
//! can name a zone in an extended attribute, its file label. Only a binary's file label counts,
//! never a script's, because a script can be changed before its interpreter reads it.

use super::workload::{self, Match};
use super::{containers, programs};
use crate::engine::instance::MAX_PATH;
use crate::engine::{xattr, Class, Decision, Policy, Reason, ScId, SystemPermission, Transition};
use crate::hooks::sockets::identity;
use crate::hooks::{
    activity, enforce, files, record_rule_use, refuse, unless_quarantined, AuditContext, Object,
    Refused, Verdict,
};
use crate::state::launch::{self, Launch};
use crate::state::{followed, nodes, owners, policy, quarantine, tasks};
use crate::sys::container::Containment;
use crate::sys::net::Sleeper;
use crate::sys::params;
use crate::sys::sync::ptrmap::{self, Context};
use crate::sys::task::{self, Image, Program, Replacement, TaskRef};
use kernel::prelude::*;

const HOOK: &str = "bprm_creds_from_file";

/// The program with which systemd prepares a unit's command. It already runs in the unit's cgroup,
/// but needs the default zone's rights to build the sandbox.
const EXECUTOR: &[u8] = b"systemd-executor";

/// Decides whether the process may execute a program, and stores the zone that the process will
/// then enter. Without a policy the process keeps its zone. An enrolled node without a policy also
/// denies a binary that is assigned to another zone, unless the caller or the binary is one of
/// DSI's own programs.
pub(crate) fn execute(program: &Program<'_>) -> Verdict {
    // This hook may sleep while it reads the program's extended attribute, or waits for the manager
    // to choose a container's zone.
    let inside = ptrmap::read(|_| Sleeper::enter());
    let Some(task) = task::current() else {
        // A kernel thread is starting a user-mode helper. The helper and its children run in the
        // default zone.
        return Ok(());
    };
    if let Some(file) = program.privileged_file() {
        files::planted::execute(file, &inside)?;
    }
    let (parent, awaits_program) =
        ptrmap::read(|held| (tasks::scid(task, held), tasks::awaits_program(task, held)));
    let launch = launch::current().filter(|_| parent == ScId::DEFAULT);
    let mut buffer = [0; xattr::MAX_LEN + 1];
    // The extended attribute that assigns a program to a zone is normally ignored on a `nosuid`
    // mount. Honour it in a systemd sandbox, because `NoNewPrivileges=` makes systemd remount
    // everything `nosuid`.
    let on_nosuid = launch.is_some() && task::is_sandboxed();
    let binary = match program.label(on_nosuid, &mut buffer) {
        Ok(None) => Ok(ScId::KERNEL),
        Ok(Some(value)) => xattr::parse(value).map_err(|_| ()),
        Err(_) => Err(()),
    };
    let mut transition = by_label(parent, binary);
    let mut target = binary.unwrap_or(ScId::OUTSIDE);
    let is_command = launch == Some(Launch::Launcher);
    let stays_launcher = is_command && is_executor(&program.image());
    let is_undecided = transition.decision.rule == 0
        && matches!(
            transition.decision.reason,
            Reason::None | Reason::NoTransition
        );
    // Treat a command that systemd starts for a unit as running on the host, even if
    // `RootDirectory=` makes the process look like a container.
    let place = if is_command {
        Containment::Host
    } else {
        containers::containment(&inside)
    };
    let in_container = place != Containment::Host;
    let mut by_container = None;
    if parent == ScId::DEFAULT && place == Containment::Runtime {
        by_container = container_zone(task, &inside)?.map(|zone| (zone, Match::Process));
    }
    // A workload for the container's unit or cgroup comes before the zone for unselected containers.
    let mut found = by_container.filter(|(zone, _)| !containers::is_unselected(*zone));
    let may_be_selected = parent == ScId::DEFAULT && is_undecided && !stays_launcher;
    if found.is_none() && may_be_selected && workload::are_selected() && !task::is_init() {
        found = workload::select(program, &|zone| {
            // No image may choose an account, whatever the policy says about containers.
            let user = policy::with(|policy, _| policy?.meta().accounts().user_of(zone));
            in_container || user.is_some() && !is_command && containers::is_in_any(&inside)
        });
    }
    // A process that has only taken its uid still goes to the zone for that user and this program.
    if awaits_program && is_undecided && !in_container {
        found =
            workload::select(program, &|_| false).filter(|(_, by)| *by == Match::ProcessAndProgram);
    }
    let found = found.or(by_container);
    let selected = found.map(|(_, by)| by);
    if let Some((zone, _)) = found {
        (transition.decision, transition.scid, target) = (Decision::PERMIT, zone, zone);
    }
    let changes = transition.decision.permit && transition.scid != parent;
    // Deny a zone change if the caller could control the program in its new zone. In a container,
    // also deny a change that the program's extended attribute asks for, because the image's author
    // sets that attribute.
    if changes
        && (in_container && selected.is_none() || is_unsafe(program, parent, launch, selected))
    {
        transition.decision = policy::with(|policy, _| refuse(policy, Reason::UnsafeExec));
    }
    // Nothing runs in a quarantined zone, and nothing leaves it.
    policy::with(|policy, _| {
        let decision =
            unless_quarantined(policy, parent).and(|| unless_quarantined(policy, transition.scid));
        enforce_decision_on(
            decision,
            (parent, transition.scid),
            HOOK,
            Object::Path(program.path()),
        )
    })?;
    enforce_decision(transition.decision, (parent, target), HOOK)?;
    if transition.scid == ScId::MANAGEMENT && !programs::keeps_management(&program.image()) {
        transition.scid = ScId::DEFAULT;
    }
    // A container's program can be checked only after its zone has been given the container's root.
    if changes && (parent == ScId::DEFAULT || awaits_program) {
        files::shared::entering(task, transition.scid, &inside).map_err(|_| Refused)?;
    }
    check_program(program, (parent, transition.scid), &inside)?;
    ptrmap::read(|held| {
        if activity::is_recorded(transition.scid, held) {
            files::record_exec([parent, transition.scid], program, HOOK, held);
        }
    });
    // An exec that changes zones normally sets `AT_SECURE`, so that the caller cannot inject code
    // through variables such as `LD_LIBRARY_PATH`. That is unnecessary if the process would enter
    // the zone with any program, or if systemd is starting a unit's command that a `<workload>`
    // rule matches.
    let keeps_environment = selected.is_some_and(|by| by == Match::Process || is_command);
    if changes && !keeps_environment {
        program.secure();
    }
    owners::CREDS
        .try_set(
            program.credentials().key(),
            transition.scid,
            Context::Process,
        )
        .and_then(|()| tasks::prepare(task, parent, transition.scid))
        .map_err(|_| Refused)
}

/// Decides whether a program may run in the zone `to`, if that zone is strict or requires signed or
/// pinned programs. A program whose path the zone lists needs no signature or pin. Sleeps.
fn check_program(program: &Program<'_>, (from, to): (ScId, ScId), inside: &Sleeper) -> Verdict {
    if files::strict::execute((to, HOOK), program, || programs::are_verified(to), inside)? {
        return Ok(());
    }
    let verified = programs::may_execute(to, &program.image());
    match verified.is_by_right() {
        true => Ok(()),
        false => enforce_decision_on(verified, (from, to), HOOK, Object::Path(program.path())),
    }
}

/// Returns the zone that the policy assigns to the container in which a runtime is starting this
/// task; `None` for the default zone. Denies the exec if the manager cannot determine the zone.
/// Sleeps.
#[cold]
fn container_zone(
    task: TaskRef<'_>,
    inside: &Sleeper,
) -> core::result::Result<Option<ScId>, Refused> {
    let zone = containers::classify(task, inside);
    if zone.is_none() {
        let decision = policy::with(|policy, _| refuse(policy, Reason::UnclassifiedContainer));
        enforce_decision(decision, (ScId::DEFAULT, ScId::DEFAULT), HOOK)?;
    }
    Ok(zone.filter(|zone| *zone != ScId::DEFAULT))
}

fn is_executor(image: &Image<'_>) -> bool {
    image.name(&mut [0; EXECUTOR.len() + 1]) == EXECUTOR
}

/// Decides whether a process in the zone `parent` may execute a binary, and which zone it then
/// enters. `binary` is the ScID in the binary's extended attribute: `ScId::KERNEL` if there is
/// none, and `Err` if it is unreadable or malformed.
fn by_label(parent: ScId, binary: core::result::Result<ScId, ()>) -> Transition {
    let unchanged = |decision| Transition {
        decision,
        scid: parent,
    };
    policy::with(|policy, _| match (binary, policy) {
        (Ok(binary), _) if binary == ScId::KERNEL || binary == parent => {
            unchanged(Decision::PERMIT)
        }
        (Err(()), policy) => unchanged(refuse(policy, Reason::BadLabel)),
        (Ok(binary), Some(policy)) => transition(policy, parent, binary),
        (Ok(ScId::MANAGEMENT), None) => unchanged(Decision::PERMIT),
        (Ok(_), None) if parent.is_exempt() || !params::enrolled() => unchanged(Decision::PERMIT),
        (Ok(_), None) => unchanged(Decision::refused(Reason::NoPolicy, 0)),
    })
}

/// Whether an exec that changes zones is unsafe, because the caller could control the program in
/// its new zone, for example by tracing it or by building its sandbox. `selected` is how a
/// `<workload>` rule matched, or `None` if the program's extended attribute chose the zone. Sleeps.
fn is_unsafe(
    program: &Program<'_>,
    parent: ScId,
    launch: Option<Launch>,
    selected: Option<Match>,
) -> bool {
    if program.is_watched() {
        return true;
    }
    match selected {
        Some(Match::Unresolved) => true,
        Some(Match::Process) => false,
        _ if launch == Some(Launch::Launcher) => false,
        // Only root may enter a zone through a script that is selected by its path alone. An
        // interpreter loads code named in its environment, so any user could otherwise run anything
        // in the zone.
        Some(Match::Program) if program.interpreter().is_some() && !task::is_root() => true,
        // If systemd is starting this service, systemd built any sandbox that the process is in.
        // The process cannot have used that sandbox to tamper with the program, so the exec is
        // safe.
        _ if launch.is_some() => false,
        _ => task::is_sandboxed() || chroots_without_sys_admin(parent) && task::is_chrooted(),
    }
}

/// Whether a zone may call `chroot` but lacks the permission `sys_admin`. Such a zone must not
/// enter another zone from a chroot, where it could supply the program's dynamic loader. A zone
/// with `sys_admin` could replace the loader by mounting anyway.
fn chroots_without_sys_admin(zone: ScId) -> bool {
    let own = nodes::own();
    policy::with(|policy, _| {
        policy.is_some_and(|policy| {
            !policy.chroot(zone, own).is_refusal()
                && policy
                    .system(zone, own, SystemPermission::SysAdmin)
                    .is_refusal()
        })
    })
}

/// Decides by the policy's rules whether a process in the zone `parent` may execute a binary that
/// is assigned to the zone `binary`, and which zone the process then enters.
#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
fn transition(policy: &Policy<'_>, parent: ScId, binary: ScId) -> Transition {
    let transition = if policy.meta().asks_whose() {
        policy.transition_of(&task::whose(&mut [0; MAX_PATH]), parent, binary)
    } else {
        policy.transition(parent, binary)
    };
    Transition {
        decision: record_rule_use(policy, transition.decision),
        ..transition
    }
}

fn enforce_decision(decision: Decision, ends: (ScId, ScId), hook: &'static str) -> Verdict {
    enforce_decision_on(decision, ends, hook, Object::None)
}

fn enforce_decision_on(
    decision: Decision,
    (from, to): (ScId, ScId),
    hook: &'static str,
    object: Object<'_>,
) -> Verdict {
    enforce(
        decision,
        &AuditContext::local(Class::Transition, "execute", hook, [from, to], object),
    )
}

/// Commits the zone change once the exec can no longer fail. The new credentials get the task's
/// zone, even if the manager has moved the task meanwhile.
///
/// After a zone change, the previous zone must not be able to observe or control the process. Core
/// dumps are disabled, because a forced crash would expose the new zone's memory, unless root or
/// systemd started the program from `default`. The process is killed if perf monitoring was
/// attached since [`execute`]. An io_uring with a polling thread (SQPOLL) is closed, because its
/// requests would run as its creator.
pub(crate) fn executed(image: &Image<'_>) {
    // Keep the module from being unloaded while this hook sleeps, as it may when it closes file
    // descriptors.
    let inside = ptrmap::read(|_| Sleeper::enter());
    let Some(task) = task::current() else {
        return;
    };
    let [from, to] = tasks::commit(task);
    ptrmap::read(|held| owners::CREDS.set(task.credentials(held).key(), to));
    let is_launcher = launch::current() == Some(Launch::Launcher);
    let is_command = is_launcher && (from != to || !is_executor(image));
    if is_command {
        // Update which zone owns each socket that stays open across this exec. systemd is starting
        // a service, and leaves open only the sockets that it means to pass to that service.
        workload::pass_sockets(task, to);
    }
    if from == to {
        if is_command {
            launch::leave(task);
        }
        return;
    }
    launch::forget(task);
    containers::entered(task, to);
    if from != ScId::DEFAULT {
        identity::leave(task, to);
    }
    if !(from == ScId::DEFAULT && (is_command || task::is_root())) {
        task::drop_core();
    }
    let may_keep = || {
        let decision = policy::with(|policy, _| refuse(policy, Reason::UnsafeExec));
        enforce_decision(decision, (from, to), "bprm_committed_creds")
    };
    if task::is_measured() && may_keep().is_err() {
        task::end();
    }
    if task::holds_polled_ring() && may_keep().is_err() {
        task::close_polled_rings(&inside);
    }
}

/// Gives a new task the zone of the running process, which creates it, and tracks whether the task
/// is part of a service that systemd is starting.
pub(crate) fn cloned(child: TaskRef<'_>) -> Result {
    // Keep the module from being unloaded while the allocations below sleep.
    let _inside = ptrmap::read(|_| Sleeper::enter());
    // A zone that could fork would outrun the manager, which freezes its processes.
    if ptrmap::read(|held| {
        !quarantine::get(held).is_empty() && policy::is_quarantined(tasks::current(held), held)
    }) {
        return Err(EPERM);
    }
    launch::inherit(child)?;
    tasks::inherit(child).inspect_err(|_| launch::forget(child))
}

/// Removes all state that the module keeps for a task that is being freed.
pub(crate) fn ended(task: TaskRef<'_>) {
    tasks::forget(task);
    launch::forget(task);
    followed::forget(task);
}

/// Copies the extended attribute that assigns a program to a zone to the file that is about to be
/// renamed over the program, as in a package upgrade. If the attribute cannot be written, the
/// rename fails, because the new program would otherwise run unconfined.
pub(crate) fn replaced(replacement: &Replacement<'_>) -> Result {
    let inside = ptrmap::read(|_| Sleeper::enter());
    replacement.carry_label(&inside)
}
