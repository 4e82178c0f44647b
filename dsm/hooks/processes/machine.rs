// SPDX-License-Identifier: GPL-2.0

//! Checks the policy's system permissions, such as `sys_admin`. A zone needs them for privileged
//! operations, in addition to the usual capability or file mode bits. Corresponds to
//! `security_capable()`, `security_locked_down()`, `security_file_open()`, `security_bpf()` and
//! `security_perf_event_open()`.
//!
//! Any context; locks may be held, so nothing here sleeps. The kernel itself is not checked.
//! Without a policy everything is allowed, except that an enrolled node allows only `default` and
//! DSI's own programs, which the node needs to boot.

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

/// Decides whether the running zone may use a system permission.
pub(crate) fn access(permission: SystemPermission, hook: &'static str) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let subject = ptrmap::read(tasks::current);
    enforce_decision(decide(subject, permission), subject, permission, hook)
}

/// Decides whether a confined zone has the system permission to change a file in a kernel file
/// system such as sysfs without opening it, as with `chmod`. With `is_logged_only`, as under
/// `files="audit"`, a denial is logged but not enforced.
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

/// Decides whether the policy lets the acting zone use a capability that `cred` holds. With
/// `quiet`, the kernel is only probing, so nothing is logged. Repeated denials are counted but
/// rarely logged, because the kernel also tests capabilities in calls that succeed without them.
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

pub(crate) fn decide(subject: ScId, permission: SystemPermission) -> Decision {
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
