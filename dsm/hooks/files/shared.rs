// SPDX-License-Identifier: GPL-2.0

//! Tracks the objects that a zone may use without a rule: the files it creates in a shared
//! directory such as `/tmp`, its System V IPC objects, and what a container engine mounts into its
//! containers.

use super::check::{is_checked, record, Check};
use super::object::Ipc;
use crate::engine::files::{
    self as engine, container_mounts, Access, Area, Creator, FileMode, Mount,
};
use crate::engine::{machine, ScId};
use crate::hooks::Verdict;
use crate::state::{files, objects, tasks};
use crate::sys::files::{acting, acting_user, Acting, Dentry, Inode, Room};
use crate::sys::mounts::{self, Found, Lookup, Table};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::TaskRef;
use kernel::prelude::*;

/// System V IPC objects have no path, so the policy's file rules treat them as if they had this
/// one.
const IPC_PATH: &[u8] = b"/dev/shm";

/// Returns a [`Check`] for the running process if its zone must be recorded as the creator of the
/// files and IPC objects that it creates. A zone that the policy defines is recorded even while
/// unconfined, because a later policy may confine it. `default` is recorded only if some zone is
/// confined.
fn creator<'a>(held: &'a Held<'a>) -> Option<Check<'a>> {
    let (zone, view) = (tasks::current(held).max(ScId::DEFAULT), files::view(held)?);
    (is_checked(zone) || view.rules.tree.confines()).then(|| Check::of(zone, view, "", held))
}

/// Records which zone created a file in a shared directory such as `/tmp`. If a confined zone
/// created a symbolic link, set-id program or device node, also has it tagged with the attribute
/// `trusted.dsi.zone`. The caller may hold any file system lock, so this does not sleep.
pub(crate) fn created(file: Dentry<'_>, inode: Inode) {
    ptrmap::read(|held| {
        let Some(check) = creator(held).filter(|_| !matches!(acting(held), Acting::Kernel)) else {
            return;
        };
        let magic = file.magic();
        // Forget the creator recorded for an earlier pseudo-terminal with this number. Numbers are
        // reused while the old inode may still exist.
        if magic == machine::DEVPTS {
            objects::forget(inode.id);
        }
        let is_shared = || {
            check
                .locate(file, &mut Room::new())
                .is_some_and(|at| check.tree().depth_in(&at, Area::Shared).is_some())
        };
        if matches!(magic, machine::MQUEUE | machine::DEVPTS) || is_shared() {
            objects::set_creator(inode.id, check.zone, inode.user);
        }
        if (inode.is_link() || inode.is_set_id() || inode.is_device())
            && check.mode() != FileMode::Open
        {
            objects::set_maker(file, inode.id, check.zone, held);
        }
    });
}

/// Records the running zone as the creator of a System V object.
pub(crate) fn created_ipc(id: u64) {
    ptrmap::read(|held| {
        creator(held).map(|check| objects::set_creator(id, check.zone, acting_user()))
    });
}

/// Decides whether the process may use a System V object. Every use counts as a write, because even
/// reading removes messages. Any context.
pub(crate) fn use_ipc(id: u64, user: u32, hook: &'static str) -> Verdict {
    ptrmap::read(|held| {
        let zone = tasks::current(held);
        let Some(view) =
            files::view(held).filter(|view| is_checked(zone) && view.rules.tree.confines())
        else {
            return Ok(());
        };
        if objects::creator(id, held) == Creator::Zone(zone) {
            return Ok(());
        }
        let check = Check::of(zone, view, hook, held);
        let at = check.tree().locate(IPC_PATH);
        let result =
            check
                .tree()
                .decide(&check.request(Access::Write), &at, &Ipc { id, user, held });
        record(view, result.decision.rule);
        check.report(result.decision, result.owner, "ipc", b"")
    })
}

/// When a process enters `zone` from `default`, gives the zone access to the mounts that were set
/// up for the process. For a container, these are its root and the mounts from the container
/// engine's storage, such as volumes and `resolv.conf`. Disks and network shares that PID 1 has not
/// mounted are included too, because no rule can name them. The caller holds no file lock. Sleeps.
pub(crate) fn entering(task: TaskRef<'_>, zone: ScId, inside: &Sleeper) -> Result {
    if !is_checked(zone) || ptrmap::read(|held| files::view(held).is_none()) {
        return Ok(());
    }
    files::settle_links(inside);
    let is_container = mounts::has_other_root(task);
    if !is_container && !mounts::has_other_mounts(task) {
        return Ok(());
    }
    files::renew(inside)?;
    let table = Table::open(task, false)?.read()?;
    if is_container {
        container_mounts(&table, |mount| {
            take_mount(task, mount, zone).unwrap_or(false)
        });
    } else {
        for mount in engine::mounts(&table).filter(|it| may_be_own(it, zone)) {
            take_mount(task, &mount, zone);
        }
    }
    Ok(())
}

/// Whether a mount in a service's sandbox may have been made for that service: PID 1 has not mounted
/// any part of its file system, or it may be the directory of `PrivateTmp=`. Only a strict zone
/// needs to be given the latter.
#[inline(never)] // Keeps the path buffer out of the caller's stack frame.
fn may_be_own(mount: &Mount<'_>, zone: ScId) -> bool {
    ptrmap::read(|held| {
        files::view(held).is_some_and(|view| {
            let tree = &view.rules.tree;
            !view.places.at(tree, mount.device, &[]).is_mounted()
                || tree.is_strict(zone) && matches!(mount.point().as_bytes(), b"/tmp" | b"/var/tmp")
        })
    })
}

/// Lets a running process keep using its files when it is moved into `zone`. The zone gets access
/// to the mounts of the process's container or sandbox. It may also take over the IPC objects, and
/// the files in directories such as `/tmp`, that the process's user created in `default`. Sleeps.
pub(crate) fn adopting(task: TaskRef<'_>, zone: ScId) -> Result {
    entering(task, zone, &ptrmap::read(|_| Sleeper::enter()))?;
    objects::release_defaults(task.user());
    Ok(())
}

/// Gives `zone` access to one of the task's mounts, if that mount is a container's root, comes from
/// a container engine's storage, is a service's private `/tmp`, or is not visible to PID 1. Returns
/// whether the mount is private to the task's container or sandbox, rather than shared with the
/// host.
#[inline(never)] // Keeps the path buffers out of the caller's stack frame.
fn take_mount(task: TaskRef<'_>, mount: &Mount<'_>, zone: ScId) -> Option<bool> {
    let point = mount.point();
    let found = Found::at(task, point.as_c_str(), Lookup::Full).ok()?;
    ptrmap::read(|held| {
        let (view, mut room) = (files::view(held)?, Room::new());
        let (inode, at) = (
            found.dentry().inode(held)?,
            view.locate(found.dentry(), &mut room, held)?,
        );
        // Treat a whole overlay that is mounted at `/` as the container's root, wherever the
        // container engine keeps its storage.
        let is_root = point.as_bytes() == b"/"
            && inode.magic == machine::OVERLAY
            && found.dentry().parent(held).is_none();
        // Count a mount as the container's own only if its source is a volume, or lies at least two
        // levels below the container engine's storage directory. Higher directories, such as
        // `/var/lib/docker/containers`, hold the data of all containers.
        let is_stored = view.rules.tree.depth_in(&at, Area::Engine) >= Some(2) || at.is_volume();
        // systemd makes the directory of `PrivateTmp=` two levels below `/tmp` or `/var/tmp`.
        let is_private_tmp =
            inode.is_public() && view.rules.tree.depth_in(&at, Area::Shared) == Some(2);
        let is_given =
            is_root || is_stored || is_private_tmp || (!at.is_placed() && !inode.is_kernels);
        if is_given && inode.device == mount.device {
            objects::give(&inode, zone);
        }
        Some(is_given || !at.is_mounted())
    })
}
