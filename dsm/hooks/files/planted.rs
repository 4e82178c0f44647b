// SPDX-License-Identifier: GPL-2.0

//! Makes the files that a confined zone has planted harmless. Its set-id programs do not run, its
//! device nodes do not open, and its [links](super::links) lead only to its own paths. This applies
//! to every process, including those in `default`.
//!
//! A file is planted if it lies where a confined zone can write, and either has that zone's mark or
//! is on a file system without marks. A copy that root restores to its original place therefore
//! works. Process context.

use super::check::Check;
use super::object::MAX_DEPTH;
use crate::engine::files::{Area, Creator, FileMode, Writers};
use crate::engine::{machine, ScId};
use crate::hooks::Verdict;
use crate::state::{files, objects, tasks};
use crate::sys::files::{Dentry, Pinned, Room};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};

/// The confined zones that could have put a file in its place.
#[derive(Clone, Copy)]
pub(super) struct Exposure {
    /// The zones whose rules let them write there. Empty in a shared directory or a container
    /// volume.
    pub(super) writers: Writers,
    /// The confined zone that created the file in a shared directory, or that owns its volume if
    /// the volume has no marks.
    creator: Option<ScId>,
}

/// Returns a check for the running process; `None` if the policy confines no zone.
#[inline(always)]
pub(super) fn running<'a>(hook: &'static str, held: &'a Held<'a>) -> Option<Check<'a>> {
    let view = files::view(held).filter(|view| view.rules.tree.confines())?;
    Some(Check::of(tasks::current(held), view, hook, held))
}

/// Finds the confined zones that could have planted a file; `None` if there are none. Does not
/// sleep.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
pub(super) fn exposure(check: &Check<'_>, file: Dentry<'_>) -> Option<Exposure> {
    // A zone can nest directories so deeply that a file has no position. Only the file's mark
    // decides then.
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
        // Ignore files in a container's root overlay, which is separate from the node's own files.
        Some(Area::Engine) if file.magic() == machine::OVERLAY => return None,
        Some(Area::Engine) if file.has_marks() => None,
        // In a volume without marks only links matter, because no zone can create a set-id program
        // or a device node there.
        Some(Area::Engine) if file.is_link() => Some(volume_owner(check, file, 0)?),
        Some(Area::Shared) => match objects::creator(file.inode(check.held)?.id, check.held) {
            Creator::Zone(zone) if check.tree().mode(zone) != FileMode::Open => Some(zone),
            _ => return None,
        },
        _ => return None,
    };
    Some(Exposure { writers, creator })
}

/// Returns the confined zone whose container volume includes the file. The search goes up from the
/// file's directory, and ignores the first `skipped` levels.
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
    /// Returns the zone that planted the file, `ScId::KERNEL` if it could be any of several, or
    /// `None` if the file is not planted. Sleeps.
    pub(super) fn planter(self, file: Pinned<'_>, inside: &Sleeper) -> Option<ScId> {
        match self.creator.or_else(|| objects::maker(file, inside)) {
            None => Some(self.writers.only().unwrap_or(ScId::KERNEL)),
            Some(ScId::KERNEL) => None,
            zone => zone,
        }
    }

    /// Denies the use of a planted file. The file mode of the zones that can write there decides
    /// whether the denial is enforced or only logged.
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

/// Decides whether a set-id program, or one with capabilities, may run. A planted one may not.
/// Sleeps.
#[cold]
pub(crate) fn execute(program: Pinned<'_>, inside: &Sleeper) -> Verdict {
    refuse_if_planted(program, ["bprm_creds_from_file", "set_id"], inside)
}

/// Decides whether the process may open a device node. A planted one is denied; zones cannot create
/// any on a file system without marks. Sleeps.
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
