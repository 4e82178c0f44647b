// SPDX-License-Identifier: GPL-2.0

//! What may a process do to another one? Corresponds to `security_task_kill()`, `security_task_set*()`,
//! `security_ptrace_access_check()`, `security_ptrace_traceme()`, `security_file_send_sigiotask()`, and
//! `security_file_open()` for what is written of a process in `/proc`.
//!
//! Process context, that of a ready file any; locks may be held, so nothing here sleeps. What the
//! kernel itself does, and the node's first process, which has to be able to end every service,
//! goes ahead. Without a policy everything does; on an enrolled node zones are left to themselves.

use super::{containers, workload};
use crate::engine::{decide, Class, Decision, ProcessPermission, Reason, ScId, Told};
use crate::hooks::{
    allows_all, enforce, enforce_with, record_rule_use, refuse, suppress_repeats, AuditContext,
    Object, Refused, Verdict,
};
use crate::state::{self, files, nodes, owners, policy, tasks};
use crate::sys::files::root_of_superuser;
use crate::sys::params;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::system::Look;
use crate::sys::task::{self, TaskRef};

fn scid(task: TaskRef<'_>, held: &Held<'_>) -> ScId {
    if task.is_kernel() {
        ScId::KERNEL
    } else {
        tasks::scid(task, held)
    }
}

/// Has the policy decide what one zone may do to another, and carries that out.
pub(in crate::hooks) fn access(
    ends: (ScId, ScId),
    permission: ProcessPermission,
    hook: &'static str,
) -> Verdict {
    enforce_decision(decide(ends, permission), ends, permission, hook)
}

pub(in crate::hooks) fn decide(
    (subject, target): (ScId, ScId),
    permission: ProcessPermission,
) -> Decision {
    policy::with(|policy, _| match policy {
        Some(policy) => record_rule_use(
            policy,
            policy.process(subject, nodes::own(), target, permission),
        ),
        None => decide::process_without_policy(params::enrolled(), subject, target, permission),
    })
}

/// Refuses what would be done to something whose owner could not be kept.
#[cold]
pub(in crate::hooks) fn deny_unknown_owner(
    subject: ScId,
    permission: ProcessPermission,
    hook: &'static str,
) -> Verdict {
    let decision = policy::with(|policy, _| refuse(policy, Reason::NoMemory));
    enforce_decision(decision, (subject, ScId::DEFAULT), permission, hook)
}

fn enforce_decision(
    decision: Decision,
    ends: (ScId, ScId),
    permission: ProcessPermission,
    hook: &'static str,
) -> Verdict {
    enforce(decision, &audit_context(ends, permission, hook))
}

pub(in crate::hooks) fn audit_context(
    (subject, target): (ScId, ScId),
    permission: ProcessPermission,
    hook: &'static str,
) -> AuditContext<'static> {
    AuditContext::local(
        Class::Process,
        permission.name(),
        hook,
        [subject, target],
        Object::None,
    )
}

/// May the running process send the task a signal, or know that it could?
pub(crate) fn signal(target: TaskRef<'_>) -> Verdict {
    if allows_all(state::generation()) || task::is_init() {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (tasks::current(held), scid(target, held)));
    let decision = decide(ends, ProcessPermission::Signal);
    // A unit's ExecStop= runs in its zone, and has to stop a daemon that was started before the policy.
    if decision.reason == Reason::NoPermission
        && ends.1 == ScId::DEFAULT
        && workload::are_selected()
        && workload::belongs_in(target, ends.0)
    {
        return Ok(());
    }
    if decision.reason == Reason::NoPermission && containers::manages(ends, target) {
        return Ok(());
    }
    enforce_decision(decision, ends, ProcessPermission::Signal, "task_kill")
}

/// May the running process say how often and where the task runs, what it is called, or when it is to
/// be ended for its memory?
pub(crate) fn set_scheduling(target: TaskRef<'_>, hook: &'static str) -> Verdict {
    control(target, ProcessPermission::Signal, hook)
}

/// May the running process set a limit of the task's? With that of core dumps, it could have its
/// memory written to a file.
pub(crate) fn limit(target: TaskRef<'_>) -> Verdict {
    control(target, ProcessPermission::Trace, "task_setrlimit")
}

fn control(target: TaskRef<'_>, permission: ProcessPermission, hook: &'static str) -> Verdict {
    if allows_all(state::generation()) || task::is_init() {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (tasks::current(held), scid(target, held)));
    // Mostly it does so to itself.
    if ends.0 == ends.1 {
        return Ok(());
    }
    access(ends, permission, hook)
}

/// The running process says who is to be told by a signal when a file is ready.
pub(crate) fn set_signal_owner(file: usize) {
    owners::FILES.set(file, ptrmap::read(tasks::current));
}

/// The file is ready. May the task be told, for whoever asked for that? Nobody is at hand to be
/// told of a refusal: it may happen in an interrupt.
pub(crate) fn send_io_signal(file: usize, target: TaskRef<'_>) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let (owner, target) = ptrmap::read(|held| (owners::FILES.get(file, held), scid(target, held)));
    match owner {
        Some(owner) => {
            let mut decision = decide((owner, target), ProcessPermission::Signal);
            decision.audit = false;
            enforce_decision(
                decision,
                (owner, target),
                ProcessPermission::Signal,
                "file_send_sigiotask",
            )
        }
        None => Err(Refused),
    }
}

/// May the running process look into the task?
pub(crate) fn trace(target: TaskRef<'_>, look: Look, reads_proc: bool) -> Verdict {
    static REPORTED: Told<1024> = Told::new();
    if allows_all(state::generation()) || task::is_init() {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (tasks::current(held), scid(target, held)));
    let mut decision = decide(ends, ProcessPermission::Trace);
    let lacks_rule = matches!(decision.reason, Reason::NoPermission | Reason::NoPolicy);
    // A runtime enters a container's namespaces through /proc, for `exec` sessions and health checks.
    if lacks_rule && matches!(look, Look::Reading) && containers::manages(ends, target) {
        return Ok(());
    }
    if lacks_rule && reads_proc && administers(ends) {
        return Ok(());
    }
    match look {
        Look::Unasked => decision.audit = false,
        // journald, logind and `ps` look at every process, and do without what they are refused.
        Look::Reading if ends.0 == ScId::DEFAULT && lacks_rule => decision.audit = false,
        Look::Reading => {
            let (subject, target) = ends;
            decision = suppress_repeats(decision, &REPORTED, (subject, target.0));
        }
        Look::Attaching => {}
    }
    enforce_decision(
        decision,
        ends,
        ProcessPermission::Trace,
        "ptrace_access_check",
    )
}

/// Whether the running process is the node's root, in the default zone and in no container, and the target is a `<zone>`.
/// Tools such as `ss`, `lsof` and `start-stop-daemon` then work on its processes.
fn administers((subject, target): (ScId, ScId)) -> bool {
    let is_on_node =
        |held: &Held<'_>| files::with_path(root_of_superuser(held)?, held, |path| path == b"/");
    subject == ScId::DEFAULT
        && policy::with(|policy, _| {
            policy.is_some_and(|policy| policy.is_short_form_zone(target, nodes::own()))
        })
        && ptrmap::read(is_on_node) == Some(true)
}

/// The running process asks its parent to trace it. May that one? The kernel holds its lock of all tasks,
/// without which no process group is signalled: who wants a signal for each event must not be told here.
pub(crate) fn traced_by(tracer: TaskRef<'_>) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (scid(tracer, held), tasks::current(held)));
    let permission = ProcessPermission::Trace;
    let context = audit_context(ends, permission, "ptrace_traceme");
    enforce_with(decide(ends, permission), &context, false)
}
