// SPDX-License-Identifier: GPL-2.0

//! Containers: the exec that leaves a runtime waits until the manager has named the container's zone.
//!
//! Only the runtimes know a container's name and image, so the manager matches the selectors. No answer is kept:
//! each first program, `exec` session and health check is asked about, and its children inherit the zone.

use crate::engine::instance::MAX_PATH;
use crate::engine::ScId;
use crate::refusal::Refusal;
use crate::state::{policy, tasks};
use crate::sys::container::{self, Containment};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap;
use crate::sys::task::{self, TaskRef};

/// Where the running process is. Under a policy without container selectors, all count as on the host. Sleeps.
#[inline]
pub(super) fn containment(inside: &Sleeper) -> Containment {
    match policy::with(|policy, _| policy.is_some_and(|policy| policy.meta().has_containers())) {
        true => container::containment(inside),
        false => Containment::Host,
    }
}

/// The zone of the running task's container: `default` if no selector matches, `None` if that is unknown. Sleeps.
#[inline(never)] // The path takes room on the stack.
pub(super) fn classify(task: TaskRef<'_>, inside: &Sleeper) -> Option<ScId> {
    container::ask_manager(task.cgroup(&mut [0; MAX_PATH]), inside)
}

/// Whether the policy selects containers for a zone. Any context.
fn are_in(zone: ScId) -> bool {
    policy::with(|policy, _| policy.is_some_and(|policy| policy.is_container_zone(zone)))
}

/// A task has entered a zone. Any context.
pub(crate) fn entered(task: TaskRef<'_>, zone: ScId) {
    tasks::set_container(task, are_in(zone));
}

/// Whether the running process may be a runtime that manages this task. It must be able to enter the container, and to stop
/// it even after a new policy has removed its zone. Any context.
pub(super) fn manages((subject, zone): (ScId, ScId), target: TaskRef<'_>) -> bool {
    subject == ScId::DEFAULT
        && task::is_root()
        && (are_in(zone) || ptrmap::read(|held| tasks::is_container(target, held)))
}

/// Checks the manager's answer against the active policy. The kernel's ScID refuses the container.
pub(crate) fn check_answer(version: u64, zone: ScId) -> Result<(), Refusal> {
    let active = policy::version();
    if version != active {
        return Err(Refusal::OtherPolicy {
            found: version,
            active,
        });
    }
    match zone == ScId::KERNEL || zone == ScId::DEFAULT || are_in(zone) {
        true => Ok(()),
        false => Err(Refusal::NoContainerZone { found: zone.0 }),
    }
}
