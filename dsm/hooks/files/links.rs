// SPDX-License-Identifier: GPL-2.0

//! May a process follow a symbolic link that a confined zone may have planted? Corresponds to
//! `security_inode_follow_link()`.
//!
//! A program such as logrotate works as root in a service's directories. A link from there to any other place would make
//! it read or write that place for the service, so only confined zones, whose own rules apply, may follow one.

use super::check::Check;
use crate::engine::files::{leads_within, Area, Creator, FileMode, Writers};
use crate::engine::ScId;
use crate::hooks::Verdict;
use crate::state::{files, launch, objects, tasks};
use crate::sys::files::{self as sys, Dentry, Link, Room};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task;

/// Whether a link needs the check of [`follow`]. Does not sleep.
#[inline(always)]
pub(crate) fn is_suspect(link: Dentry<'_>) -> bool {
    ptrmap::read(|held| follower(held).is_some_and(|check| !link.is_internal() && planter(&check, link).is_some()))
        // A virtual environment's `python` is such a link, and systemd takes care by itself.
        && !sys::only_looks_or_executes()
        && !launch::is_service_manager()
}

/// The check of the running process, if it is not confined and some zone is.
#[inline(always)]
fn follower<'a>(held: &'a Held<'a>) -> Option<Check<'a>> {
    let view = files::view(held).filter(|view| view.rules.tree.confines())?;
    let zone = tasks::current(held);
    let check = Check { view, held, zone, private_only: false, hook: "inode_follow_link" };
    (!zone.is_exempt() && check.mode() == FileMode::Open).then_some(check)
}

/// Who may have made a link: the zones that may write its place, or else its creator in a shared place; and their mode.
#[inline(never)] // The position takes room on the stack.
fn planter(check: &Check<'_>, link: Dentry<'_>) -> Option<(Writers, Option<ScId>, FileMode)> {
    let (tree, mut room) = (check.tree(), Room::new());
    let at = check.locate(link, &mut room)?;
    let writers = tree.writers(&at);
    if !writers.is_empty() {
        // A zone cannot make a link on a listed path, unless it may move the link's directory there.
        let is_roots = at.is_on_a_path() && {
            let directory = check.locate(link.parent(check.held)?, &mut room)?;
            tree.writers(&directory).is_empty()
        };
        return (!is_roots).then(|| (writers, writers.only(), tree.mode_of(writers)));
    }
    tree.depth_in(&at, Area::Shared)?;
    match objects::creator(link.inode(check.held)?.id, check.held) {
        Creator::Zone(zone) if tree.mode(zone) != FileMode::Open => Some((writers, Some(zone), tree.mode(zone))),
        _ => None,
    }
}

/// May the process follow a suspect link? Sleeps.
#[cold]
pub(crate) fn follow(dentry: Dentry<'_>, link: Link<'_>) -> Verdict {
    let inside = ptrmap::read(|_| Sleeper::enter());
    // In a container, the link leads to the container's own files.
    if task::is_chrooted() {
        return Ok(());
    }
    let mut buffer = [0; 512];
    let target = link.read(&mut buffer, &inside).and_then(|len| buffer.get(..len));
    ptrmap::read(|held| {
        let Some(((writers, zone, mode), check)) = follower(held).and_then(|it| Some((planter(&it, dentry)?, it))) else {
            return Ok(());
        };
        if target.is_some_and(|target| is_harmless(&check, dentry, writers, target)) {
            return Ok(());
        }
        let mut result = check.tree().refuse(mode);
        result.owner = zone.unwrap_or(ScId::KERNEL);
        check.conclude(result, dentry, "follow")
    })
}

#[inline(never)] // The position takes room on the stack.
fn is_harmless(check: &Check<'_>, link: Dentry<'_>, writers: Writers, target: &[u8]) -> bool {
    check.locate(link, &mut Room::new()).is_some_and(|at| leads_within(&at, writers, target))
}

/// The running process is about to make a symbolic link. If it is on a listed path, that path is resolved again.
pub(crate) fn making(name: Dentry<'_>) {
    let is_on_a_path = |held: &Held<'_>| {
        let (view, mut room) = (files::view(held)?, Room::new());
        let (device, words) = name.position(&mut room, held)?;
        Some(view.places.at(&view.rules.tree, device, words).is_on_a_path())
    };
    if ptrmap::read(is_on_a_path) == Some(true) {
        files::links_changed();
    }
}
