// SPDX-License-Identifier: GPL-2.0

//! May a process of a zone read or change a file? Corresponds to `security_file_open()`, and to the `security_inode_*()`
//! hooks of all operations that change a file or a directory.
//!
//! Process context. The caller may hold locks of files, and a check sleeps only if PID 1's mounts have changed. Without a
//! policy, and for `default` and the management, everything goes ahead.

mod check;
pub(crate) mod links;
mod object;
pub(crate) mod shared;

use super::{Refused, Verdict};
use crate::engine::files::{Access, Area, FileMode, Request};
use crate::engine::ScId;
use crate::state::{files, policy};
use crate::sys::files::{self as sys, Dentry, Room};
use crate::sys::sync::ptrmap::Held;
use check::{in_zone, record, Check};
use object::{Unchecked, Use};

/// Why a link or a rename does not go ahead.
pub(crate) enum Obstacle {
    /// The policy denies it.
    Denied,
    /// The two names are in places that a file cannot pass between, as if they were on two file systems.
    Crossing,
}

impl From<Refused> for Obstacle {
    fn from(_: Refused) -> Self {
        Self::Denied
    }
}

/// What an operation does to an existing file.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    /// It changes its data, size or times.
    Content,
    /// It changes its owner, mode or other attributes, or removes it.
    Attributes,
    /// It makes it a set-id program, or gives it capabilities.
    SetId,
    /// It creates or deletes a btrfs snapshot in this directory, which is a copy of files from elsewhere.
    Snapshot,
}

/// What is about to be created.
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

/// Whether the position alone shows that a zone may open an ordinary file. Does not sleep.
#[inline(always)]
pub(crate) fn is_known_open(zone: ScId, (device, words): (u32, &[u64]), access: Access, held: &Held<'_>) -> bool {
    let Some(view) = files::view(held) else {
        return true;
    };
    let at = view.places.at(&view.rules.tree, device, words);
    match at.allows(Request::new(zone, access, policy::moment()), &Unchecked) {
        Some(rule) if view.is_current() => record(view, rule),
        _ => return false,
    }
    true
}

/// May the process open a file?
pub(crate) fn open(file: Dentry<'_>, access: Access) -> Verdict {
    in_zone(file, "file_open", |check| {
        if sys::opens_by_handle() {
            check.never(file, "handle")?;
        }
        // Root's writes leave the set-id bits in place.
        if access == Access::Write && file.inode(check.held).is_some_and(|it| it.is_set_id()) {
            check.never(file, "set_id")?;
        }
        check.access(file, access, Use::Content)
    })
}

/// May the process change a file?
pub(crate) fn change(file: Dentry<'_>, change: Change, hook: &'static str) -> Verdict {
    in_zone(file, hook, |check| match change {
        Change::Content => check.access(file, Access::Write, Use::Content),
        Change::Attributes => check.access(file, Access::Write, Use::Attributes),
        Change::SetId => check.never(file, "set_id").and_then(|()| check.access(file, Access::Write, Use::Attributes)),
        Change::Snapshot => check.never(file, "snapshot"),
    })
}

/// May the process create a file of this name?
pub(crate) fn create(name: Dentry<'_>, creation: Creation, hook: &'static str) -> Verdict {
    in_zone(name, hook, |check| {
        match creation {
            Creation::Ordinary => {}
            Creation::Link => refuse_link_on_a_path(check, name)?,
            Creation::SetId => check.never(name, "set_id")?,
            Creation::Device => check.never(name, "device")?,
        }
        check.access(name, Access::Write, Use::Attributes)
    })
}

/// A link of root's in a listed path is followed, so a zone that made one would choose its own grant.
fn refuse_link_on_a_path(check: &Check<'_>, name: Dentry<'_>) -> Verdict {
    match check.locate(name, &mut Room::new()).is_some_and(|at| at.is_on_a_path()) {
        true => check.never(name, "redirect"),
        false => Ok(()),
    }
}

/// May the process give a file a second name?
pub(crate) fn link(file: Dentry<'_>, name: Dentry<'_>) -> Result<(), Obstacle> {
    in_zone(file, "inode_link", |check| {
        check.access(name, Access::Write, Use::Attributes)?;
        if !may_link(check, file, name) {
            let refused = check.conclude(check.tree().refuse(check.mode_or(FileMode::Confined)), file, "link");
            return refused.map_err(|_| Obstacle::Crossing);
        }
        match file.inode(check.held) {
            // An unnamed file gets its mode without a hook.
            Some(inode) if inode.is_set_id() => check.never(name, "set_id")?,
            Some(inode) if inode.is_link() => refuse_link_on_a_path(check, name)?,
            _ => {}
        }
        Ok(check.access(file, Access::Write, Use::Attributes)?)
    })
}

#[inline(never)] // The positions take room on the stack.
fn may_link(check: &Check<'_>, file: Dentry<'_>, name: Dentry<'_>) -> bool {
    let (mut first, mut second) = (Room::new(), Room::new());
    let ends = check.locate(file, &mut first).zip(check.locate(name, &mut second));
    // The check of a file without a position denies it where that matters.
    ends.is_none_or(|(from, to)| check.private_only || check.tree().may_link(check.zone, &from, &to))
}

/// May the process give a file another name, in place of the file that has it, if any? An exchange is checked both ways.
pub(crate) fn rename(file: Dentry<'_>, name: Dentry<'_>) -> Result<(), Obstacle> {
    in_zone(file, "inode_rename", |check| {
        check.access(file, Access::Write, Use::Attributes)?;
        check.access(name, Access::Write, Use::Attributes)?;
        let inode = file.inode(check.held).unwrap_or_default();
        if inode.is_link() {
            refuse_link_on_a_path(check, name)?;
        }
        let (from_shared, to_shared) = (inspect_end(check, file, inode.is_directory())?, inspect_end(check, name, inode.is_directory())?);
        // A file would arrive in a shared place without a creator, or stay open to it elsewhere. `mv` copies instead.
        match from_shared != to_shared && !check.tree().refuse(check.mode()).decision.permit {
            true => Err(Obstacle::Crossing),
            false => Ok(()),
        }
    })
}

/// Refuses to move a directory from or to a place above a closed path. Returns whether the name is in a shared place.
#[inline(never)] // The position takes room on the stack.
fn inspect_end(check: &Check<'_>, name: Dentry<'_>, is_directory: bool) -> Result<bool, Refused> {
    let (is_guarded, is_shared) = check.locate(name, &mut Room::new()).map_or((false, false), |at| {
        (is_directory && at.is_guarded(check.zone), check.tree().depth_in(&at, Area::Shared).is_some())
    });
    if is_guarded {
        check.conclude(check.tree().refuse(FileMode::Confined), name, "move")?;
    }
    Ok(is_shared)
}
