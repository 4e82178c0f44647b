// SPDX-License-Identifier: GPL-2.0

//! May a process follow a symbolic link that a confined zone has planted? Corresponds to `security_inode_follow_link()`.
//! This also notices when a listed path comes to lead elsewhere.
//!
//! A program such as logrotate works as root in a service's directories. A link from there to any other place would make
//! it read or write that place for the service, so only confined zones, whose own rules apply, may follow one.

use super::check::Check;
use super::planted::{self, Exposure};
use crate::engine::files::{leads_within, levels_up, with_move, FileMode, PathBuf, Position};
use crate::engine::ScId;
use crate::hooks::{Refused, Verdict};
use crate::state::files::{self, lookup};
use crate::state::{followed, launch};
use crate::sys::files::{self as sys, acting, Acting, Dentry, Heap, Pinned, Room};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task;
use kernel::prelude::*;

/// Whether a link needs the check of [`follow`]. Does not sleep.
#[inline(always)]
pub(crate) fn needs_check(link: Dentry<'_>) -> bool {
    !link.is_internal()
        && ptrmap::read(|held| {
            unseen_version(link, held).is_some() || suspect_exposure(link, held).is_some()
        })
}

/// The version of a link on a listed path that the view may not know.
#[inline(always)]
fn unseen_version(link: Dentry<'_>, held: &Held<'_>) -> Option<u64> {
    // The module's own look-ups hold the lock that resolving takes.
    files::view(held)
        .filter(|view| view.may_lack(link) && !matches!(acting(held), Acting::Kernel))?;
    let version = is_listed(link, held).then(|| link.inode(held))??.version();
    (!lookup::is_seen(version)).then_some(version)
}

#[inline(never)] // The position takes room on the stack.
fn with_position<R>(
    file: Dentry<'_>,
    held: &Held<'_>,
    f: impl FnOnce(&Position<'_, Heap>) -> R,
) -> Option<R> {
    Some(f(&files::view(held)?.locate(
        file,
        &mut Room::new(),
        held,
    )?))
}

/// Whether a file decides where a listed path or a home directory is.
fn is_listed(file: Dentry<'_>, held: &Held<'_>) -> bool {
    with_position(file, held, |at| {
        at.is_on_a_path() || at.is_watched() || at.leads_to_keys()
    }) == Some(true)
}

/// The check of the running process, if it is not confined and some zone is.
#[inline(always)]
fn follower<'a>(held: &'a Held<'a>) -> Option<Check<'a>> {
    planted::running("inode_follow_link", held)
        .filter(|check| !check.zone.is_exempt() && check.mode() == FileMode::Open)
}

#[inline(always)]
fn suspect_exposure(link: Dentry<'_>, held: &Held<'_>) -> Option<Exposure> {
    // A virtual environment's `python` is such a link, and systemd takes care by itself.
    planted::exposure(&follower(held)?, link)
        .filter(|_| !sys::only_looks_or_executes() && !launch::is_service_manager())
}

/// May the process follow a link? Sleeps.
#[cold]
pub(crate) fn follow(link: Pinned<'_>) -> Verdict {
    let (inside, dentry, mut buffer) =
        (ptrmap::read(|_| Sleeper::enter()), link.dentry(), [0; 512]);
    let target = link.read_link(&mut buffer, &inside);
    if let Some(version) = ptrmap::read(|held| unseen_version(dentry, held)) {
        files::learn(version, target.unwrap_or_default(), &inside);
    }
    // In a container, the link leads to the container's own files.
    let Some(exposure) =
        ptrmap::read(|held| suspect_exposure(dentry, held)).filter(|_| !task::is_chrooted())
    else {
        return Ok(());
    };
    // A link of the zone's may have led here, to borrow this one.
    let borrower = || {
        followed::has(dentry.name(&mut [0; 255]))
            .then(|| exposure.writers.only().unwrap_or(ScId::KERNEL))
    };
    let Some(planter) = exposure.planter(link, &inside).or_else(borrower) else {
        return Ok(());
    };
    ptrmap::read(|held| match follower(held) {
        Some(check)
            if !target.is_some_and(|target| is_harmless(&check, (dentry, target), exposure)) =>
        {
            exposure.refuse(&check, planter, dentry, "follow")
        }
        _ => Ok(()),
    })?;
    followed::add(target.unwrap_or_default()).map_err(|_| Refused)
}

#[inline(never)] // The position takes room on the stack.
fn is_harmless(check: &Check<'_>, (link, target): (Dentry<'_>, &[u8]), exposure: Exposure) -> bool {
    check
        .locate(link, &mut Room::new())
        .is_some_and(|at| leads_within(&at, exposure.writers, target))
        || (exposure.writers.is_empty()
            && levels_up(target).is_some_and(|up| planted::volume_owner(check, link, up).is_some()))
}

/// The running process is about to make or remove a symbolic link. If it is on a listed path, that path is resolved again.
pub(crate) fn changing(link: Dentry<'_>) {
    if ptrmap::read(|held| is_listed(link, held)) {
        files::links_changed();
    }
}

/// The same for a rename. The position of a mount's root changes with that of a directory above it. Sleeps.
pub(crate) fn renaming(file: Dentry<'_>, name: Dentry<'_>) -> Result {
    changing(file);
    changing(name);
    let moves_a_root = |held: &Held<'_>| {
        file.inode(held).is_some_and(|it| it.is_directory())
            && with_position(file, held, |at| at.is_above_a_root()) == Some(true)
    };
    let Some(inside) = ptrmap::read(|held| moves_a_root(held).then(Sleeper::enter)) else {
        return Ok(());
    };
    let [from, to] = &mut *files::scratch(2)? else {
        return Ok(());
    };
    let write = |end, path: &mut PathBuf| {
        let write = |at: &Position<'_, Heap>| {
            at.write_below(b"/", path);
            at.device()
        };
        ptrmap::read(|held| with_position(end, held, write))
    };
    match write(file, from).and(write(name, to)) {
        Some(device) => with_move(device, [from.as_bytes(), to.as_bytes()], |record| {
            files::moving(record, &inside)
        }),
        None => Ok(()),
    }
}
