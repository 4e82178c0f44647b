// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Permissions of a process: on sockets, on other processes, and on the system.

use super::super::super::bytes::{array_at, u16_at, u32_at};
use super::super::super::ids::{ScId, SnId};
use super::super::super::interface::Interface;
use super::super::super::permission::{
    ProcessPermission, SocketPermission, SystemPermission, BY_USER, CHROOT, CLOSED, ENCRYPT,
    PERMISSIVE, SCTP_SOCKETS,
};
use super::super::layout::Kind;
use super::entry::{mask_fault, zone_fault, Entry};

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
        ProcessPermission::MASK | CLOSED
    } else {
        SocketPermission::MASK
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

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.subject)
            .or_else(|| zone_fault(4, self.target))
            .or_else(|| mask_fault(10, self.allow, self.deny, Self::MASK))
            .or_else(|| {
                (self.reserved != 0).then_some((14, "zero in reserved bytes", self.reserved as u64))
            })
    }
}

/// System permissions, or interfaces of the kernel.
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
    /// 0 for system permissions, or the [page](Interface::page) of the interfaces, which version 12 adds.
    pub page: u16,
    /// Rule id.
    pub rule: u32,
}

impl SystemEntry {
    /// The words of a key.
    #[inline(always)]
    pub const fn words(subject: ScId, node: SnId, page: u16) -> (u64, u64) {
        (
            subject.0 as u64,
            Kind::SystemPermission as u64 | (node.get() as u64) << 16 | (page as u64) << 32,
        )
    }

    /// Whether it grants one of these bits of page 0.
    #[inline(always)]
    pub const fn marks(&self, bits: u16) -> bool {
        self.page == 0 && self.allow & bits != 0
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
            page: u16_at(&e, 10),
            rule: u32_at(&e, 12),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.subject, self.node, self.page)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        let known = match self.page {
            0 => SystemPermission::MASK | CHROOT | ENCRYPT | PERMISSIVE | SCTP_SOCKETS | BY_USER,
            page => Interface::of_page(page).fold(0, |all, it| all | it.bit()),
        };
        zone_fault(0, self.subject)
            .or_else(|| (known == 0).then_some((10, "a known page", self.page as u64)))
            .or_else(|| mask_fault(6, self.allow, self.deny, known))
    }
}
