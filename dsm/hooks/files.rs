// SPDX-License-Identifier: GPL-2.0

//! Decides whether a zone's process may read or change a file. Corresponds to
//! `security_file_open()`, and to the `security_inode_*()` hooks of all operations that change a
//! file or a directory.
//!
//! Process context. The caller may hold file locks, and a check sleeps only if PID 1's mounts have
//! changed. Everything is allowed without a policy, and for `default` and DSI's own programs.

mod check;
pub(crate) mod deputies;
pub(crate) mod links;
pub(crate) mod mounting;
mod object;
pub(crate) mod planted;
pub(crate) mod shared;
pub(crate) mod strict;

use super::{activity, Refused, Verdict};
use crate::engine::files::{Access, Area, Change, Closure, FileMode, Request};
use crate::engine::ScId;
use crate::state::{files, followed, policy, quarantine, tasks};
use crate::sys::files::{self as sys, Dentry, Room};
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::Program;
use check::{check_in_zone, is_checked, record, Check};
use object::{Ordinary, Unchecked, Use};

/// The reason why a hard link or a rename fails.
pub(crate) enum Obstacle {
    /// The policy denies the link or rename.
    Denied,
    /// The policy does not let the file be linked or renamed from its old place to the new one. The
    /// system call fails with `EXDEV`, as it would across file systems.
    Crossing,
}

impl From<Refused> for Obstacle {
    fn from(_: Refused) -> Self {
        Self::Denied
    }
}

/// The kind of file that is about to be created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Creation {
    /// A file, directory, pipe or socket.
    Ordinary,
    /// A symbolic link.
    Link,
    /// A set-id program.
    SetId,
    /// A device node.
    Device,
}

/// The fast path of `open`: whether a regular file's device, its path within its file system and its
/// permission bits are enough to show that the zone may open it. `false` means that the full check
/// is needed. Does not sleep.
#[inline(always)]
pub(crate) fn is_known_open(
    zone: ScId,
    file: Dentry<'_>,
    (device, words): (u32, &[u64]),
    access: Access,
    held: &Held<'_>,
) -> bool {
    let Some(view) = files::view(held) else {
        return true;
    };
    if !view.is_current_at(device, words) || followed::planter().is_some() {
        return false;
    }
    if access == Access::Write && activity::is_recorded(zone, held) {
        return false;
    }
    let at = view.places.at(&view.rules.tree, device, words);
    if !quarantine::get(held).is_empty()
        && check::quarantine_of(view, zone, &at, &Ordinary(file, held), held).is_some()
    {
        return false;
    }
    let request = Request::new(zone, access, policy::moment());
    at.allows(request, &Ordinary(file, held))
        .map(|rule| record(view, rule))
        .is_some()
}

/// Decides whether the process may open a file for reading or writing.
pub(crate) fn open(file: Dentry<'_>, reads: bool, writes: bool) -> Verdict {
    check_in_zone([file], "file_open", |check| {
        if sys::opens_by_handle() {
            check.deny_if_confined(file, "handle")?;
        }
        // Treat every open that is not write-only as able to control a device. Even a descriptor
        // that is open for neither reading nor writing allows ioctls.
        let usage = if writes && !reads {
            Use::Content
        } else {
            Use::Control
        };
        check.access(
            file,
            if writes { Access::Write } else { Access::Read },
            usage,
        )?;
        // Treat opening a set-id file for writing as creating a set-id program, because the kernel
        // keeps the set-id bits when root writes.
        match writes && file.inode(check.held).is_some_and(|it| it.is_set_id()) {
            true => check.allow_only_as_copy(file, "set_id"),
            false => Ok(()),
        }
    })
}

/// Records an exec for the audit level `activity`. A script is named as the process has named it,
/// and any other program by its real path.
#[cold]
pub(super) fn record_exec(
    ends: [ScId; 2],
    program: &Program<'_>,
    hook: &'static str,
    held: &Held<'_>,
) {
    let record = |path: &[u8]| activity::record_exec(ends, path, hook);
    match files::view(held).filter(|_| program.interpreter().is_none()) {
        Some(view) => {
            Check::of(ends[1], view, hook, held).with_path(program.image().file().dentry(), record)
        }
        None => record(program.path()),
    }
}

/// Decides whether the process may read or clear the kernel log. The rule for `/dev/kmsg` applies,
/// because that device gives the same access.
#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
pub(crate) fn use_log(access: Access) -> Verdict {
    const LOG: &[u8] = b"/dev/kmsg";
    ptrmap::read(|held| {
        let zone = tasks::current(held);
        let Some(check) = files::view(held)
            .filter(|_| is_checked(zone))
            .map(|view| Check::of(zone, view, "syslog", held))
        else {
            return Ok(());
        };
        let result = check.tree().decide(
            &check.request(access),
            &check.tree().locate(LOG),
            &Unchecked(Closure::Mount),
        );
        record(check.view, result.decision.rule);
        check.report(result.decision, result.owner, access.name(), LOG)
    })
}

/// Decides whether the process may change or remove an existing file.
pub(crate) fn change(file: Dentry<'_>, change: Change, hook: &'static str) -> Verdict {
    check_in_zone([file], hook, |check| match change {
        Change::Content => check.change(file, Use::Content),
        Change::Attributes => check.change(file, Use::Attributes),
        Change::Owner => check
            .change(file, Use::Attributes)
            .and_then(|()| refuse_giving_away(check, file)),
        Change::SetId => check
            .change(file, Use::Attributes)
            .and_then(|()| check.allow_only_as_copy(file, "set_id")),
        Change::Snapshot => check.deny_if_confined(file, "snapshot"),
        Change::Command => check.access(file, Access::Write, Use::Control),
        Change::Removal => check
            .change(file, Use::Attributes)
            .and_then(|()| refuse_removing_link(check, file)),
    })
}

/// Prevents root in an account from making a file another user's, as which cron, for example, would run it.
fn refuse_giving_away(check: &Check<'_>, file: Dentry<'_>) -> Verdict {
    match check.tree().accounts().user_of(check.zone) {
        Some(_) => {
            let refusal = check.tree().refuse(check.mode_or(FileMode::Confined));
            check.enforce_decision(refusal, file, "give")
        }
        None => Ok(()),
    }
}

/// Decides whether the process may create a file with this name.
pub(crate) fn create(name: Dentry<'_>, creation: Creation, hook: &'static str) -> Verdict {
    check_in_zone([name], hook, |check| {
        match creation {
            Creation::Ordinary => {}
            Creation::Link => refuse_link_on_a_path(check, name)?,
            Creation::SetId => check.allow_only_as_copy(name, "set_id")?,
            Creation::Device if name.has_marks() => check.allow_only_as_copy(name, "device")?,
            Creation::Device => check.deny_if_confined(name, "device")?,
        }
        check.change(name, Use::Attributes)
    })
}

/// Prevents a confined zone from creating a symbolic link along a path that the policy lists, or
/// along the path to a user's `.ssh` directory. Such a link could redirect a rule to other files,
/// or replace the user's SSH keys.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
fn refuse_link_on_a_path(check: &Check<'_>, name: Dentry<'_>) -> Verdict {
    match check
        .locate(name, &mut Room::new())
        .is_some_and(|at| at.is_on_a_path() || at.is_watched() || at.leads_to_keys())
    {
        true => check.deny_if_confined(name, "redirect"),
        false => Ok(()),
    }
}

/// Prevents a confined zone from removing a symbolic link that a path in the policy resolves
/// through, if the link's target could thereby lose its protection.
#[inline(always)]
fn refuse_removing_link(check: &Check<'_>, file: Dentry<'_>) -> Verdict {
    match file.is_link() && is_protecting_link(check, file) {
        true => check.deny_if_confined(file, "redirect"),
        false => Ok(()),
    }
}

/// Whether a path in the policy resolves through this symbolic link, so that removing the link
/// could take a rule's protection away from the link's target.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
fn is_protecting_link(check: &Check<'_>, link: Dentry<'_>) -> bool {
    check
        .locate(link, &mut Room::new())
        .is_some_and(|at| at.is_watched() && (at.is_guarded(check.zone) || !at.is_on_a_path()))
}

/// Prevents a confined zone from renaming or hard-linking a device node on a file system that PID 1
/// has not mounted, such as a sandbox's private `/dev`. Rules identify such a device only by its
/// name.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
fn refuse_renaming_device(check: &Check<'_>, device: Dentry<'_>) -> Verdict {
    match check
        .locate(device, &mut Room::new())
        .is_some_and(|at| at.is_mounted())
    {
        true => Ok(()),
        false => check.deny_if_confined(device, "device"),
    }
}

/// Decides whether the process may create a hard link to a file.
pub(crate) fn link(file: Dentry<'_>, name: Dentry<'_>) -> Result<(), Obstacle> {
    check_in_zone([file, name], "inode_link", |check| {
        check.change(name, Use::Attributes)?;
        if !may_link(check, file, name) {
            let refused = check.enforce_decision(
                check.tree().refuse(check.mode_or(FileMode::Confined)),
                file,
                "link",
            );
            return refused.map_err(|_| Obstacle::Crossing);
        }
        match file.inode(check.held) {
            // Check for set-id bits when a file is linked, because no hook sees the mode with which
            // an unnamed file (`O_TMPFILE`) is created.
            Some(inode) if inode.is_set_id() => check.allow_only_as_copy(name, "set_id")?,
            Some(inode) if inode.is_link() => refuse_link_on_a_path(check, name)?,
            Some(inode) if inode.is_device() => refuse_renaming_device(check, file)?,
            _ => {}
        }
        Ok(check.access(file, Access::Write, Use::Attributes)?)
    })
}

#[inline(never)] // Keeps the position buffers out of the caller's stack frame.
fn may_link(check: &Check<'_>, file: Dentry<'_>, name: Dentry<'_>) -> bool {
    let (mut first, mut second) = (Room::new(), Room::new());
    let ends = check
        .locate(file, &mut first)
        .zip(check.locate(name, &mut second));
    // If the path of the old or the new name is unknown, do not deny the hard link here. The caller
    // also checks write access to both names, and that check handles unknown paths.
    ends.is_none_or(|(from, to)| {
        check.private_only || check.tree().may_link(check.zone, &from, &to)
    })
}

/// Decides whether the process may rename a file, which may replace another. An exchange is checked
/// in both directions.
pub(crate) fn rename(file: Dentry<'_>, name: Dentry<'_>) -> Result<(), Obstacle> {
    check_in_zone([file, name], "inode_rename", |check| {
        check.change(file, Use::Attributes)?;
        check.access(name, Access::Write, Use::Attributes)?;
        refuse_removing_link(check, name)?;
        let inode = file.inode(check.held).unwrap_or_default();
        if inode.is_link() {
            refuse_removing_link(check, file).and_then(|()| refuse_link_on_a_path(check, name))?;
        } else if inode.is_device() {
            refuse_renaming_device(check, file)?;
        }
        let is_directory = inode.is_directory();
        let (from_shared, to_shared) = (
            inspect_end(check, file, is_directory, false)?,
            inspect_end(check, name, is_directory, true)?,
        );
        // Refuse a confined zone's rename into or out of a shared directory such as `/tmp`, where
        // access depends on a file's recorded creator, which a rename does not update. The error is
        // `EXDEV`, so `mv` copies the file instead.
        if from_shared != to_shared && !check.tree().refuse(check.mode()).decision.permit {
            return Err(Obstacle::Crossing);
        }
        if inode.is_link() {
            check.mark(file);
        }
        Ok(())
    })
}

/// Checks the old or the new name of a rename, and returns whether that name is in a shared
/// directory such as `/tmp`. A directory may not be moved from or to a name that has a protected
/// path below it. A confined zone also may not move a directory to a name that has a user's `.ssh`
/// below it.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
fn inspect_end(
    check: &Check<'_>,
    name: Dentry<'_>,
    is_directory: bool,
    is_target: bool,
) -> Result<bool, Refused> {
    let (mode, is_shared) =
        check
            .locate(name, &mut Room::new())
            .map_or((FileMode::Open, false), |at| {
                let mode = match is_directory {
                    true if at.is_guarded(check.zone) => FileMode::Confined,
                    true if is_target && at.leads_to_keys() && !at.is_in_keys() => check.mode(),
                    _ => FileMode::Open,
                };
                (mode, check.tree().depth_in(&at, Area::Shared).is_some())
            });
    if mode != FileMode::Open {
        check.enforce_decision(check.tree().refuse(mode), name, "move")?;
    }
    Ok(is_shared)
}
