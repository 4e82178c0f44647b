// SPDX-License-Identifier: GPL-2.0

//! May a process use a part of the machine, although it has the capability or the file's mode lets
//! it? Corresponds to `security_capable()`, `security_locked_down()`, `security_file_open()`,
//! `security_bpf()` and `security_perf_event_open()`.
//!
//! Any context, locks may be held: nothing here sleeps. The kernel itself is asked nothing. Without
//! a policy everything goes ahead; on an enrolled node what the default zone and the management
//! do: a node has to be able to start.

use super::cred;
use crate::engine::machine::Capability;
use crate::engine::{decide, Class, Decision, ScId, SystemPermission, Told};
use crate::hooks::{
    allows_all, enforce, record_rule_use, suppress_repeats, AuditContext, Object, Verdict,
};
use crate::state::{self, nodes, policy, tasks};
use crate::sys::params;
use crate::sys::sync::ptrmap;
use crate::sys::task::CredRef;

/// May whoever acts use it?
pub(crate) fn access(permission: SystemPermission, hook: &'static str) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let subject = ptrmap::read(tasks::current);
    enforce_decision(decide(subject, permission), subject, permission, hook)
}

/// May a confined zone change it otherwise than by opening a file? Under `files="audit"`, a denial `is_logged_only`.
pub(in crate::hooks) fn change(
    zone: ScId,
    permission: SystemPermission,
    hook: &'static str,
    is_logged_only: bool,
) -> Verdict {
    let mut decision = decide(zone, permission);
    decision.permit |= is_logged_only;
    enforce_decision(decision, zone, permission, hook)
}

/// May these credentials' capability be used for it? `quiet`: nobody has asked to, the kernel wonders
/// what he may. It asks aloud, too, in the course of calls that go on without, so a refusal is counted
/// each time, but told once in a while.
pub(crate) fn capability(capability: Capability, cred: CredRef<'_>, quiet: bool) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let subject = ptrmap::read(|held| cred::actor(cred, held));
    static REPORTED: Told<256> = Told::new();
    let (permission, mut decision) = match capability {
        Capability::Of(permission) => (permission, decide(subject, permission)),
        Capability::Chroot => (SystemPermission::SysAdmin, decide_chroot(subject)),
    };
    if quiet {
        decision.audit = false;
    }
    let what = u32::from(permission.bit());
    let decision = suppress_repeats(decision, &REPORTED, (subject, what));
    enforce_decision(decision, subject, permission, "capable")
}

fn decide(subject: ScId, permission: SystemPermission) -> Decision {
    if subject.is_exempt() {
        return Decision::PERMIT;
    }
    let own = nodes::own();
    policy::with(|policy, _| match policy {
        Some(policy) => record_rule_use(policy, policy.system(subject, own, permission)),
        None => decide::system_without_policy(params::enrolled(), subject),
    })
}

fn decide_chroot(subject: ScId) -> Decision {
    policy::with(|policy, _| match policy {
        Some(policy) => record_rule_use(policy, policy.chroot(subject, nodes::own())),
        None => decide::system_without_policy(params::enrolled(), subject),
    })
}

fn enforce_decision(
    decision: Decision,
    subject: ScId,
    permission: SystemPermission,
    hook: &'static str,
) -> Verdict {
    if decision.is_by_right() {
        return Ok(());
    }
    enforce(
        decision,
        &AuditContext::local(
            Class::System,
            permission.name(),
            hook,
            [subject, ScId::KERNEL],
            Object::None,
        ),
    )
}
