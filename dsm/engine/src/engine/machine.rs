// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which part of the machine a capability, a device or a file of the kernel belongs to. The numbers are those of Linux's
//! user-space interface, which never change.

use super::permission::SystemPermission::{
    self, Boot, Bpf, Label, LoadModule, NetAdmin, RawIo, SetTime, SysAdmin, TraceKernel,
};

/// What a capability takes besides itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// This permission.
    Of(SystemPermission),
    /// `sys_admin`, or a zone of the short form: a program takes its loader from the root that it sees.
    Chroot,
}

/// What a file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Nothing that is checked.
    None,
    /// A device that reaches other machines without sockets.
    Network,
    /// What a process shows of itself.
    Process,
    /// A part of the machine.
    Machine(SystemPermission),
}

/// Why the kernel checks one process's access to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// The process has not requested it: the kernel only decides how much to show.
    Unasked,
    /// The process reads the other's state, as `ps` does.
    Reading,
    /// The process takes control of the other.
    Attaching,
}

/// The flags of a ptrace access check.
#[derive(Clone, Copy, Debug)]
pub struct TraceMode {
    /// `PTRACE_MODE_ATTACH`.
    pub attaches: bool,
    /// `PTRACE_MODE_FSCREDS`.
    pub uses_file_user: bool,
    /// `PTRACE_MODE_NOAUDIT`.
    pub is_unaudited: bool,
}

impl TraceMode {
    /// Why the kernel checks.
    #[inline]
    pub fn look(self) -> Look {
        match (self.is_unaudited, self.attaches) {
            (true, _) => Look::Unasked,
            (false, true) => Look::Attaching,
            (false, false) => Look::Reading,
        }
    }

    /// Whether a file in /proc is read. System calls such as `perf_event_open` and `kcmp` use the real uid instead.
    #[inline]
    pub fn reads_proc(self) -> bool {
        self.uses_file_user && !self.attaches
    }
}

/// A process's credentials. The uids are those of the initial user namespace.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    /// The real uid.
    pub real_user: u32,
    /// The effective uid.
    pub effective_user: u32,
    /// The uid with which it accesses files.
    pub file_user: u32,
    /// It has `CAP_DAC_OVERRIDE` in its user namespace.
    pub has_dac_override: bool,
    /// Its user namespace maps the machine's root.
    pub maps_root: bool,
    /// Its user namespace is the initial one.
    pub in_initial_namespace: bool,
}

const ROOT: u32 = 0;

impl Identity {
    /// Whether it is the machine's root user, outside any user namespace.
    #[inline]
    pub fn is_superuser(self) -> bool {
        self.real_user == ROOT && self.file_user == ROOT && self.in_initial_namespace
    }

    /// Whether it may ignore the mode of root's files. The kernel allows that in any user namespace that maps the file's
    /// owner, and a zone's root can create one that maps root.
    #[inline]
    fn overrides_root(self) -> bool {
        self.has_dac_override && self.maps_root
    }

    /// Whether root's uid, or the right to ignore owners, gives it its access to a file on the file system `magic`. An
    /// unknown owner counts as root.
    #[inline]
    pub fn opens_as_root(self, owner: Option<u32>, magic: u64) -> bool {
        owner.is_none_or(|owner| owner == ROOT)
            || self.overrides_root()
            // Moving a process between cgroups also needs a file of their common ancestor, or in version 1 the effective uid.
            || is_cgroups(magic) && (self.file_user == ROOT || self.effective_user == ROOT)
    }
}

/// The first names of a path below the root of its file system; empty where it has none.
pub type TopNames<'a> = [&'a [u8]; 4];

/// The magic number of /proc, whose files [`of_proc`] classifies.
pub const PROC: u64 = 0x9FA0;
/// The magic number of /dev/pts.
pub const DEVPTS: u64 = 0x1CD1;
/// The magic number of the file system of POSIX message queues.
pub const MQUEUE: u64 = 0x1980_0202;
/// The magic number of /sys.
pub const SYSFS: u64 = 0x6265_6572;
/// The magic number of NFS.
pub const NFS: u64 = 0x6969;
/// The magic number of tmpfs.
pub const TMPFS: u64 = 0x0102_1994;
/// The magic number of overlayfs.
pub const OVERLAY: u64 = 0x794C_7630;
/// The magic number of FUSE.
pub const FUSE: u64 = 0x6573_5546;
const SECURITYFS: u64 = 0x7363_6673;
const SELINUXFS: u64 = 0xF97C_FF8C;
const CGROUP: u64 = 0x27_E0EB;
const CGROUP2: u64 = 0x6367_7270;

/// What a capability takes in the initial user namespace. `CAP_SYS_PTRACE` takes nothing, because zones decide whom a process
/// may trace.
#[inline]
pub fn of_capability(capability: i32) -> Option<Capability> {
    const NET_ADMIN: i32 = 12;
    const SYS_MODULE: i32 = 16;
    const SYS_RAWIO: i32 = 17;
    const SYS_CHROOT: i32 = 18;
    const SYS_PACCT: i32 = 20;
    const SYS_ADMIN: i32 = 21;
    const SYS_BOOT: i32 = 22;
    const SYS_TIME: i32 = 25;
    const AUDIT_CONTROL: i32 = 30;
    const MAC_OVERRIDE: i32 = 32;
    const MAC_ADMIN: i32 = 33;
    const AUDIT_READ: i32 = 37;
    const PERFMON: i32 = 38;
    const BPF: i32 = 39;
    Some(Capability::Of(match capability {
        SYS_MODULE => LoadModule,
        BPF => Bpf,
        SYS_BOOT => Boot,
        SYS_RAWIO => RawIo,
        // Audit rules report the system calls of every process, with their arguments.
        PERFMON | AUDIT_CONTROL | AUDIT_READ => TraceKernel,
        NET_ADMIN => NetAdmin,
        MAC_ADMIN | MAC_OVERRIDE => Label,
        // Process accounting records every process of the machine.
        SYS_ADMIN | SYS_PACCT => SysAdmin,
        SYS_CHROOT => return Some(Capability::Chroot),
        // A permission of its own, because rules may end at a time.
        SYS_TIME => SetTime,
        _ => return None,
    }))
}

/// The permission for an operation that lockdown would refuse, by the name of its `LOCKDOWN_` reason. Other reasons need
/// none, such as those of the debuggers of a halted kernel.
pub fn of_lockdown(reason: &[u8]) -> Option<SystemPermission> {
    Some(match reason {
        b"MODULE_SIGNATURE" | b"MODULE_PARAMETERS" => LoadModule,
        b"DEV_MEM" | b"EFI_TEST" | b"PCI_ACCESS" | b"IOPORT" | b"MSR" => RawIo,
        b"ACPI_TABLES" | b"PCMCIA_CIS" | b"TIOCSSERIAL" => RawIo,
        b"KEXEC" | b"HIBERNATION" => Boot,
        b"MMIOTRACE" | b"DEBUGFS" | b"KCORE" | b"KPROBES" | b"PERF" | b"TRACEFS" => TraceKernel,
        b"BPF_WRITE_USER" | b"BPF_READ_KERNEL" => Bpf,
        b"XFRM_SECRET" => NetAdmin,
        _ => return None,
    })
}

/// The permission for a check of `perf_event_open`. The first check, of the call itself, needs none: the interface
/// `perf_events` covers it, and zones decide which processes one may measure. The others are about the kernel or a whole CPU.
#[inline]
pub fn of_perf(is_call_itself: bool) -> Option<SystemPermission> {
    (!is_call_itself).then_some(TraceKernel)
}

/// The permission for creating a task with these `clone` flags. `CLONE_INTO_CGROUP` starts it in another cgroup without
/// opening that cgroup's file, so it needs what the open would. The hook does not know the cgroup's owner, but only root can
/// use one of root's.
#[inline]
pub fn of_clone(flags: u64, creator: impl FnOnce() -> Identity) -> Option<SystemPermission> {
    const INTO_CGROUP: u64 = 1 << 33;
    let is_root = |it: Identity| it.file_user == ROOT || it.overrides_root();
    (flags & INTO_CGROUP != 0 && is_root(creator())).then_some(SysAdmin)
}

/// What a character device belongs to. A vhost device uses a packet socket or tunnel without a check for each call.
#[inline]
pub fn of_device(major: u32, minor: u32) -> Part {
    const MISC: u32 = 10;
    const SCSI_GENERIC: u32 = 21;
    const MTD: u32 = 90;
    const PPP: u32 = 108;
    const INFINIBAND: u32 = 231;
    const VHOST_NET: u32 = 238;
    const VHOST_VSOCK: u32 = 241;
    match (major, minor) {
        (SCSI_GENERIC | MTD, _) => Part::Machine(RawIo),
        (INFINIBAND | PPP, _) | (MISC, VHOST_NET | VHOST_VSOCK) => Part::Network,
        _ => Part::None,
    }
}

/// Whether a character device is `/dev/null`, `zero`, `full`, a source of random numbers, or a terminal.
#[inline]
pub fn is_harmless_device(major: u32, minor: u32) -> bool {
    const MEMORY: u32 = 1;
    const TTY: u32 = 4;
    const TTY_AUXILIARY: u32 = 5;
    matches!(
        (major, minor),
        (MEMORY, 3 | 5 | 7..=9) | (TTY, _) | (TTY_AUXILIARY, 0..=2)
    )
}

/// Whether a character device is a terminal that may be another user's. `/dev/tty` and `/dev/ptmx` never are.
#[inline]
pub fn is_terminal(major: u32, minor: u32) -> bool {
    const TTY: u32 = 4;
    const CONSOLE: (u32, u32) = (5, 1);
    const PSEUDO_TERMINAL: u32 = 136;
    matches!((major, minor), (TTY | PSEUDO_TERMINAL, _) | CONSOLE)
}

/// Whether a file system has no storage of its own that outlives its mount.
#[inline]
pub fn is_scratch(magic: u64) -> bool {
    const RAMFS: u64 = 0x8584_58F6;
    const HUGETLBFS: u64 = 0x9584_58F6;
    matches!(magic, TMPFS | RAMFS | HUGETLBFS | OVERLAY)
}

/// Whether a module's devices send and receive without sockets, or lend out a whole network card.
pub fn is_network_driver(module: &[u8]) -> bool {
    // These get their device numbers when they are loaded.
    matches!(module, b"tap" | b"vhost_vdpa" | b"vduse" | b"vfio" | b"uio")
        // These are also checked when they are opened or attached, but can be passed on like any file.
        || matches!(module, b"tun" | b"vhost_net" | b"vhost_vsock" | b"ppp_generic")
        || matches!(module, b"ib_uverbs" | b"ib_umad" | b"rdma_ucm")
        // The kernel connects to any address that it is given.
        || module == b"nvme_fabrics"
}

/// Whether a file system is one of cgroups.
#[inline]
pub fn is_cgroups(magic: u64) -> bool {
    matches!(magic, CGROUP | CGROUP2)
}

/// What writing to a file system other than /proc changes.
#[inline]
pub fn of_file_system(magic: u64) -> Part {
    const DEBUGFS: u64 = 0x6462_6720;
    const TRACEFS: u64 = 0x7472_6163;
    const CONFIGFS: u64 = 0x6265_6570;
    const BINFMT_MISC: u64 = 0x4249_4E4D;
    const EFIVARFS: u64 = 0xDE5E_81E4;
    const XENFS: u64 = 0xABBA_1974;
    const SMACKFS: u64 = 0x4341_5D53;
    const APPARMORFS: u64 = 0x5A3C_69F0;
    match magic {
        DEBUGFS | TRACEFS => Part::Machine(TraceKernel),
        SYSFS | CGROUP | CGROUP2 | CONFIGFS | BINFMT_MISC | EFIVARFS | XENFS => {
            Part::Machine(SysAdmin)
        }
        SECURITYFS | SELINUXFS | SMACKFS | APPARMORFS => Part::Machine(SysAdmin),
        _ => Part::None,
    }
}

/// Whether writing to a file only asks SELinux or AppArmor a question. `names` is called only for their file systems, where
/// no file ever gets another name.
pub fn is_query<'a>(magic: u64, names: impl FnOnce() -> TopNames<'a>) -> bool {
    match magic {
        SELINUXFS => matches!(
            names()[0],
            b"access"
                | b"context"
                | b"create"
                | b"member"
                | b"relabel"
                | b"user"
                | b"validatetrans"
        ),
        SECURITYFS => matches!(names(), [b"apparmor", b".access", ..]),
        _ => false,
    }
}

/// What writing to a file in /proc changes. Nothing there is ever renamed. `is_users_own` says whether it is a setting of a
/// network namespace that the writer's user has made.
pub fn of_proc(names: TopNames<'_>, is_users_own: impl FnOnce() -> bool) -> Part {
    match names {
        [[b'0'..=b'9', ..], b"task", _, file] | [[b'0'..=b'9', ..], file, ..] => match file {
            b"net" => Part::Machine(NetAdmin),
            // The kernel asks for the right to trace.
            b"mem" => Part::None,
            _ => Part::Process,
        },
        // Waiting for pressure changes nothing.
        [b"pressure", ..] => Part::None,
        [b"sysrq-trigger", ..] => Part::Machine(Boot),
        [b"sys", b"net", ..] if is_users_own() => Part::None,
        [b"sys", b"net", ..] => Part::Machine(NetAdmin),
        _ => Part::Machine(SysAdmin),
    }
}
