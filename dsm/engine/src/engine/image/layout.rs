// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The constants of the image format: magic numbers, sizes, limits and the kinds of section.

/// First bytes of an image; the last one is the format's version.
pub const MAGIC: [u8; 8] = *b"DSIPOL\0\x03";
/// The same of one whose rules have conditions.
pub const MAGIC_CONDITIONS: [u8; 8] = *b"DSIPOL\0\x04";
/// The same of one whose transitions have conditions.
pub const MAGIC_INSTANCES: [u8; 8] = *b"DSIPOL\0\x05";
/// The same of one that needs anything that version 6 adds.
pub const MAGIC_WORKLOADS: [u8; 8] = *b"DSIPOL\0\x06";
/// The same of one that requires encryption or closes the perimeter.
pub const MAGIC_NETWORK: [u8; 8] = *b"DSIPOL\0\x07";
/// The same of one that restricts the programs of a zone.
pub const MAGIC_PROGRAMS: [u8; 8] = *b"DSIPOL\0\x08";
/// The same of one that has container selectors.
pub const MAGIC_CONTAINERS: [u8; 8] = *b"DSIPOL\0\x09";
/// The same of one that has file rules, protocols, permissive zones, node limits, host names or resolvers.
pub const MAGIC_FILES: [u8; 8] = *b"DSIPOL\0\x0A";
/// The same of one that has a strict zone, a path to execute, or a rule with `sctp`.
pub const MAGIC_STRICT: [u8; 8] = *b"DSIPOL\0\x0B";
/// The same of one that has the [safe defaults](super::PolicyMeta::has_safe_defaults). It may have accounts.
pub const MAGIC_SAFE_DEFAULTS: [u8; 8] = *b"DSIPOL\0\x0C";
/// The newest version of the format that this release reads.
pub const FORMAT: u32 = 12;
/// Bytes of the header.
pub const HEADER_LEN: usize = 128;
/// Bytes of one section descriptor.
pub const DESCRIPTOR_LEN: usize = 16;
/// Sections, one of each kind, in the order of their kinds; that of conditions comes on top, and then those of instances
/// and of their names.
pub const SECTIONS: usize = 8;
/// Kind of the section of names, which is no table: bytes that the entries of [`Kind::Instance`] point into.
pub const NAMES: u32 = 11;
/// Kind of the last section of version 6, which is no table either: the bytes that each [`Text`](super::Text) points into.
pub const TEXTS: u32 = 15;
/// Kind of the section of file rules, which is a list of [`FileEntry`](super::FileEntry).
pub const FILES: u32 = 18;
/// Kind of the section that may follow it, which is a sorted list of [`NodeLimit`](super::NodeLimit).
pub const NODE_LIMITS: u32 = 19;
/// Kind of the first of two sections that may follow that, which is a sorted list of [`HostGrant`](super::HostGrant).
pub const HOST_GRANTS: u32 = 20;
/// Kind of the second, which is a sorted list of [`Resolver`](super::Resolver).
pub const RESOLVERS: u32 = 21;
/// Kind of the first of two sections that may follow those in version 12, which is a list of [`AccountRange`](super::AccountRange).
pub const ACCOUNTS: u32 = 22;
/// Kind of the second, which is a sorted list of [`ReservedPorts`](super::ReservedPorts).
pub const RESERVED_PORTS: u32 = 23;
/// Kind of the first of four sections that may follow those in version 12, which is a list of [`BroadEntry`](super::BroadEntry).
pub const BROAD_ENTRIES: u32 = 24;
/// Kind of the second, which is a sorted list of [`Anchor`](super::Anchor).
pub const ANCHORS: u32 = 25;
/// Kind of the third, which is a list of sets, each made of [`Span`](super::Span)s.
pub const SETS: u32 = 26;
/// Kind of the fourth, which has the [bit](super::filter_bit) of each address in the entries' networks.
pub const ADDRESS_FILTER: u32 = 27;

/// Where the first of so many sections starts.
pub const fn body(sections: usize) -> usize {
    HEADER_LEN + sections * DESCRIPTOR_LEN
}

/// Bytes of the largest image that the compiler writes, and that servers, managers and the module accept.
pub const MAX_LEN: usize = 32 << 20;
/// Largest logarithm of a section's number of buckets.
pub const MAX_BUCKET_BITS: u32 = 22;
/// Most entries that one bucket may hold: the bound of a look-up.
pub const MAX_BUCKET_LEN: u32 = 64;
/// The same in version 12 for the tables with an entry for each range of ports, where several long lists may share a bucket.
pub const MAX_PORT_BUCKET_LEN: u32 = 4096;

/// Kinds of section.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u32)]
pub enum Kind {
    /// (protocol, port prefix) → ScID of the socket.
    SocketLabel = 1,
    /// (subject, its node, target) → permissions.
    SocketPermission = 2,
    /// (sender, its node, receiver, its node) → permissions.
    NetworkPermission = 3,
    /// (parent, binary) → new ScID.
    Transition = 4,
    /// (node, ScID): the node may speak for the ScID; (0, ScID): only nodes that are named may.
    Hosting = 5,
    /// (subject, its node, target) → what it may do to processes of the target.
    ProcessPermission = 6,
    /// (subject, its node) → what of the machine it may use with its capabilities.
    SystemPermission = 7,
    /// (source, target, node of the one that is a zone, address prefix) → ports and permissions.
    OutsidePermission = 8,
    /// rule → when it holds, and whether it is enforced.
    Condition = 9,
    /// (parent, binary, unit or cgroup, user) → new ScID.
    Instance = 10,
    /// (sender, its node, receiver, its node) → ports and permissions.
    PortPermission = 12,
    /// (unit or cgroup, user, name of the program) → zone.
    Workload = 13,
    /// (subject, name of an AF_UNIX socket) → its owner and permissions.
    UnixPermission = 14,
    /// zone → which programs it may execute; (zone, SHA-256): it pins that program.
    Program = 16,
    /// (zone, position) → a container selector.
    Container = 17,
}

impl Kind {
    /// The kinds of version 5, in the order of their sections.
    pub const ALL: [Self; SECTIONS + 2] = [
        Self::SocketLabel,
        Self::SocketPermission,
        Self::NetworkPermission,
        Self::Transition,
        Self::Hosting,
        Self::ProcessPermission,
        Self::SystemPermission,
        Self::OutsidePermission,
        Self::Condition,
        Self::Instance,
    ];

    /// The most entries in one bucket, in an image of this version.
    #[inline(always)]
    pub const fn max_bucket_len(self, format: u32) -> u32 {
        match self {
            Self::OutsidePermission | Self::PortPermission if format >= 12 => MAX_PORT_BUCKET_LEN,
            _ => MAX_BUCKET_LEN,
        }
    }

    /// Whether rules of its entries may have conditions.
    pub(crate) const fn takes_conditions(self) -> bool {
        matches!(
            self,
            Self::SocketPermission
                | Self::NetworkPermission
                | Self::ProcessPermission
                | Self::SystemPermission
                | Self::OutsidePermission
                | Self::PortPermission
                | Self::UnixPermission
        )
    }
}
