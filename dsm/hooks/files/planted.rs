// SPDX-License-Identifier: GPL-2.0

//! Keeps the dangerous files that a confined zone creates ("plants") from harming other processes,
//! including those in `default`. Planted set-id programs do not run, planted device nodes do not
//! open, and planted [symbolic links](super::links) lead only to the zone's own paths.
//!
//! A file counts as planted by a confined zone if it lies where such a zone can write, and has the
//! extended attribute `trusted.dsi.zone` (its "mark") or is on a file system that cannot store that
//! attribute. A set-id program in a zone's backup therefore runs again once root restores it to a
//! place where no confined zone can write. Process context.

use super::check::Check;
use super::object::MAX_DEPTH;
use crate::engine::files::{Area, Creator, FileDecision, FileMode, Writers};
use crate::engine::{machine, ScId};
use crate::hooks::Verdict;
use crate::state::{files, objects, tasks};
use crate::sys::files::{Dentry, Pinned, Room};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};

/// The confined zones that could have created a given file, judging by where the file is.
#[derive(Clone, Copy)]
pub(super) struct Exposure {
    /// The confined zones whose rules let them write at the file's path. The set is empty for a
    /// file in a container volume, or in a shared directory such as `/tmp`, because zones write
    /// there without a rule.
    pub(super) writers: Writers,
    /// The confined zone that created the file, if that is known without reading the file's
    /// extended attribute. It is known for a file in a shared directory such as `/tmp`. For a
    /// symbolic link in a container volume that cannot store the attribute, it is taken to be the
    /// container's zone. Below an `own` path, it is the account that owns the file, or
    /// `ScId::KERNEL` if no zone can have created it.
    pub(super) creator: Option<ScId>,
}

/// Returns a [`Check`] for the file accesses of the running process, or `None` if the policy
/// confines no zone's files.
#[inline(always)]
pub(super) fn running<'a>(hook: &'static str, held: &'a Held<'a>) -> Option<Check<'a>> {
    let view = files::view(held).filter(|view| view.rules.tree.confines())?;
    Some(Check::of(tasks::current(held), view, hook, held))
}

/// Finds the confined zones that could have created a file, judging by where the file is; `None` if
/// there are none. Does not sleep.
#[inline(never)] // Keeps the position buffer out of the caller's stack frame.
pub(super) fn exposure(check: &Check<'_>, file: Dentry<'_>) -> Option<Exposure> {
    let accounts = check.tree().accounts();
    // If the file's path cannot be determined, for example because its directories are nested too
    // deeply, assume that any confined zone could have created the file. The caller then reads the
    // creator from the file's `trusted.dsi.zone` attribute.
    let Some(((writers, place), is_owned)) = check.locate(file, &mut Room::new()).map(|at| {
        (
            check.tree().exposure(&at),
            !accounts.is_empty() && check.tree().is_in_own_path(&at),
        )
    }) else {
        return Some(Exposure {
            writers: Writers::default(),
            creator: None,
        });
    };
    let creator = match place {
        _ if is_owned && !writers.is_empty() => {
            match accounts.zone_of(file.inode(check.held)?.user) {
                // Accounts create nothing there under another uid.
                None if writers.only().is_some() => Some(ScId::KERNEL),
                account => account,
            }
        }
        _ if !writers.is_empty() => None,
        // Ignore files in a container's root overlay, which is separate from the node's own files.
        Some(Area::Engine) if file.magic() == machine::OVERLAY => return None,
        Some(Area::Engine) if file.has_marks() => None,
        // This container volume cannot store the attribute that records a file's creator, so assume
        // that the container's zone created every symbolic link in it. Only links matter, because
        // confined zones cannot create set-id programs or device nodes in such a volume.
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
    /// Whether the file is an account's, below an `own` path.
    pub(super) fn is_an_accounts(self) -> bool {
        self.creator.is_some_and(ScId::is_zone) && !self.writers.is_empty()
    }

    /// Returns the confined zone that created the file, `ScId::KERNEL` if it could be any of
    /// several, or `None` if no confined zone created it. Sleeps.
    pub(super) fn planter(self, file: Pinned<'_>, inside: &Sleeper) -> Option<ScId> {
        match self.creator.or_else(|| objects::maker(file, inside)) {
            None => Some(self.writers.only().unwrap_or(ScId::KERNEL)),
            Some(ScId::KERNEL) => None,
            zone => zone,
        }
    }

    /// Returns the confined zone that can write the file, `ScId::DEFAULT` if several can, or `None`
    /// if none is known to.
    pub(super) fn writer(self) -> Option<ScId> {
        if self.writers.is_empty() || self.creator.is_some() {
            self.creator.filter(|zone| zone.is_zone())
        } else {
            Some(self.writers.only().unwrap_or(ScId::DEFAULT))
        }
    }

    /// The decision on the use of a file that a confined zone has created. If the zones that could
    /// have created the file have `files="audit"`, the use is logged but allowed.
    pub(super) fn denial(self, check: &Check<'_>, planter: ScId) -> FileDecision {
        let tree = check.tree();
        let mode = if self.writers.is_empty() && planter.is_zone() {
            tree.mode(planter)
        } else {
            tree.mode_of(self.writers)
        };
        let mut result = tree.refuse(mode);
        result.owner = planter;
        result
    }

    /// Denies the use of a symbolic link, set-id program or device node that a confined zone has
    /// created.
    pub(super) fn refuse(
        self,
        check: &Check<'_>,
        planter: ScId,
        file: Dentry<'_>,
        permission: &'static str,
    ) -> Verdict {
        check.enforce_decision(self.denial(check, planter), file, permission)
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

/// Decides whether a set-id program, or one with file capabilities, may run. A program that a
/// confined zone created, and that lies where such a zone can write, may not. Sleeps.
#[cold]
pub(crate) fn execute(program: Pinned<'_>, inside: &Sleeper) -> Verdict {
    refuse_if_planted(program, ["bprm_creds_from_file", "set_id"], inside)
}

/// Decides whether the process may open a device node. A node that a confined zone created is
/// denied. File systems that cannot record a file's creator are skipped, because confined zones may
/// not create device nodes on them. Sleeps.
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
