// SPDX-License-Identifier: GPL-2.0

//! Looks up paths as PID 1 sees them, to resolve the symbolic links in the policy's paths. A lookup
//! never waits for a file server or an automount.
//!
//! The lookup therefore cannot read a symbolic link on a network file system. Instead, a process
//! that follows such a link on one of the policy's paths reads the target, and passes it to this
//! code.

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

/// The [inode versions](crate::sys::files::Inode::version) of the links that processes most
/// recently followed on the policy's paths.
static SEEN: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];

/// The targets of the symbolic links that processes most recently followed on the policy's paths,
/// in the order of [`SEEN`]. A target that could not be read is empty.
pub(super) struct Targets {
    targets: [KVVec<u8>; SLOTS],
    versions: [u64; SLOTS],
    next: usize,
}

/// Whether the policy's paths have already been resolved with the target of the symbolic link that
/// `version` identifies. Any context.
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

    /// Stores a link's target, replacing the oldest entry.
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

    /// Makes [`is_seen`] return true for all stored symbolic links. Call this after publishing file
    /// rules that were resolved with their targets.
    pub(super) fn publish(&self) {
        SEEN.iter()
            .zip(&self.versions)
            .for_each(|(to, from)| to.store(*from, Ordering::Release));
    }

    /// Frees the stored link targets.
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

/// Looks up a path as PID 1, and reports whether it is a directory, a symbolic link or something
/// else. If `targets` is `None`, only the kernel's dentry cache is used, because the caller may
/// then hold VFS locks.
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
