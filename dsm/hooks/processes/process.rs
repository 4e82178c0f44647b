// SPDX-License-Identifier: GPL-2.0

//! Checks what a process may do to another one. Corresponds to `security_task_kill()`,
//! `security_task_set*()`, `security_ptrace_access_check()`, `security_ptrace_traceme()`,
//! `security_file_send_sigiotask()`, and `security_file_open()` for writes to a process's files in
//! `/proc`.
//!
//! Process context, or any context for I/O signals. Locks may be held, so nothing here sleeps. The
//! kernel is exempt, and so is PID 1, which must be able to stop every service. Without a policy
//! everything is allowed, except that an enrolled node isolates the zones from each other.

use super::{containers, workload};
use crate::engine::machine::Look;
use crate::engine::{decide, Class, Decision, ProcessPermission, Reason, ScId, Told};
use crate::hooks::{
    allows_all, enforce, enforce_with, record_rule_use, refuse, suppress_repeats, AuditContext,
    Object, Refused, Verdict,
};
use crate::state::{self, files, nodes, owners, policy, tasks};
use crate::sys::files::root_of_superuser;
use crate::sys::params;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::{self, TaskRef};

/// Returns the zone of a task, or `ScId::KERNEL` for a kernel thread.
pub(in crate::hooks) fn scid(task: TaskRef<'_>, held: &Held<'_>) -> ScId {
    if task.is_kernel() {
        ScId::KERNEL
    } else {
        tasks::scid(task, held)
    }
}

/// Evaluates and enforces a permission of one zone on another zone's process.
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

/// Denies an operation on an object whose owning zone could not be recorded for lack of memory.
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

/// Decides whether the running process may send a signal to a task, including the null signal.
pub(crate) fn signal(target: TaskRef<'_>) -> Verdict {
    if allows_all(state::generation()) || task::is_init() {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (tasks::current(held), scid(target, held)));
    let decision = decide(ends, ProcessPermission::Signal);
    // Let a zone signal a process in `default` if the policy assigns that process's unit to the
    // zone. The unit's `ExecStop=` runs in the zone, and must be able to stop a daemon that started
    // before the policy was loaded.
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

/// Decides whether the running process may change a task's scheduling, name or OOM score. This
/// needs the permission `signal`.
pub(crate) fn set_scheduling(target: TaskRef<'_>, hook: &'static str) -> Verdict {
    control(target, ProcessPermission::Signal, hook)
}

/// Decides whether the running process may set a task's resource limits. This needs the permission
/// `trace`, because the core dump limit can expose the task's memory.
pub(crate) fn limit(target: TaskRef<'_>) -> Verdict {
    control(target, ProcessPermission::Trace, "task_setrlimit")
}

fn control(target: TaskRef<'_>, permission: ProcessPermission, hook: &'static str) -> Verdict {
    if allows_all(state::generation()) || task::is_init() {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (tasks::current(held), scid(target, held)));
    // Skip the check if both processes are in the same zone. This is the common case, because a
    // process usually changes its own settings.
    if ends.0 == ends.1 {
        return Ok(());
    }
    access(ends, permission, hook)
}

/// Records the running zone as the one that requested I/O signals for a file (F_SETOWN).
pub(crate) fn set_signal_owner(file: usize) {
    owners::FILES.set(file, ptrmap::read(tasks::current));
}

/// Decides whether a file's I/O signal may be sent to a task, on behalf of the zone that requested
/// it. A denial is not logged, because this may run in an interrupt.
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

/// Decides whether the running process may trace a task, or read its state through `/proc`.
pub(crate) fn trace(target: TaskRef<'_>, look: Look, reads_proc: bool) -> Verdict {
    static REPORTED: Told<1024> = Told::new();
    if allows_all(state::generation()) || task::is_init() {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (tasks::current(held), scid(target, held)));
    let mut decision = decide(ends, ProcessPermission::Trace);
    let lacks_rule = matches!(decision.reason, Reason::NoPermission | Reason::NoPolicy);
    // Let a container runtime read a container's process in `/proc` without a rule. The runtime
    // opens the namespaces there for `exec` sessions and health checks.
    if lacks_rule && matches!(look, Look::Reading) && containers::manages(ends, target) {
        return Ok(());
    }
    if lacks_rule && reads_proc && administers(ends) {
        return Ok(());
    }
    match look {
        Look::Unasked => decision.audit = false,
        // Do not log it when `default` is denied reading another zone's process for lack of a rule.
        // journald, logind and `ps` read every process, and cope with being denied.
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

/// Whether the running process may inspect the zone `target` in `/proc` without a rule, as `ss`,
/// `lsof` and `start-stop-daemon` need to. The process must be root in `default`, outside any
/// container, and the policy must declare `target` with a `<zone>` element.
fn administers((subject, target): (ScId, ScId)) -> bool {
    let is_on_node =
        |held: &Held<'_>| files::with_path(root_of_superuser(held)?, held, |path| path == b"/");
    subject == ScId::DEFAULT
        && policy::with(|policy, _| {
            policy.is_some_and(|policy| policy.is_short_form_zone(target, nodes::own()))
        })
        && ptrmap::read(is_on_node) == Some(true)
}

/// Decides whether the parent may trace the running process (PTRACE_TRACEME). A denial goes only to
/// the kernel log: the kernel holds the task list lock, which signalling a netlink listener could
/// need.
pub(crate) fn traced_by(tracer: TaskRef<'_>) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let ends = ptrmap::read(|held| (scid(tracer, held), tasks::current(held)));
    let permission = ProcessPermission::Trace;
    let context = audit_context(ends, permission, "ptrace_traceme");
    enforce_with(decide(ends, permission), &context, false)
}
