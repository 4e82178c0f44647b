// SPDX-License-Identifier: GPL-2.0

//! Answers what the engine asks about a file or a System V object, beyond its location.

use crate::engine::files::{Creator, Object};
use crate::engine::machine::{self, Part};
use crate::engine::ScId;
use crate::state::objects;
use crate::sys::files::{acting_user, Dentry, Inode};
use crate::sys::sync::ptrmap::Held;

/// How many directories above a file may be a container's volume.
const MAX_DEPTH: usize = 4096;

/// Which part of a file an operation uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// Its data. For a device, that changes no file.
    Content,
    /// Its name or attributes.
    Attributes,
}

/// A file of which only the position is known. Every answer is the one that denies.
pub(super) struct Unchecked;

impl Object for Unchecked {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        Creator::Unchecked
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }
}

/// A file, or the directory of one that is about to be created.
pub(super) struct File<'a> {
    dentry: Dentry<'a>,
    pub(super) inode: Inode,
    is_new: bool,
    usage: Use,
    /// Whether PID 1 has its file system.
    is_mounted: bool,
    held: &'a Held<'a>,
}

impl<'a> File<'a> {
    pub(super) fn new(dentry: Dentry<'a>, usage: Use, is_mounted: bool, held: &'a Held<'a>) -> Self {
        let own = dentry.inode(held);
        let inode = own.or_else(|| dentry.parent(held)?.inode(held)).unwrap_or_default();
        Self { dentry, inode, is_new: own.is_none(), usage, is_mounted, held }
    }
}

impl Object for File<'_> {
    fn is_implied(&self) -> bool {
        let Inode { magic, major, minor, is_users, .. } = self.inode;
        (self.usage == Use::Content && machine::is_harmless_device(major, minor))
            // System permissions apply there.
            || machine::of_file_system(magic) != Part::None
            || magic == machine::DEVPTS
            // A sandbox's own. What an overlay does to its layers is checked there.
            || (!self.is_mounted && (is_users || machine::is_scratch(magic)))
    }

    fn is_given_to(&self, zone: ScId) -> bool {
        let upward = core::iter::successors(Some(self.dentry), |dentry| dentry.parent(self.held));
        // Most files of a container are in its root.
        let mut candidates = self.dentry.root(self.held).into_iter().chain(upward.take(MAX_DEPTH));
        candidates.any(|it| it.inode(self.held).is_some_and(|inode| objects::is_given(inode.id, zone, self.held)))
    }

    fn creator(&self) -> Creator {
        match objects::creator(self.inode.id, self.held) {
            Creator::Unknown | Creator::Zone(ScId::DEFAULT) if self.is_new && self.inode.is_public() => Creator::Nobody,
            creator => creator,
        }
    }

    fn adopt(&self, zone: ScId) -> bool {
        adopt(self.inode.id, self.inode.user, zone)
    }
}

/// A System V message queue, semaphore set or shared memory segment.
pub(super) struct Ipc<'a> {
    pub(super) id: u64,
    pub(super) user: u32,
    pub(super) held: &'a Held<'a>,
}

impl Object for Ipc<'_> {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        objects::creator(self.id, self.held)
    }

    fn adopt(&self, zone: ScId) -> bool {
        adopt(self.id, self.user, zone)
    }
}

/// Root's older files are the machine's, and some of them may still be executed.
fn adopt(id: u64, user: u32, zone: ScId) -> bool {
    user != 0 && user == acting_user() && objects::set_creator(id, zone, user)
}
