// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The kernel's interfaces that a policy opens and closes, and which of them a call uses (docs/policy/kernel.md).
//!
//! Their entries are [`SystemEntry`](super::image::SystemEntry)s, sixteen to a page. The order below gives each its bit, so
//! a new interface goes to the end. The numbers of families and protocols are those of Linux's user-space interface.

use super::permission::SystemPermission;

/// What holds for an interface that no rule names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is open, because ordinary services need it.
    Ordinary,
    /// It is open here, and the rules for traffic decide. No rule can grant it.
    IpProtocol,
    /// It is closed to confined zones.
    Closed,
    /// It is closed to confined zones, unless they have one of these system permissions, which are of little use without it.
    With(u16),
    /// A socket family without labels. It is closed to confined zones, and the others need `create_unmediated`.
    Unlabelled,
    /// A socket family without labels, for which every zone needs `create_unmediated`.
    Raw,
}

const NET_ADMIN: u16 = SystemPermission::NetAdmin.bit();
const SYS_ADMIN: u16 = SystemPermission::SysAdmin.bit();
const LABEL: u16 = SystemPermission::Label.bit();
const TRACE_KERNEL: u16 = SystemPermission::TraceKernel.bit();

macro_rules! interfaces {
    ($($variant:ident, $name:literal, $standing:expr, $opens:literal;)+) => {
        /// An interface of the kernel.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum Interface { $(#[doc = $opens] $variant,)+ }

        impl Interface {
            /// All of them, in the order of their bits.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Its name in the policy language and in the audit.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// What holds where no rule names it.
            pub const fn standing(self) -> Standing {
                use Standing::*;
                match self { $(Self::$variant => $standing,)+ }
            }

            /// What it opens, in words.
            pub const fn opens(self) -> &'static str {
                match self { $(Self::$variant => $opens,)+ }
            }
        }
    };
}

interfaces! {
    UserNamespaces, "user_namespaces", With(SYS_ADMIN), "user namespaces, in which any user reaches the kernel's code for mounts, packet filters and IPsec";
    IoUring, "io_uring", Closed, "io_uring, a second way to make most system calls";
    Userfaultfd, "userfaultfd", Closed, "userfaultfd, with which a process can pause the kernel in the middle of a call";
    Keyrings, "keyrings", Closed, "the kernel's keyrings and its parsers of keys";
    Autoload, "autoload", With(NET_ADMIN | SYS_ADMIN), "every installed module that a call can make the kernel load";
    PerfEvents, "perf_events", With(TRACE_KERNEL), "performance counters";
    SecretMemory, "memfd_secret", Closed, "memory that is hidden from the kernel's own mapping";
    LineDisciplines, "tty_ldisc", Closed, "the line disciplines of terminals, such as SLIP and GSM multiplexing";
    TcpUlp, "tcp_ulp", Closed, "the kernel's TLS and its other protocols above TCP";
    AddressForm, "ipv6_addrform", Closed, "the conversion of an IPv6 socket into an IPv4 one";
    IpMptcp, "ipproto_mptcp", Ordinary, "Multipath TCP";
    IpSctp, "ipproto_sctp", IpProtocol, "SCTP";
    IpOther, "ipproto_other", IpProtocol, "raw IP sockets, and IP protocols such as DCCP and L2TP";
    NetlinkRoute, "netlink_route", Ordinary, "the lists of devices, addresses and routes";
    NetlinkAudit, "netlink_audit", Ordinary, "the kernel's audit log";
    NetlinkUevent, "netlink_uevent", Ordinary, "the events of devices";
    NetlinkSelinux, "netlink_selinux", Ordinary, "the events of SELinux";
    NetlinkSockDiag, "netlink_sock_diag", With(NET_ADMIN), "the list of all zones' sockets";
    NetlinkNetfilter, "netlink_netfilter", With(NET_ADMIN), "nftables, ipset and connection tracking";
    NetlinkXfrm, "netlink_xfrm", With(NET_ADMIN), "the configuration of IPsec";
    NetlinkGeneric, "netlink_generic", With(NET_ADMIN | LABEL), "generic netlink, the way into dozens of subsystems such as ethtool and IPVS";
    NetlinkRdma, "netlink_rdma", Closed, "the configuration of RDMA";
    NetlinkOther, "netlink_other", Closed, "all netlink protocols that have no name here";
    Alg, "af_alg", Closed, "the kernel's ciphers and hashes";
    Packet, "af_packet", Raw, "packet sockets, which read and forge any frame without a check";
    Bluetooth, "af_bluetooth", Unlabelled, "Bluetooth, whose traffic is not checked";
    Can, "af_can", Unlabelled, "the CAN bus, whose traffic is not checked";
    Key, "af_key", Unlabelled, "the older configuration of IPsec";
    Pppox, "af_pppox", Unlabelled, "PPPoE, PPTP and L2TP, whose traffic is not checked";
    Rds, "af_rds", Unlabelled, "RDS, whose traffic is not checked";
    Rxrpc, "af_rxrpc", Unlabelled, "RxRPC, whose traffic is not checked";
    Smc, "af_smc", Unlabelled, "SMC, whose traffic is not checked";
    Tipc, "af_tipc", Unlabelled, "TIPC, whose traffic is not checked";
    Vsock, "af_vsock", Unlabelled, "sockets to the hypervisor and to guests, whose traffic is not checked";
    Xdp, "af_xdp", Unlabelled, "XDP sockets, which read and forge any frame without a check";
    OtherFamily, "af_other", Unlabelled, "all socket families that have no name here, whose traffic is not checked";
}

// A policy notes the interfaces that its rules name in one word.
const _: () = assert!(Interface::ALL.len() <= 64);

impl Interface {
    /// The number of pages that interfaces take. The first is page 1, because page 0 has the system permissions.
    pub const PAGES: u16 = Self::ALL.len().div_ceil(16) as u16;

    /// The page of its entries.
    pub const fn page(self) -> u16 {
        (self as u16 >> 4).wrapping_add(1)
    }

    /// Its bit in those entries.
    pub const fn bit(self) -> u16 {
        1_u16.wrapping_shl(self as u32 & 15)
    }

    /// The interfaces of a page.
    pub fn of_page(page: u16) -> impl Iterator<Item = Self> {
        let all = Self::ALL.iter().copied();
        all.filter(move |it| it.page() == page)
    }

    /// The interface of that name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }

    /// Whether it is a socket family that `create_unmediated` covers.
    pub const fn is_unlabelled(self) -> bool {
        matches!(self.standing(), Standing::Unlabelled | Standing::Raw)
    }

    /// The interface of a socket with these arguments of `socket()`. AF_UNIX, TCP, UDP and ping have none.
    #[inline]
    pub const fn of_socket(family: i32, kind: i32, protocol: i32) -> Option<Self> {
        const UNIX: i32 = 1;
        const INET: i32 = 2;
        const INET6: i32 = 10;
        const NETLINK: i32 = 16;
        const STREAM: i32 = 1;
        const DGRAM: i32 = 2;
        const SEQPACKET: i32 = 5;
        Some(match (family, kind, protocol) {
            (UNIX, ..)
            | (INET | INET6, STREAM, 0 | 6)
            | (INET | INET6, DGRAM, 0 | 17)
            | (INET, DGRAM, 1) => return None,
            (INET | INET6, STREAM, 256) => Self::Smc,
            (INET | INET6, STREAM, 262) => Self::IpMptcp,
            (INET | INET6, STREAM | SEQPACKET, 132) | (INET | INET6, SEQPACKET, 0) => Self::IpSctp,
            (INET | INET6, ..) => Self::IpOther,
            (NETLINK, _, 0) => Self::NetlinkRoute,
            (NETLINK, _, 4) => Self::NetlinkSockDiag,
            (NETLINK, _, 6) => Self::NetlinkXfrm,
            (NETLINK, _, 7) => Self::NetlinkSelinux,
            (NETLINK, _, 9) => Self::NetlinkAudit,
            (NETLINK, _, 12) => Self::NetlinkNetfilter,
            (NETLINK, _, 15) => Self::NetlinkUevent,
            (NETLINK, _, 16) => Self::NetlinkGeneric,
            (NETLINK, _, 20) => Self::NetlinkRdma,
            (NETLINK, ..) => Self::NetlinkOther,
            (15, ..) => Self::Key,
            (17, ..) => Self::Packet,
            (21, ..) => Self::Rds,
            (24, ..) => Self::Pppox,
            (29, ..) => Self::Can,
            (30, ..) => Self::Tipc,
            (31, ..) => Self::Bluetooth,
            (33, ..) => Self::Rxrpc,
            (38, ..) => Self::Alg,
            (40, ..) => Self::Vsock,
            (43, ..) => Self::Smc,
            (44, ..) => Self::Xdp,
            _ => Self::OtherFamily,
        })
    }

    /// The interface that a socket option opens.
    #[inline]
    pub const fn of_socket_option(level: i32, name: i32) -> Option<Self> {
        const TCP_ULP: (i32, i32) = (6, 31);
        const IPV6_ADDRFORM: (i32, i32) = (41, 1);
        match (level, name) {
            TCP_ULP => Some(Self::TcpUlp),
            IPV6_ADDRFORM => Some(Self::AddressForm),
            _ => None,
        }
    }

    /// The interface that `clone` opens with these flags.
    #[inline]
    pub const fn of_clone(flags: u64) -> Option<Self> {
        const CLONE_NEWUSER: u64 = 0x1000_0000;
        match flags & CLONE_NEWUSER {
            0 => None,
            _ => Some(Self::UserNamespaces),
        }
    }

    /// The interface that an ioctl opens.
    #[inline]
    pub const fn of_ioctl(command: u32) -> Option<Self> {
        const TIOCSETD: u32 = 0x5423;
        match command {
            TIOCSETD => Some(Self::LineDisciplines),
            _ => None,
        }
    }

    /// The interface behind a new file that has no path, by the name that the kernel gives it.
    pub fn of_anonymous_file(name: &[u8]) -> Option<Self> {
        match name {
            b"[io_uring]" => Some(Self::IoUring),
            b"[userfaultfd]" => Some(Self::Userfaultfd),
            b"[secretmem]" => Some(Self::SecretMemory),
            _ => None,
        }
    }

    /// The error of a refusal: that of a kernel which lacks the interface or has it switched off, so that programs fall back.
    pub const fn errno(self) -> i32 {
        const EPERM: i32 = 1;
        const ENOENT: i32 = 2;
        const EACCES: i32 = 13;
        const ENOSYS: i32 = 38;
        const ENOPROTOOPT: i32 = 92;
        const EPROTONOSUPPORT: i32 = 93;
        const EAFNOSUPPORT: i32 = 97;
        match self {
            Self::UserNamespaces
            | Self::IoUring
            | Self::Userfaultfd
            | Self::SecretMemory
            | Self::LineDisciplines
            | Self::Autoload => EPERM,
            // Container runtimes and pam_keyinit tolerate no other.
            Self::Keyrings => ENOSYS,
            Self::PerfEvents => EACCES,
            Self::TcpUlp => ENOENT,
            Self::AddressForm => ENOPROTOOPT,
            Self::Alg => EAFNOSUPPORT,
            _ if self.is_unlabelled() => EAFNOSUPPORT,
            _ => EPROTONOSUPPORT,
        }
    }

    /// Whether the program with this path or name is known to try the interface and to go on without it. For the empty path, whether
    /// every program is.
    pub fn is_probed_by(self, path: &[u8]) -> bool {
        // An upgrade may have replaced the file.
        let path = path.strip_suffix(b" (deleted)").unwrap_or(path);
        let file = path.rsplit(|byte| *byte == b'/').next();
        PROBES.iter().any(|(interface, names)| {
            *interface == self
                && (names.is_empty() || names.split(' ').any(|it| Some(it.as_bytes()) == file))
        })
    }
}

/// The programs that try an interface and go on without it, separated by spaces. An empty list stands for every program.
const PROBES: &[(Interface, &str)] = &[
    // These are built on libuv.
    (
        Interface::IoUring,
        "node nodejs julia nvim cmake kresd pmproxy",
    ),
    (Interface::IoUring, "named dig host nslookup nsupdate rndc"),
    (Interface::IoUring, "mariadbd mysqld plocate"),
    // These give each session or container a keyring, if they can.
    (
        Interface::Keyrings,
        "sshd sshd-session login su sudo runuser",
    ),
    (
        Interface::Keyrings,
        "systemd systemd-executor runc:[2:INIT] crun",
    ),
    // OpenSSL tries it on every connection.
    (Interface::TcpUlp, ""),
    (Interface::NetlinkSockDiag, "ss"),
    (Interface::NetlinkGeneric, "dsictl"),
];

/// Whether the kernel loads this module on behalf of an interface that has been checked already: a socket's family or
/// protocol, or a cipher. It then needs no grant of [`Interface::Autoload`].
pub fn is_checked_module(alias: &[u8]) -> bool {
    let starts = |prefixes: &[&str]| prefixes.iter().any(|it| alias.starts_with(it.as_bytes()));
    // Through these two netlink protocols, the caller chooses among the modules of other interfaces.
    starts(&[
        "net-pf-",
        "bt-proto-",
        "can-proto-",
        "algif-",
        "crypto-",
        "cryptomgr",
    ]) && !starts(&["net-pf-16-proto-4-type-", "net-pf-16-proto-16-family-"])
}
