// SPDX-License-Identifier: GPL-2.0

//! Gives the policy engine the facts about a file or a System V IPC object that its path does not
//! show, such as its type and creator.

use crate::engine::files::{
    components, Access, Closure, Creator, Object, Owner, PathBuf, Position,
};
use crate::engine::instance::MAX_PATH;
use crate::engine::machine::{self, Part};
use crate::engine::ScId;
use crate::state::files::{self, View};
use crate::state::{objects, tasks};
use crate::sys::files::{acting_user, Dentry, Heap, Inode};
use crate::sys::sync::ptrmap::Held;
use crate::sys::task;

/// The maximum number of parent directories that are searched to find the container volume that
/// holds a file.
pub(super) const MAX_DEPTH: usize = 4096;

/// How an operation uses a file. For a device node, this determines whether the operation needs a
/// rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// The operation only writes data. Writing to a terminal or a harmless device such as
    /// `/dev/null` needs no rule.
    Content,
    /// The operation reads data, or sends commands to a device.
    Control,
    /// The operation changes the file's name or attributes.
    Attributes,
    /// The operation runs the file, or maps it as code.
    Code {
        /// Whether the file is in a read-only image, or only in its overlay's lower layers.
        is_read_only: bool,
    },
}

/// Stands in for a file when the policy engine must decide by the path alone, without the inode. It
/// reports no property that could grant access, such as having been created by the zone.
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

/// A regular file or directory on the fast path of `open`. Like [`Unchecked`], it reports nothing
/// that could grant access, except its owner, and whether every user may read it.
pub(super) struct Ordinary<'a>(pub(super) Dentry<'a>, pub(super) &'a Held<'a>);

impl Object for Ordinary<'_> {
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

    #[inline(never)]
    fn owner(&self, _: bool) -> Owner {
        let inode = self.0.inode(self.1);
        inode.map_or(Owner::Nobody, |inode| Owner::User(inode.user))
    }

    #[inline(always)]
    fn closed_levels(&self) -> u32 {
        self.0.closed_levels(self.1)
    }
}

/// A file under check, or the parent directory of a file that is about to be created.
pub(super) struct File<'a> {
    dentry: Dentry<'a>,
    pub(super) inode: Inode,
    is_new: bool,
    /// Whether the question is about the zone that made a link to the file. What the file is to the
    /// running process, such as its credential, then does not count.
    pub(super) is_for_planter: bool,
    access: Access,
    usage: Use,
    /// The file's device and its path within its file system. `None` if that path is unknown, and
    /// for a POSIX message queue, which rules always match as `/dev/mqueue`.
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
            is_for_planter: false,
            access,
            usage,
            at: at.filter(|_| inode.magic != machine::MQUEUE),
            held,
        }
    }

    /// Whether the file is on a file system that PID 1 has not mounted, such as a tmpfs that exists
    /// only in a service's sandbox.
    fn is_sandboxed(&self) -> bool {
        !self.is_for_planter && self.at.is_some_and(|at| !at.is_mounted())
    }

    /// Whether the operation uses a device in a way that needs a rule. Any zone may write to any
    /// terminal, but may read and control only its own.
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
        let is_own_pty =
            || self.is_sandboxed() || is_creator() || self.dentry.is_controlling_terminal();
        !self.is_for_planter
            && (self.inode.magic == machine::DEVPTS && is_own_pty()
                || self.dentry.is_standard_stream(self.held))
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
        // File rules do not apply to kernel file systems such as sysfs. Access to those needs a
        // system permission such as `sys_admin`, which is checked separately.
        machine::of_file_system(magic) != Part::None
            || (magic == machine::DEVPTS && self.is_own_terminal())
            // Any zone may use a temporary file system that exists only in its sandbox. The same
            // holds for an overlay there, because each access is checked again on the underlying
            // layer.
            || (self.is_sandboxed() && (is_users || machine::is_scratch(magic)))
    }

    fn is_given_to(&self, zone: ScId) -> bool {
        let upward = core::iter::successors(Some(self.dentry), |dentry| dentry.parent(self.held));
        // Check whether the file lies in a mount that the zone was given access to, such as a
        // container's volume. Try the root of the file system first, because most of a container's
        // files are in its root mount.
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
            // Do not restrict a write on an ordinary file system any further. A confined zone is
            // denied such a write by default, and no path in the policy can allow it for a file
            // that PID 1 cannot reach.
            _ if !is_kernels && self.access == Access::Write => false,
            None => false,
            Some(_) if machine::is_scratch(magic) => false,
            // A write rule for `/` or `/run` does not extend to the kernel's file systems that are
            // mounted below it.
            Some(_) if is_kernels => self.access == Access::Write,
            // Keep confined zones from reading a file that none of PID 1's mounts shows, because
            // the file may have been under a private path until it was unmounted.
            Some(at) => !at.is_placed(),
        };
        if is_closed {
            Closure::Mount
        } else {
            Closure::None
        }
    }

    #[inline(never)] // Keeps the path buffers out of the caller's stack frame.
    fn is_own_credential(&self) -> bool {
        let (mut path, mut cgroup) = (PathBuf::ROOT, [0; MAX_PATH]);
        let Some(task) = task::current()
            .filter(|_| !self.is_for_planter && self.at.is_some_and(|at| at.write_path(&mut path)))
        else {
            return false;
        };
        // Find the process's systemd unit: the first component of its cgroup path that is not a
        // slice. Deeper components cannot be trusted, because the unit can name them freely.
        // systemd prefixes `_` to a name that could clash with a cgroup file.
        let unit = components(task.cgroup(&mut cgroup)).find(|name| !name.ends_with(b".slice"));
        let unit = unit.map(|name| name.strip_prefix(b"_").unwrap_or(name));
        unit.is_some_and(|unit| {
            components(path.as_bytes())
                .take(3)
                .eq([&b"run"[..], b"credentials", unit])
        })
    }

    #[inline(never)] // Keeps the path buffer out of the caller's stack frame.
    fn is_outside_accounts(&self) -> bool {
        // Protect `/home/*/.ssh` as well as the `.ssh` of each account in `/etc/passwd`, because
        // that file does not list the accounts of a directory service such as LDAP.
        let mut path = PathBuf::ROOT;
        self.at
            .is_some_and(|at| !at.is_in_keys() && at.write_path(&mut path))
            && !components(path.as_bytes())
                .take(3)
                .step_by(2)
                .eq([&b"home"[..], b".ssh"])
    }

    fn is_always_readable(&self) -> bool {
        let Inode {
            magic, is_users, ..
        } = self.inode;
        if self.inode.is_device() {
            return !self.uses_closed_device();
        }
        // An overlay that systemd has mounted for a service shows the node's own files, and reads
        // them with systemd's credentials. So their permission bits must decide.
        if magic == machine::OVERLAY && !is_users {
            return self.is_sandboxed() && self.closed_levels() == 0;
        }
        // A sandbox's own mount of a kernel file system such as sysfs shows the node's files too.
        self.is_sandboxed()
            && machine::of_file_system(magic) == Part::None
            && (is_users || machine::is_scratch(magic) || magic == machine::DEVPTS)
    }

    fn closed_levels(&self) -> u32 {
        self.dentry.closed_levels(self.held)
    }

    fn is_in_image_of(&self, zone: ScId) -> bool {
        // In a user namespace, a zone can itself mount what it has written as read-only. So a file
        // system from there counts only if the zone was started on it, as in a rootless container.
        self.usage == Use::Code { is_read_only: true }
            && (!self.inode.is_users || self.is_given_to(zone))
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
        !self.is_for_planter && adopt(self.inode.id, self.inode.user, zone)
    }

    fn is_adoptable(&self) -> bool {
        !self.is_for_planter && is_adoptable(self.inode.user)
    }

    fn owner(&self, is_listed: bool) -> Owner {
        let inode = &self.inode;
        let is_spool = || {
            let is_accounts =
                |view: &View| view.rules.tree.accounts().zone_of(inode.user).is_some();
            inode.is_sticky() && !files::view(self.held).is_some_and(is_accounts)
        };
        let lists_a_top = || {
            let is_roots = inode.is_directory() && inode.user == 0;
            is_roots && self.access == Access::Read && (is_listed || self.dentry.is_own_root())
        };
        match self.is_new {
            true if inode.user == acting_user() || is_spool() => Owner::User(acting_user()),
            true => Owner::Nobody,
            // `crontab` touches the spool, so that cron reads it again.
            false if is_spool() && self.usage == Use::Content => Owner::Everybody,
            // sshd requires that root owns the directory of a chroot.
            false if lists_a_top() => Owner::Everybody,
            false => Owner::User(inode.user),
        }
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

/// Lets a zone claim an IPC object, or a file in a shared directory such as `/tmp`, whose creator
/// is unknown. If the process's user owns the object, records the zone as its creator and returns
/// true.
fn adopt(id: u64, user: u32, zone: ScId) -> bool {
    is_adoptable(user) && objects::set_creator(id, zone, user)
}

/// Whether the running process may claim the files and objects of this owner. Root's cannot be
/// claimed, because the system may still use or execute them.
fn is_adoptable(user: u32) -> bool {
    user != 0 && user == acting_user()
}
