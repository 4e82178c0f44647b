// SPDX-License-Identifier: GPL-2.0

//! Looks up paths as PID 1 sees them, to resolve the symbolic links in the paths of the policy's
//! file rules.
//!
//! A lookup never waits for a file server or an automount, so it cannot read a symbolic link on a
//! network file system. Instead, the hook that runs when a process follows such a link reads the
//! target and stores it in [`Targets`].

use crate::engine::files::{Component, PathBuf};
use crate::engine::ScId;
use crate::state::objects;
use crate::sys::mounts::{Found, Lookup};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap;
use crate::sys::task::TaskRef;
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::alloc::KVVec;
use kernel::prelude::*;

const SLOTS: usize = 64;

/// Identifies the symbolic links in the policy's paths whose targets were recently reported by
/// processes and are already reflected in the file rules. Each value is a link's
/// [`version`](crate::sys::files::Inode::version).
static SEEN: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];

/// The targets of the symbolic links in the policy's paths that processes have most recently
/// followed. They are kept because a path lookup by the module cannot read a link on a network file
/// system. A target that could not be read is empty.
pub(super) struct Targets {
    targets: [KVVec<u8>; SLOTS],
    versions: [u64; SLOTS],
    next: usize,
}

/// Whether the active file rules already reflect the target that a process reported for a symbolic
/// link. `version` is the link's [`version`](crate::sys::files::Inode::version). Any context.
pub(crate) fn is_seen(version: u64) -> bool {
    SEEN.iter().any(|it| it.load(Ordering::Acquire) == version)
}

impl Targets {
    pub(super) const fn new() -> Self {
        Self {
            targets: [const { KVVec::new() }; SLOTS],
            versions: [0; SLOTS],
            next: 0,
        }
    }

    /// Stores the target of the symbolic link that `version` identifies. If all slots are in use,
    /// overwrites the oldest target.
    pub(super) fn add(&mut self, version: u64, target: &[u8]) -> Result {
        let mut copy = KVVec::new();
        copy.extend_from_slice(target, GFP_KERNEL)?;
        self.next = (self.next + 1) % SLOTS;
        if let Some((to, known)) = self
            .targets
            .get_mut(self.next)
            .zip(self.versions.get_mut(self.next))
        {
            (*to, *known) = (copy, version);
        }
        Ok(())
    }

    /// Makes [`is_seen`] return true for every symbolic link whose target is stored here. Call this
    /// only after activating file rules whose paths were resolved with these targets.
    pub(super) fn publish(&self) {
        SEEN.iter()
            .zip(&self.versions)
            .for_each(|(to, from)| to.store(*from, Ordering::Release));
    }

    /// Frees the stored targets of symbolic links.
    pub(super) fn clear(&mut self) {
        self.targets
            .iter_mut()
            .for_each(|target| *target = KVVec::new());
    }

    fn get(&self, version: u64) -> Option<&[u8]> {
        let (_, target) = self
            .versions
            .iter()
            .zip(&self.targets)
            .find(|(known, _)| **known == version)?;
        Some(target)
    }
}

/// Whether every user may search the directory at a path, as PID 1 sees it. Uses only the kernel's
/// dentry cache, which has every directory above a mount point.
pub(super) fn is_searchable(init: TaskRef<'_>, path: &PathBuf) -> bool {
    Found::at(init, path.as_c_str(), Lookup::Cached).is_ok_and(|found| {
        ptrmap::read(|held| found.dentry().inode(held)).is_some_and(|it| it.is_searchable())
    })
}

/// Looks up a path as PID 1 sees it, and reports whether it is a directory, a symbolic link or
/// something else. Copies a link's target into `buffer`, preferring a target that is stored in
/// `targets`. A caller that may hold VFS locks must pass `None`, which limits the lookup to the
/// kernel's dentry cache.
pub(super) fn inspect(
    init: TaskRef<'_>,
    path: &PathBuf,
    buffer: &mut [u8],
    targets: Option<&Targets>,
) -> Component {
    ptrmap::resched();
    let found = match Found::at(
        init,
        path.as_c_str(),
        if targets.is_some() {
            Lookup::Full
        } else {
            Lookup::Cached
        },
    ) {
        Ok(found) => found,
        Err(error) if error == ENOENT => return Component::Other,
        Err(_) => return Component::Unknown,
    };
    let (inode, inside) = ptrmap::read(|held| {
        (
            found.dentry().inode(held).unwrap_or_default(),
            Sleeper::enter(),
        )
    });
    if !inode.is_link() {
        return if inode.is_directory() {
            Component::Directory
        } else {
            Component::Other
        };
    }
    let len = match targets.and_then(|targets| targets.get(inode.version())) {
        Some(target) => buffer
            .iter_mut()
            .zip(target)
            .map(|(to, from)| *to = *from)
            .count(),
        None if found.dentry().is_local() => found
            .pinned()
            .read_link(buffer, &inside)
            .map_or(0, <[u8]>::len),
        None => return Component::Unknown,
    };
    match targets.and_then(|_| objects::maker(found.pinned(), &inside)) {
        _ if len == 0 => Component::BadLink,
        Some(zone) if zone != ScId::KERNEL => Component::PlantedLink(len),
        _ if inode.user == 0 => Component::Link(len),
        _ => Component::UsersLink(len),
    }
}
