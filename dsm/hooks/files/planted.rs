// SPDX-License-Identifier: GPL-2.0

//! What a confined zone has planted lends it nothing: its set-id programs do not run, its device nodes do not open, and its
//! [links](super::links) lead only to its own paths. That holds for every process, `default`'s too.
//!
//! A file is planted if it lies where a confined zone can write and has that zone's mark, or lies on a file system that
//! keeps no marks. So a copy that root restores to its own place works. Process context.

use super::check::Check;
use super::object::MAX_DEPTH;
use crate::engine::files::{Area, Creator, FileMode, Writers};
use crate::engine::{machine, ScId};
use crate::hooks::Verdict;
use crate::state::{files, objects, tasks};
use crate::sys::files::{Dentry, Pinned, Room};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};

/// Who can write the place of a file.
#[derive(Clone, Copy)]
pub(super) struct Exposure {
    /// The zones whose rules cover it; none in a shared place or a volume.
    pub(super) writers: Writers,
    /// The confined zone that has created it in a shared place, or whose volume without marks it is in.
    creator: Option<ScId>,
}

/// The check of the running process, if some zone is confined.
#[inline(always)]
pub(super) fn running<'a>(hook: &'static str, held: &'a Held<'a>) -> Option<Check<'a>> {
    let view = files::view(held).filter(|view| view.rules.tree.confines())?;
    Some(Check::of(tasks::current(held), view, hook, held))
}

/// `None` if no confined zone can have put the file there. Does not sleep.
#[inline(never)] // The position takes room on the stack.
pub(super) fn exposure(check: &Check<'_>, file: Dentry<'_>) -> Option<Exposure> {
    // A zone can nest its directories so deeply that a file has no position. Then its mark decides.
    let Some((writers, place)) = check
        .locate(file, &mut Room::new())
        .map(|at| check.tree().exposure(&at))
    else {
        return Some(Exposure {
            writers: Writers::default(),
            creator: None,
        });
    };
    let creator = match place {
        _ if !writers.is_empty() => None,
        // A container's root is not the node's in any case.
        Some(Area::Engine) if file.magic() == machine::OVERLAY => return None,
        Some(Area::Engine) if file.has_marks() => None,
        // No zone can make a set-id program or a device node in a volume.
        Some(Area::Engine) if file.is_link() => Some(volume_owner(check, file, 0)?),
        Some(Area::Shared) => match objects::creator(file.inode(check.held)?.id, check.held) {
            Creator::Zone(zone) if check.tree().mode(zone) != FileMode::Open => Some(zone),
            _ => return None,
        },
        _ => return None,
    };
    Some(Exposure { writers, creator })
}

/// The confined zone that was given the file's directory, or one above it. The first `skipped` of them do not count.
pub(super) fn volume_owner(check: &Check<'_>, file: Dentry<'_>, skipped: usize) -> Option<ScId> {
    let above =
        core::iter::successors(file.parent(check.held), |it| it.parent(check.held)).take(MAX_DEPTH);
    let mut zones = above
        .skip(skipped)
        .filter_map(|it| it.inode(check.held))
        .flat_map(|inode| objects::given(&inode, check.held));
    zones.find(|zone| check.tree().mode(*zone) != FileMode::Open)
}

impl Exposure {
    /// The zone that has planted the file, or the kernel if it may be any; `None` if none has. Sleeps.
    pub(super) fn planter(self, file: Pinned<'_>, inside: &Sleeper) -> Option<ScId> {
        match self.creator.or_else(|| objects::maker(file, inside)) {
            None => Some(self.writers.only().unwrap_or(ScId::KERNEL)),
            Some(ScId::KERNEL) => None,
            zone => zone,
        }
    }

    /// Refuses to use what a zone has planted, as the mode of the place's zones says.
    pub(super) fn refuse(
        self,
        check: &Check<'_>,
        planter: ScId,
        file: Dentry<'_>,
        permission: &'static str,
    ) -> Verdict {
        let tree = check.tree();
        let mode = if self.writers.is_empty() && planter.is_zone() {
            tree.mode(planter)
        } else {
            tree.mode_of(self.writers)
        };
        let mut result = tree.refuse(mode);
        result.owner = planter;
        check.enforce_decision(result, file, permission)
    }
}

fn refuse_if_planted(
    file: Pinned<'_>,
    [hook, permission]: [&'static str; 2],
    inside: &Sleeper,
) -> Verdict {
    let exposure = ptrmap::read(|held| exposure(&running(hook, held)?, file.dentry()));
    let Some((exposure, planter)) = exposure.and_then(|it| Some((it, it.planter(file, inside)?)))
    else {
        return Ok(());
    };
    ptrmap::read(|held| {
        running(hook, held).map_or(Ok(()), |check| {
            exposure.refuse(&check, planter, file.dentry(), permission)
        })
    })
}

/// May a program give the running process its owner's rights, or its capabilities? Sleeps.
#[cold]
pub(crate) fn execute(program: Pinned<'_>, inside: &Sleeper) -> Verdict {
    refuse_if_planted(program, ["bprm_creds_from_file", "set_id"], inside)
}

/// May the running process open a device node? Zones make none on a file system without marks. Sleeps.
pub(crate) fn open_device(node: Pinned<'_>) -> Verdict {
    match node.dentry().has_marks() {
        true => refuse_if_planted(
            node,
            ["file_open", "device"],
            &ptrmap::read(|_| Sleeper::enter()),
        ),
        false => Ok(()),
    }
}
