// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The policy image, versions 3 to 6: its layout. Normative together with `docs/policy-image.md`.
//!
//! An image is a header, eight section descriptors and eight hash tables (bucket index, then the entries sorted by
//! bucket), all little-endian; of a policy with conditions of permissions, which is what version 4 is for, there are nine,
//! eleven in version 5, of one with conditions of transitions, and fifteen in version 6, of one with workloads, ports between
//! zones or socket paths. Validation walks it once and accepts exactly one
//! spelling of each policy: padding is zero, sections lie back to back, entries are sorted, the flags say what is there. Afterwards look-ups need no
//! checks of meaning, and reads beyond the end are impossible (and would still be harmless).

use super::bytes::{array_at, u16_at, u32_at, u64_at, u8_at};
use super::condition::{ConditionEntry, CONDITIONAL};
use super::ids::{ScId, SnId};
use super::instance::{InstanceEntry, Name};
use super::outside::{OutsideEntry, Prefixes};
use super::policy::{Policy, Tuple, CHROOT, REQUEST};
use super::ports::PortEntry;
use super::unix::UnixEntry;
use super::workload::WorkloadEntry;
use core::fmt;

/// First bytes of an image; the last one is the format's version.
pub const MAGIC: [u8; 8] = *b"DSIPOL\0\x03";
/// The same of one whose rules have conditions.
pub const MAGIC_CONDITIONS: [u8; 8] = *b"DSIPOL\0\x04";
/// The same of one whose transitions have conditions.
pub const MAGIC_INSTANCES: [u8; 8] = *b"DSIPOL\0\x05";
/// The same of one that needs anything that version 6 adds.
pub const MAGIC_WORKLOADS: [u8; 8] = *b"DSIPOL\0\x06";
/// The newest version of the format that this release reads.
pub const FORMAT: u32 = 6;
/// Bytes of the header.
pub const HEADER_LEN: usize = 128;
/// Bytes of one section descriptor.
pub const DESCRIPTOR_LEN: usize = 16;
/// Sections, one of each kind, in the order of their kinds; that of conditions comes on top, and then those of instances
/// and of their names.
pub const SECTIONS: usize = 8;
/// Kind of the section of names, which is no table: bytes that the entries of [`Kind::Instance`] point into.
pub const NAMES: u32 = 11;
/// Kind of the last section of version 6, which is no table either: the bytes that each [`Text`] points into.
pub const TEXTS: u32 = 15;

/// Where the first of so many sections starts.
pub const fn body(sections: usize) -> usize {
    HEADER_LEN + sections * DESCRIPTOR_LEN
}

/// Bytes of the largest image that is accepted.
pub const MAX_LEN: usize = 64 << 20;
/// Largest logarithm of a section's number of buckets.
pub const MAX_BUCKET_BITS: u32 = 22;
/// Most entries that one bucket may hold: the bound of every look-up.
pub const MAX_BUCKET_LEN: u32 = 64;

/// Offsets of the header's fields.
pub mod header {
    /// `[u8; 8]`: [`MAGIC`](super::MAGIC).
    pub const MAGIC: usize = 0;
    /// `u32`: bytes of the whole image.
    pub const TOTAL_LEN: usize = 8;
    /// `u32`: bytes of the header.
    pub const HEADER_LEN: usize = 12;
    /// `u64`: version of the policy, 1 or more.
    pub const VERSION: usize = 16;
    /// `[u8; 16]`: UUID of the cluster that the policy is for.
    pub const CLUSTER: usize = 24;
    /// `[u8; 32]`: SHA-256 of the XML that it was compiled from.
    pub const SOURCE: usize = 40;
    /// `u32`: see [`flags`](super::flags).
    pub const FLAGS: usize = 72;
    /// `u32`: seed of the hash.
    pub const SEED: usize = 76;
    /// `u32`: rules of the document; the largest rule id.
    pub const RULES: usize = 80;
    /// `u32`: number of sections.
    pub const SECTIONS: usize = 84;
    /// `u32`: bit n is set if there is a socket label whose port prefix has n bits.
    pub const PORT_PREFIXES: usize = 88;
    /// Zero from here to the end of the header.
    pub const RESERVED: usize = 92;
}

/// Bits of the header's flags.
pub mod flags {
    /// Refusals are carried out; otherwise they are only audited.
    pub const ENFORCING: u32 = 1 << 0;
    /// What no rule names is allowed.
    pub const DEFAULT_ALLOW: u32 = 1 << 1;
    /// There are network permissions that name a source node.
    pub const SOURCE_NODES: u32 = 1 << 2;
    /// There are network permissions that name a target node.
    pub const TARGET_NODES: u32 = 1 << 3;
    /// There are network permissions that deny, by node or by address.
    pub const NETWORK_DENIES: u32 = 1 << 4;
    /// There are socket permissions that name a source node.
    pub const SOCKET_NODES: u32 = 1 << 5;
    /// Refused packets are answered with a rejection; otherwise they are dropped.
    pub const REJECT: u32 = 1 << 6;
    /// The module may be unloaded while the policy is enforcing.
    pub const UNLOAD: u32 = 1 << 7;
    /// Each TCP segment carries a label; otherwise those of the handshake do.
    pub const EVERY_PACKET: u32 = 1 << 8;
    /// The kernel's own sockets count as the default zone's; from version 6 on.
    pub const KERNEL_AS_DEFAULT: u32 = 1 << 9;
    /// All bits that are known.
    pub const KNOWN: u32 = (1 << 10) - 1;
}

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

    /// Whether rules of its entries may have conditions.
    pub(super) const fn takes_conditions(self) -> bool {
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

    /// Bytes of an entry.
    #[inline]
    pub const fn entry_len(self) -> usize {
        match self {
            Self::SocketLabel => SocketLabelEntry::LEN,
            Self::SocketPermission => SocketEntry::LEN,
            Self::NetworkPermission => NetworkEntry::LEN,
            Self::Transition => TransitionEntry::LEN,
            Self::Hosting => HostingEntry::LEN,
            Self::ProcessPermission => ProcessEntry::LEN,
            Self::SystemPermission => SystemEntry::LEN,
            Self::OutsidePermission => OutsideEntry::LEN,
            Self::Condition => ConditionEntry::LEN,
            Self::Instance => InstanceEntry::LEN,
            Self::PortPermission => PortEntry::LEN,
            Self::Workload => WorkloadEntry::LEN,
            Self::UnixPermission => UnixEntry::LEN,
        }
    }
}

/// The hash of a key, given as two words; few instructions, and the compiler checks the length of each bucket.
#[inline(always)]
pub const fn hash(seed: u32, a: u64, b: u64) -> u64 {
    let x = (a ^ seed as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let x = (x ^ (x >> 32) ^ b).wrapping_mul(0xD6E8_FEB8_6659_FD93);
    x ^ (x >> 32)
}

/// An entry of a section: a key, which says its bucket, and what it maps to.
pub trait Entry: Copy {
    /// Bytes.
    const LEN: usize;
    /// The section's kind.
    const KIND: Kind;
    /// Reads the entry that starts `at`.
    fn read(bytes: &[u8], at: usize) -> Self;
    /// The two words of the key that are hashed.
    fn key(&self) -> (u64, u64);
    /// Rule that it comes from, with the bit [`CONDITIONAL`] if that has conditions.
    fn rule(&self) -> u32;
    /// Place in the order of a bucket; strictly rising, but where instances have one key, whose names say which comes first.
    fn order(&self) -> (u64, u64, u32);
    /// What is wrong with its values: offset in the entry, what was expected, what was found.
    fn fault(&self) -> Option<(usize, &'static str, u64)>;
}

/// A name or path in the section of texts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Text {
    /// Where it starts in that section.
    pub offset: u32,
    /// Its bytes.
    pub len: u32,
}

impl Text {
    #[inline]
    pub(super) fn read(bytes: &[u8], at: usize) -> Self {
        Self {
            offset: u32_at(bytes, at),
            len: u32_at(bytes, at.wrapping_add(4)),
        }
    }

    /// Its bytes in an image whose texts start at `section`; empty if they are not there.
    pub(super) fn within(self, image: &[u8], section: u32) -> &[u8] {
        let start = (section as usize).wrapping_add(self.offset as usize);
        let text = image.get(start..start.wrapping_add(self.len as usize));
        text.unwrap_or_default()
    }
}

/// Socket label: the sockets bound to the ports of a prefix get a ScID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketLabelEntry {
    /// IP protocol number: 6 or 17.
    pub protocol: u8,
    /// Bits of `port` that count, from the top: 16 is one port, 0 all of them.
    pub prefix: u8,
    /// First port of the prefix.
    pub port: u16,
    /// ScID of the sockets.
    pub scid: ScId,
    /// Rule id.
    pub rule: u32,
}

/// The bits of a port that a prefix of so many bits keeps.
#[inline]
pub const fn port_mask(prefix: u8) -> u16 {
    match prefix {
        0 => 0,
        1..=16 => (0xFFFF_0000_u32 >> prefix) as u16,
        _ => 0xFFFF,
    }
}

impl SocketLabelEntry {
    /// The words of a key.
    #[inline]
    pub const fn words(protocol: u8, prefix: u8, port: u16) -> (u64, u64) {
        (
            (protocol as u64) << 32 | (prefix as u64) << 16 | port as u64,
            Kind::SocketLabel as u64,
        )
    }
}

impl Entry for SocketLabelEntry {
    const LEN: usize = 12;
    const KIND: Kind = Kind::SocketLabel;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 12] = array_at(bytes, at);
        Self {
            protocol: u8_at(&e, 0),
            prefix: u8_at(&e, 1),
            port: u16_at(&e, 2),
            scid: ScId(u32_at(&e, 4)),
            rule: u32_at(&e, 8),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.protocol, self.prefix, self.port)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, 0)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.protocol != 6 && self.protocol != 17 {
            return Some((0, "protocol 6 (TCP) or 17 (UDP)", self.protocol as u64));
        }
        if self.prefix > 16 {
            return Some((1, "a port prefix of 0 to 16 bits", self.prefix as u64));
        }
        if self.port & !port_mask(self.prefix) != 0 {
            return Some((2, "a port without bits below its prefix", self.port as u64));
        }
        zone_fault(4, self.scid)
    }
}

/// Socket permission.
pub type SocketEntry = AccessEntry<false>;
/// Process permission.
pub type ProcessEntry = AccessEntry<true>;

/// What processes of one ScID may do with sockets of another, or to its processes: two sections of one layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessEntry<const PROCESS: bool> {
    /// The process.
    pub subject: ScId,
    /// The socket, or the other process.
    pub target: ScId,
    /// Node of the process, or none for any.
    pub node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// Zero.
    pub reserved: u16,
    /// Rule id.
    pub rule: u32,
}

impl<const PROCESS: bool> AccessEntry<PROCESS> {
    /// The section's kind.
    const ACCESS: Kind = if PROCESS {
        Kind::ProcessPermission
    } else {
        Kind::SocketPermission
    };
    /// The permissions that it may name.
    const MASK: u16 = if PROCESS {
        super::policy::ProcessPermission::MASK
    } else {
        super::policy::SocketPermission::MASK
    };

    /// The words of a key.
    #[inline(always)]
    pub const fn words(subject: ScId, node: SnId, target: ScId) -> (u64, u64) {
        (
            subject.0 as u64 | (target.0 as u64) << 32,
            Self::ACCESS as u64 | (node.get() as u64) << 16,
        )
    }
}

impl<const PROCESS: bool> Entry for AccessEntry<PROCESS> {
    const LEN: usize = 20;
    const KIND: Kind = Self::ACCESS;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 20] = array_at(bytes, at);
        Self {
            subject: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            node: SnId::from_u16(u16_at(&e, 8)),
            allow: u16_at(&e, 10),
            deny: u16_at(&e, 12),
            reserved: u16_at(&e, 14),
            rule: u32_at(&e, 16),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.subject, self.node, self.target)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, self.rule & !CONDITIONAL)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.subject)
            .or_else(|| zone_fault(4, self.target))
            .or_else(|| mask_fault(10, self.allow, self.deny, Self::MASK))
            .or_else(|| {
                (self.reserved != 0).then_some((14, "reserved bytes of zero", self.reserved as u64))
            })
    }
}

/// Network permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkEntry {
    /// Source zone, or outside.
    pub source: ScId,
    /// Target zone, or outside.
    pub target: ScId,
    /// Node of the source, or none for any.
    pub source_node: SnId,
    /// Node of the target, or none for any.
    pub target_node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// Rule id.
    pub rule: u32,
}

impl NetworkEntry {
    /// The words of a key.
    #[inline(always)]
    pub const fn words(tuple: &Tuple) -> (u64, u64) {
        (
            tuple.source.0 as u64 | (tuple.target.0 as u64) << 32,
            Kind::NetworkPermission as u64
                | (tuple.source_node.get() as u64) << 16
                | (tuple.target_node.get() as u64) << 32,
        )
    }
}

impl Entry for NetworkEntry {
    const LEN: usize = 20;
    const KIND: Kind = Kind::NetworkPermission;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 20] = array_at(bytes, at);
        Self {
            source: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            source_node: SnId::from_u16(u16_at(&e, 8)),
            target_node: SnId::from_u16(u16_at(&e, 10)),
            allow: u16_at(&e, 12),
            deny: u16_at(&e, 14),
            rule: u32_at(&e, 16),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(&Tuple {
            source: self.source,
            source_node: self.source_node,
            target: self.target,
            target_node: self.target_node,
        })
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, self.rule & !CONDITIONAL)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.source.is_exempt() {
            return Some((0, "a ScID from 2, or outside", self.source.0 as u64));
        }
        if self.target.is_exempt() {
            return Some((4, "a ScID from 2, or outside", self.target.0 as u64));
        }
        if self.source == ScId::OUTSIDE && !self.source_node.is_none() {
            return Some((
                8,
                "no node for a source outside",
                self.source_node.get() as u64,
            ));
        }
        if self.target == ScId::OUTSIDE && !self.target_node.is_none() {
            return Some((
                10,
                "no node for a target outside",
                self.target_node.get() as u64,
            ));
        }
        mask_fault(
            12,
            self.allow,
            self.deny,
            super::policy::NetworkPermission::MASK | REQUEST,
        )
    }
}

/// Transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransitionEntry {
    /// ScID of the process before exec.
    pub parent: ScId,
    /// ScID of the binary.
    pub binary: ScId,
    /// ScID of the process after exec.
    pub new: ScId,
    /// Rule id.
    pub rule: u32,
}

impl TransitionEntry {
    /// The words of a key.
    #[inline]
    pub const fn words(parent: ScId, binary: ScId) -> (u64, u64) {
        (
            parent.0 as u64 | (binary.0 as u64) << 32,
            Kind::Transition as u64,
        )
    }
}

impl Entry for TransitionEntry {
    const LEN: usize = 16;
    const KIND: Kind = Kind::Transition;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 16] = array_at(bytes, at);
        Self {
            parent: ScId(u32_at(&e, 0)),
            binary: ScId(u32_at(&e, 4)),
            new: ScId(u32_at(&e, 8)),
            rule: u32_at(&e, 12),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.parent, self.binary)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, 0)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.parent)
            .or_else(|| zone_fault(4, self.binary))
            .or_else(|| zone_fault(8, self.new))
    }
}

/// Hosting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostingEntry {
    /// The ScID.
    pub scid: ScId,
    /// The node that may speak for it, or none for the mark that others may not.
    pub node: SnId,
    /// Zero.
    pub reserved: u16,
    /// Rule id.
    pub rule: u32,
}

impl HostingEntry {
    /// The words of a key.
    #[inline(always)]
    pub const fn words(node: SnId, scid: ScId) -> (u64, u64) {
        (
            scid.0 as u64,
            Kind::Hosting as u64 | (node.get() as u64) << 16,
        )
    }
}

impl Entry for HostingEntry {
    const LEN: usize = 12;
    const KIND: Kind = Kind::Hosting;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 12] = array_at(bytes, at);
        Self {
            scid: ScId(u32_at(&e, 0)),
            node: SnId::from_u16(u16_at(&e, 4)),
            reserved: u16_at(&e, 6),
            rule: u32_at(&e, 8),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.node, self.scid)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, 0)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.scid).or_else(|| {
            (self.reserved != 0).then_some((6, "reserved bytes of zero", self.reserved as u64))
        })
    }
}

/// System permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemEntry {
    /// The process.
    pub subject: ScId,
    /// Its node, or none for any.
    pub node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// Zero.
    pub reserved: u16,
    /// Rule id.
    pub rule: u32,
}

impl SystemEntry {
    /// The words of a key.
    #[inline(always)]
    pub const fn words(subject: ScId, node: SnId) -> (u64, u64) {
        (
            subject.0 as u64,
            Kind::SystemPermission as u64 | (node.get() as u64) << 16,
        )
    }
}

impl Entry for SystemEntry {
    const LEN: usize = 16;
    const KIND: Kind = Kind::SystemPermission;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 16] = array_at(bytes, at);
        Self {
            subject: ScId(u32_at(&e, 0)),
            node: SnId::from_u16(u16_at(&e, 4)),
            allow: u16_at(&e, 6),
            deny: u16_at(&e, 8),
            reserved: u16_at(&e, 10),
            rule: u32_at(&e, 12),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.subject, self.node)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, self.rule & !CONDITIONAL)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.subject)
            .or_else(|| {
                mask_fault(
                    6,
                    self.allow,
                    self.deny,
                    super::policy::SystemPermission::MASK | CHROOT,
                )
            })
            .or_else(|| {
                (self.reserved != 0).then_some((10, "reserved bytes of zero", self.reserved as u64))
            })
    }
}

pub(super) fn zone_fault(offset: usize, scid: ScId) -> Option<(usize, &'static str, u64)> {
    (!scid.is_zone()).then_some((offset, "a ScID from 2 to 4294967294", scid.0 as u64))
}

pub(super) fn mask_fault(
    offset: usize,
    allow: u16,
    deny: u16,
    known: u16,
) -> Option<(usize, &'static str, u64)> {
    if allow & !known != 0 {
        return Some((offset, "known permissions only", allow as u64));
    }
    if deny & !known != 0 {
        return Some((
            offset.wrapping_add(2),
            "known permissions only",
            deny as u64,
        ));
    }
    if allow | deny == 0 {
        return Some((offset, "at least one permission granted or denied", 0));
    }
    None
}

/// Where in the bytes an image is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageError {
    /// First byte of the faulty field.
    pub offset: usize,
    /// What should be there.
    pub expected: &'static str,
    /// What is there.
    pub found: u64,
}

impl fmt::Display for ImageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "policy image, byte {}: expected {}, found {}",
            self.offset, self.expected, self.found
        )
    }
}

impl core::error::Error for ImageError {}

/// Where a section's table lies. Offsets are from the start of the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) index: u32,
    pub(super) entries: u32,
    pub(super) count: u32,
    pub(super) mask: u32,
}

impl Table {
    pub(super) const EMPTY: Self = Self {
        index: 0,
        entries: 0,
        count: 0,
        mask: 0,
    };

    /// Offset of the first entry and number of entries of the bucket that a key belongs to.
    #[inline(always)]
    pub(super) fn bucket(&self, bytes: &[u8], bucket: u32, entry_len: usize) -> (usize, u32) {
        let at = (self.index as usize).wrapping_add((bucket as usize).wrapping_mul(4));
        let bounds: [u8; 8] = array_at(bytes, at);
        let (start, end) = (u32_at(&bounds, 0), u32_at(&bounds, 4));
        let first = (self.entries as usize).wrapping_add((start as usize).wrapping_mul(entry_len));
        // Validation has seen to the bound; kept here so that no look-up is ever longer, whatever the bytes.
        (first, end.wrapping_sub(start).min(MAX_BUCKET_LEN))
    }

    /// The bucket of a key.
    #[inline(always)]
    pub(super) const fn bucket_of(&self, seed: u32, words: (u64, u64)) -> u32 {
        hash(seed, words.0, words.1) as u32 & self.mask
    }
}

/// What validation learned of an image: all that a [`Policy`] needs besides the bytes. Only validation makes one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyMeta {
    pub(super) total_len: u32,
    pub(super) flags: u32,
    pub(super) seed: u32,
    pub(super) rules: u32,
    pub(super) port_prefixes: u32,
    pub(super) labels: Table,
    pub(super) sockets: Table,
    pub(super) networks: Table,
    pub(super) transitions: Table,
    pub(super) hostings: Table,
    pub(super) processes: Table,
    pub(super) systems: Table,
    pub(super) outsides: Table,
    pub(super) conditions: Table,
    pub(super) instances: Table,
    /// Where the names of instances start.
    pub(super) names: u32,
    pub(super) ports: Table,
    pub(super) workloads: Table,
    pub(super) unix: Table,
    /// Where the texts of workloads and socket paths start.
    pub(super) texts: u32,
    pub(super) format: u8,
    /// Whether some entry has the bit [`REQUEST`].
    pub(super) requests: bool,
    pub(super) outside_prefixes: Prefixes,
    pub(super) version: u64,
    pub(super) cluster: [u8; 16],
    pub(super) source: [u8; 32],
}

/// What stands in for a policy whose bytes are not those that were validated: nothing is named, nothing is allowed.
pub(super) static REFUSE_ALL: PolicyMeta = PolicyMeta {
    total_len: 0,
    flags: flags::ENFORCING,
    seed: 0,
    rules: 0,
    port_prefixes: 0,
    labels: Table::EMPTY,
    sockets: Table::EMPTY,
    networks: Table::EMPTY,
    transitions: Table::EMPTY,
    hostings: Table::EMPTY,
    processes: Table::EMPTY,
    systems: Table::EMPTY,
    outsides: Table::EMPTY,
    conditions: Table::EMPTY,
    instances: Table::EMPTY,
    names: 0,
    ports: Table::EMPTY,
    workloads: Table::EMPTY,
    unix: Table::EMPTY,
    texts: 0,
    format: 3,
    requests: false,
    outside_prefixes: Prefixes::NONE,
    version: 0,
    cluster: [0; 16],
    source: [0; 32],
};

impl PolicyMeta {
    /// Bytes of the image.
    pub const fn len(&self) -> usize {
        self.total_len as usize
    }

    /// Never true of a validated image; here because `len` is.
    pub const fn is_empty(&self) -> bool {
        self.total_len == 0
    }

    /// Version of the policy.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// UUID of the cluster that the policy is for.
    pub const fn cluster(&self) -> &[u8; 16] {
        &self.cluster
    }

    /// SHA-256 of the XML that it was compiled from.
    pub const fn source_sha256(&self) -> &[u8; 32] {
        &self.source
    }

    /// Whether refusals are carried out.
    pub const fn enforcing(&self) -> bool {
        self.flags & flags::ENFORCING != 0
    }

    /// Whether what no rule names is allowed.
    pub const fn default_allow(&self) -> bool {
        self.flags & flags::DEFAULT_ALLOW != 0
    }

    /// Whether a refused packet is answered with a rejection; otherwise it is dropped.
    pub const fn reject(&self) -> bool {
        self.flags & flags::REJECT != 0
    }

    /// Whether the module may be unloaded while this policy is in force: always while it is permissive.
    pub const fn unload(&self) -> bool {
        self.flags & flags::UNLOAD != 0 || !self.enforcing()
    }

    /// Whether each TCP segment carries a label; otherwise those of the handshake do.
    pub const fn every_packet(&self) -> bool {
        self.flags & flags::EVERY_PACKET != 0
    }

    /// Whether some transition depends on whose the process is.
    pub const fn asks_whose(&self) -> bool {
        self.instances.count != 0
    }

    /// Version of the image's format: the oldest that can hold this policy.
    pub const fn format(&self) -> u32 {
        self.format as u32
    }

    /// Whether the policy selects processes for zones by itself.
    pub const fn has_workloads(&self) -> bool {
        self.workloads.count != 0
    }

    /// Whether some permission between two zones depends on ports.
    #[inline(always)]
    pub const fn has_port_rules(&self) -> bool {
        self.ports.count != 0
    }

    /// Whether it matters that a datagram is a reply.
    #[inline(always)]
    pub const fn has_requests(&self) -> bool {
        self.requests
    }

    /// Whether the kernel's own sockets count as the default zone's; otherwise they are exempt.
    pub const fn kernel_as_default(&self) -> bool {
        self.flags & flags::KERNEL_AS_DEFAULT != 0
    }

    /// Rules of the document.
    pub const fn rules(&self) -> u32 {
        self.rules
    }
}

/// An image that has been validated, with its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Image<'a> {
    bytes: &'a [u8],
    meta: PolicyMeta,
}

impl<'a> Image<'a> {
    /// Checks every byte once. O(length); may run long on a large image, so not under a lock.
    pub fn validate(bytes: &'a [u8]) -> Result<Self, ImageError> {
        super::validate::validate(bytes).map(|meta| Self { bytes, meta })
    }

    /// The image again, from the same bytes and the [`Self::meta`] that their validation gave.
    pub const fn from_validated(bytes: &'a [u8], meta: PolicyMeta) -> Self {
        Self { bytes, meta }
    }

    /// What to keep beside the bytes, for [`Policy::from_validated`].
    pub const fn meta(&self) -> PolicyMeta {
        self.meta
    }

    /// The view that answers questions.
    pub fn policy(&self) -> Policy<'_> {
        Policy::from_validated(self.bytes, &self.meta)
    }

    /// All entries of a kind, in image order; for tools and tests.
    pub fn entries<E: Entry + 'a>(&self) -> impl Iterator<Item = E> + 'a {
        let bytes = self.bytes;
        let table = match E::KIND {
            Kind::SocketLabel => self.meta.labels,
            Kind::SocketPermission => self.meta.sockets,
            Kind::NetworkPermission => self.meta.networks,
            Kind::Transition => self.meta.transitions,
            Kind::Hosting => self.meta.hostings,
            Kind::ProcessPermission => self.meta.processes,
            Kind::SystemPermission => self.meta.systems,
            Kind::OutsidePermission => self.meta.outsides,
            Kind::Condition => self.meta.conditions,
            Kind::Instance => self.meta.instances,
            Kind::PortPermission => self.meta.ports,
            Kind::Workload => self.meta.workloads,
            Kind::UnixPermission => self.meta.unix,
        };
        (0..table.count).map(move |n| E::read(bytes, entry_at::<E>(&table, n)))
    }

    /// A name or path that an entry refers to.
    pub fn text(&self, text: Text) -> &'a [u8] {
        text.within(self.bytes, self.meta.texts)
    }

    /// The name of an instance.
    pub fn name(&self, entry: &InstanceEntry) -> &'a [u8] {
        name_of(self.bytes, self.meta.names, entry)
    }
}

/// The name of an instance; empty, were it not there.
pub(super) fn name_of<'a>(bytes: &'a [u8], names: u32, entry: &InstanceEntry) -> &'a [u8] {
    let start = (names as usize).wrapping_add(entry.name as usize);
    let name = bytes.get(start..start.wrapping_add(entry.len as usize));
    name.unwrap_or_default()
}

/// Where the `n`th entry of a table starts.
pub(super) fn entry_at<E: Entry>(table: &Table, n: u32) -> usize {
    (table.entries as usize).wrapping_add((n as usize).wrapping_mul(E::LEN))
}
