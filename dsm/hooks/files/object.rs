// SPDX-License-Identifier: GPL-2.0

//! Answers what the engine asks about a file or a System V object, beyond its location.

use crate::engine::files::{components, Access, Closure, Creator, Object, PathBuf, Position};
use crate::engine::instance::MAX_PATH;
use crate::engine::machine::{self, Part};
use crate::engine::ScId;
use crate::state::{objects, tasks};
use crate::sys::files::{acting_user, Dentry, Heap, Inode};
use crate::sys::sync::ptrmap::Held;
use crate::sys::task;

/// How many directories above a file may be a container's volume.
pub(super) const MAX_DEPTH: usize = 4096;

/// Which part of a file an operation uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// It only writes its data. For a device, that changes no file.
    Content,
    /// It reads its data, or commands a device.
    Control,
    /// Its name or attributes.
    Attributes,
}

/// A file of which only the position and the closure are known. Every answer is the one that denies.
pub(super) struct Unchecked(pub(super) Closure);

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

    fn closure(&self) -> Closure {
        self.0
    }
}

/// A file, or the directory of one that is about to be created.
pub(super) struct File<'a> {
    dentry: Dentry<'a>,
    pub(super) inode: Inode,
    is_new: bool,
    access: Access,
    usage: Use,
    /// `None` for a file without a position, and for a message queue, whose position does not count.
    at: Option<&'a Position<'a, Heap>>,
    held: &'a Held<'a>,
}

impl<'a> File<'a> {
    #[inline(always)]
    pub(super) fn new(
        dentry: Dentry<'a>,
        (access, usage): (Access, Use),
        at: Option<&'a Position<'a, Heap>>,
        held: &'a Held<'a>,
    ) -> Self {
        let own = dentry.inode(held);
        let inode = own
            .or_else(|| dentry.parent(held)?.inode(held))
            .unwrap_or_default();
        Self {
            dentry,
            inode,
            is_new: own.is_none(),
            access,
            usage,
            at: at.filter(|_| inode.magic != machine::MQUEUE),
            held,
        }
    }

    /// Whether it is a sandbox's own, as far as its file system tells.
    fn is_sandboxed(&self) -> bool {
        self.at.is_some_and(|at| !at.is_mounted())
    }

    /// Whether the operation uses a device in a way that needs a rule. Any zone may write to a terminal, but reads and
    /// commands only its own.
    fn uses_closed_device(&self) -> bool {
        let Inode { major, minor, .. } = self.inode;
        match self.usage {
            _ if !self.inode.is_device() => false,
            Use::Attributes => false,
            Use::Control if machine::is_terminal(major, minor) => !self.is_own_terminal(),
            _ => !machine::is_terminal(major, minor) && !machine::is_harmless_device(major, minor),
        }
    }

    fn is_own_terminal(&self) -> bool {
        let is_creator = || {
            objects::creator(self.inode.id, self.held) == Creator::Zone(tasks::current(self.held))
        };
        (self.inode.magic == machine::DEVPTS && (self.is_sandboxed() || is_creator()))
            || self.dentry.is_standard_stream(self.held)
    }
}

impl Object for File<'_> {
    fn is_implied(&self) -> bool {
        let Inode {
            magic, is_users, ..
        } = self.inode;
        if self.inode.is_device() && self.usage != Use::Attributes {
            return !self.uses_closed_device();
        }
        // System permissions apply there.
        machine::of_file_system(magic) != Part::None
            || (magic == machine::DEVPTS && self.is_own_terminal())
            // What an overlay does to its layers is checked there.
            || (self.is_sandboxed() && (is_users || machine::is_scratch(magic)))
    }

    fn is_given_to(&self, zone: ScId) -> bool {
        let upward = core::iter::successors(Some(self.dentry), |dentry| dentry.parent(self.held));
        // Most files of a container are in its root.
        let mut candidates = self
            .dentry
            .root(self.held)
            .into_iter()
            .chain(upward.take(MAX_DEPTH));
        !self.uses_closed_device()
            && candidates.any(|it| {
                it.inode(self.held)
                    .is_some_and(|inode| objects::given(&inode, self.held).contains(&zone))
            })
    }

    #[inline(always)]
    fn closure(&self) -> Closure {
        let Inode {
            magic, is_kernels, ..
        } = self.inode;
        let is_closed = match self.at {
            _ if self.inode.is_swap => return Closure::File,
            _ if self.inode.is_device() && self.usage != Use::Attributes => {
                self.uses_closed_device()
            }
            // No rule covers a file that PID 1 does not have, so none lets a zone write it.
            _ if !is_kernels && self.access == Access::Write => false,
            None => false,
            Some(_) if machine::is_scratch(magic) => false,
            // A rule for `/` or `/run` is not meant for one of the kernel's file systems below it.
            Some(_) if is_kernels => self.access == Access::Write,
            // It may have been private until PID 1 unmounted it.
            Some(at) => !at.is_placed(),
        };
        if is_closed {
            Closure::Mount
        } else {
            Closure::None
        }
    }

    #[inline(never)] // The paths take room on the stack.
    fn is_own_credential(&self) -> bool {
        let (mut path, mut cgroup) = (PathBuf::ROOT, [0; MAX_PATH]);
        let Some(task) =
            task::current().filter(|_| self.at.is_some_and(|at| at.write_path(&mut path)))
        else {
            return false;
        };
        // Below a unit's own cgroup, it may have chosen any name. systemd puts `_` in front of a name that could be a file's.
        let unit = components(task.cgroup(&mut cgroup)).find(|name| !name.ends_with(b".slice"));
        let unit = unit.map(|name| name.strip_prefix(b"_").unwrap_or(name));
        unit.is_some_and(|unit| {
            components(path.as_bytes())
                .take(3)
                .eq([&b"run"[..], b"credentials", unit])
        })
    }

    #[inline(never)] // The path takes room on the stack.
    fn is_outside_accounts(&self) -> bool {
        // The accounts of a directory service are not in the file of accounts, but most have their homes there.
        let mut path = PathBuf::ROOT;
        self.at
            .is_some_and(|at| !at.is_in_keys() && at.write_path(&mut path))
            && !components(path.as_bytes())
                .take(3)
                .step_by(2)
                .eq([&b"home"[..], b".ssh"])
    }

    fn creator(&self) -> Creator {
        match objects::creator(self.inode.id, self.held) {
            Creator::Unknown | Creator::Zone(ScId::DEFAULT)
                if self.is_new && self.inode.is_public() =>
            {
                Creator::Nobody
            }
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
