// SPDX-License-Identifier: GPL-2.0

//! The checks that only zones with `files="strict"` or `"strict-audit"` get: which files they may
//! execute or map as code, and what they may read in `/proc`. Corresponds to
//! `security_bprm_creds_from_file()`, `security_mmap_file()`, `security_file_mprotect()` and
//! `security_file_open()`. What they may read elsewhere is decided like any other `open`.

use core::ffi::CStr;

use super::check::Check;
use super::object::Use;
use crate::engine::files::{Access, FileMode};
use crate::engine::{ProcessPermission, ScId, SystemPermission, Told};
use crate::hooks::processes::{machine, process};
use crate::hooks::{suppress_repeats, Refused, Verdict};
use crate::state::{files, tasks};
use crate::sys::files::{acting, Acting, Dentry, Pinned, Room};
use crate::sys::mounts::{self, Found};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::{self, Program, TaskRef};

/// Returns a [`Check`] for a zone's file accesses, or `None` if the zone is not strict.
#[inline(always)]
fn if_strict<'a>(zone: ScId, hook: &'static str, held: &'a Held<'a>) -> Option<Check<'a>> {
    let view = files::view(held).filter(|view| view.rules.tree.is_strict(zone))?;
    Some(Check::of(zone, view, hook, held))
}

/// Decides whether a strict zone may run a file's contents. A memfd never passes, because the zone
/// can have written it.
fn check_code(check: &Check<'_>, file: Pinned<'_>) -> Verdict {
    let (dentry, access) = (file.dentry(), Access::Execute);
    if dentry.is_internal() {
        let result = check.tree().refuse_strictly(check.zone);
        return check.report(result.decision, result.owner, access.name(), b"?memfd");
    }
    let is_read_only = file.is_read_only();
    let mut result = check.decide(dentry, access, Use::Code { is_read_only });
    // A zone that is only confined gets no such check, so `strict-audit` enforces none of its results.
    result.decision.permit |= check.mode() == FileMode::StrictAudit;
    check.enforce_decision(result, dentry, access.name())
}

/// Decides whether the running process may make a mapping of a file executable. Does not sleep,
/// because the caller may hold the process's memory map locked. It therefore uses the latest
/// snapshot of PID 1's mounts, which was renewed when the zone opened the file.
pub(crate) fn map_as_code(file: Pinned<'_>, hook: &'static str) -> Verdict {
    ptrmap::read(|held| {
        if_strict(tasks::current(held), hook, held).map_or(Ok(()), |it| check_code(&it, file))
    })
}

/// Decides whether a program may run in `zone`, which is the zone of the process after the exec. A
/// script and its interpreter must both pass.
///
/// Returns whether the zone's `<program path>` elements approve the program. If they do not, it is
/// denied, unless `has_pins` says that the caller will check its digest instead. Sleeps.
pub(crate) fn execute(
    (zone, hook): (ScId, &'static str),
    program: &Program<'_>,
    has_pins: impl FnOnce() -> bool,
    inside: &Sleeper,
) -> Result<bool, Refused> {
    if ptrmap::read(|held| if_strict(zone, hook, held).is_none()) {
        return Ok(false);
    }
    // The zone could swap the script between this look-up and the interpreter's. That gains it
    // nothing, because it can pass any script to an interpreter that it may run.
    let image = program.image();
    let script = program.interpreter().map(|_| Found::script_of(&image));
    let mut parts = script
        .iter()
        .flatten()
        .map(Found::pinned)
        .chain([image.file()]);
    let is_stale = |held: &Held<'_>| {
        files::view(held).is_some_and(|view| {
            !parts
                .clone()
                .all(|it| view.is_current_for(it.dentry(), held))
        })
    };
    if ptrmap::read(is_stale) {
        files::renew(inside).map_err(|_| Refused)?;
    }
    let has_pins = has_pins();
    ptrmap::read(|held| {
        let Some(check) = if_strict(zone, hook, held) else {
            return Ok(false);
        };
        if matches!(script, Some(Err(_))) {
            let result = check.tree().refuse_strictly(zone);
            check.report(result.decision, result.owner, "execute", b"?script")?;
        }
        let is_limited = check.tree().limits_programs(zone);
        parts.try_fold(is_limited, |is_approved, file| {
            check_code(&check, file)?;
            let is_listed = is_limited && is_listed_program(&check, file.dentry());
            if is_limited && !is_listed && !has_pins {
                let result = check.tree().refuse_strictly(zone);
                check.enforce_decision(result, file.dentry(), "program")?;
            }
            Ok(is_approved && is_listed)
        })
    })
}

/// Whether a `<program path>` of the zone covers a file.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
fn is_listed_program(check: &Check<'_>, file: Dentry<'_>) -> bool {
    check
        .view
        .locate(file, &mut Room::new(), check.held)
        .and_then(|at| check.tree().program(check.zone, &at))
        .is_some()
}

/// Decides whether the running process may open a file in `/proc` for reading. `process` finds the
/// process that the file describes, if there is one.
///
/// A strict zone reads the files of its own processes, and those of a zone that it may trace. Of
/// the other files it reads those that every user may read. If it `writes` one too, the system
/// permission for writing has already decided.
pub(crate) fn read_proc<'a>(
    file: Dentry<'_>,
    writes: bool,
    process: impl FnOnce() -> Option<TaskRef<'a>>,
    held: &Held<'_>,
) -> Verdict {
    static REPORTED: Told<256> = Told::new();
    // The module reads PID 1's mounts from `/proc` with the kernel's credentials.
    let Some(check) = if_strict(tasks::current(held), "file_open", held)
        .filter(|_| !matches!(acting(held), Acting::Kernel))
    else {
        return Ok(());
    };
    let (zone, refusal) = (check.zone, check.tree().refuse_strictly(check.zone));
    let may_trace = |owner| process::decide((zone, owner), ProcessPermission::Trace).is_by_right();
    let task = process();
    match task.map(|task| process::scid(task, held)) {
        Some(_) if task.is_some_and(TaskRef::is_init) && is_public_of_init(file, held) => Ok(()),
        // `ps` tries every process, so log this once for each other zone, and without the PID.
        Some(owner) if owner != zone && !may_trace(owner) => {
            let decision = suppress_repeats(refusal.decision, &REPORTED, (zone, owner.0));
            check.report(decision, owner, "process", b"/proc")
        }
        // `/proc/PID/net` describes the traffic of all zones, and not only that of the process.
        Some(_) if !file.is_process_entry(c"net", held) => Ok(()),
        _ if writes || file.closed_levels(held) == 0 => Ok(()),
        // iptables lists its tables there. Netlink shows such a zone the firewall and the flows too.
        Some(_) if machine::decide(zone, SystemPermission::NetAdmin).is_by_right() => Ok(()),
        _ => check.enforce_decision(refusal, file, Access::Read.name()),
    }
}

/// Whether every strict zone may read this file of PID 1. Services check its name and cgroup to
/// detect systemd or a container. Metrics exporters read its mounts, which are open only to a
/// process that has the same ones.
fn is_public_of_init(file: Dentry<'_>, held: &Held<'_>) -> bool {
    let is_any = |entries: &[&CStr]| entries.iter().any(|it| file.is_process_entry(it, held));
    is_any(&[c"cgroup", c"comm", c"stat"])
        || is_any(&[c"mountinfo", c"mounts"])
            && task::current().is_some_and(|own| !mounts::has_other_mounts(own))
}
