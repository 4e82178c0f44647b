// SPDX-License-Identifier: GPL-2.0

//! Whether the running process is in a container, and the question to the manager about it.

use super::bindings;
use super::net::Sleeper;
use crate::engine::ScId;

/// Where the running process is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Containment {
    /// Its mount namespace has PID 1's root, even if it has called `chroot`.
    Host,
    /// It is in a container.
    Inside,
    /// It is in a container that root has made, and still runs a program from outside: the runtime.
    Runtime,
}

/// Where the running process is. Sleeps.
pub(crate) fn containment(_inside: &Sleeper) -> Containment {
    // SAFETY: called by a process that executes a program, and so has a root directory.
    match unsafe { bindings::dsm_containment() } {
        bindings::DSM_CONTAINED => Containment::Inside,
        bindings::DSM_CONTAINED_RUNTIME => Containment::Runtime,
        _ => Containment::Host,
    }
}

/// Whether the running process has another PID namespace than the machine's.
pub(crate) fn has_own_pids() -> bool {
    // SAFETY: it only compares a pointer of the running task.
    unsafe { bindings::dsm_has_own_pids() }
}

/// The zone that the manager has for the running process; `None` if it refuses or does not answer. Sleeps, for up to a
/// minute.
pub(crate) fn ask_manager(cgroup: &[u8], _inside: &Sleeper) -> Option<ScId> {
    // SAFETY: called in process context; the path is as long as it says. The module stays loaded meanwhile, since the
    // caller is counted among those that sleep.
    let zone = ScId(unsafe { bindings::dsm_container_ask(cgroup.as_ptr(), cgroup.len()) });
    (zone != ScId::KERNEL).then_some(zone)
}

/// Wakes the process that waits for the answer to a question. False if none does.
pub(crate) fn answer(id: u64, zone: ScId) -> bool {
    // SAFETY: called in process context.
    unsafe { bindings::dsm_question_answer(id, zone.0) }
}
