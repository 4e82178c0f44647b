// SPDX-License-Identifier: GPL-2.0

//! Assigns containers to zones. The exec with which a runtime starts a container's program waits
//! until the manager has named the zone.
//!
//! Only the runtimes know a container's name and image, so the manager matches the selectors.
//! Answers are not cached: the manager is asked for each first program, `exec` session and health
//! check. Their children inherit the zone.

use crate::engine::instance::MAX_PATH;
use crate::engine::ScId;
use crate::refusal::Refusal;
use crate::state::{policy, tasks};
use crate::sys::container::{self, Containment};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap;
use crate::sys::task::{self, TaskRef};

/// Returns whether the running process is on the host, in a runtime or in a container. If the
/// policy has no container selectors, every process counts as on the host. Sleeps.
#[inline]
pub(super) fn containment(inside: &Sleeper) -> Containment {
    match policy::with(|policy, _| policy.is_some_and(|policy| policy.meta().has_containers())) {
        true => container::containment(inside),
        false => Containment::Host,
    }
}

/// Asks the manager for the zone of the running task's container. Returns `default` if no selector
/// matches, and `None` if the zone cannot be determined. Sleeps.
#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
pub(super) fn classify(task: TaskRef<'_>, inside: &Sleeper) -> Option<ScId> {
    container::ask_manager(task.cgroup(&mut [0; MAX_PATH]), inside)
}

/// Whether the policy has a container selector for this zone. Any context.
fn are_in(zone: ScId) -> bool {
    policy::with(|policy, _| policy.is_some_and(|policy| policy.is_container_zone(zone)))
}

/// Records whether the zone that a task has just entered is a container zone. Any context.
pub(crate) fn entered(task: TaskRef<'_>, zone: ScId) {
    tasks::set_container(task, are_in(zone));
}

/// Whether the running process counts as the container runtime of this task: it is root in
/// `default`, and the task is in a container zone. A runtime must be able to enter the container,
/// and to stop it even after a new policy has removed its zone. Any context.
pub(super) fn manages((subject, zone): (ScId, ScId), target: TaskRef<'_>) -> bool {
    subject == ScId::DEFAULT
        && task::is_root()
        && (are_in(zone) || ptrmap::read(|held| tasks::is_container(target, held)))
}

/// Validates the zone that the manager chose for a container against the active policy.
/// `ScId::KERNEL` is the answer that denies the container.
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
