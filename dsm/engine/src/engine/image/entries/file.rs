// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! File rules: a zone's mode, or its access to one path. They are a sorted list of records, because the module arranges
//! them together with paths that are not in the image.

use super::super::super::bytes::{u32_at, u8_at};
use super::super::super::condition::CONDITIONAL;
use super::super::super::files::FileMode;
use super::super::super::ids::ScId;

/// What a [`FileEntry`] says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum FileRole {
    /// The zone may read and write the path, and other zones may not.
    Private = 1,
    /// The zone may read and write the path.
    Write = 2,
    /// The zone may read the path.
    Read = 3,
    /// The zone has `files="open"`.
    Open = 4,
    /// The zone has `files="audit"`.
    Audit = 5,
    /// The zone has `files="confined"`.
    Confined = 6,
    /// The zone has `files="strict-audit"`. This role and the later ones need version 11 of the image.
    StrictAudit = 7,
    /// The zone has `files="strict"`.
    Strict = 8,
    /// The zone may read and execute the path, even if a confined zone can write it.
    Execute = 9,
    /// A `<program>` of the zone has the path.
    Program = 10,
    /// Each account of the class may read and write what its uid owns below the path. Other zones may not.
    Own = 11,
}

impl FileRole {
    const ALL: [Self; 11] = [
        Self::Private,
        Self::Write,
        Self::Read,
        Self::Open,
        Self::Audit,
        Self::Confined,
        Self::StrictAudit,
        Self::Strict,
        Self::Execute,
        Self::Program,
        Self::Own,
    ];

    /// The roles that an attribute of `<files>` gives, each with the name of that attribute.
    pub const ATTRIBUTES: &'static [(Self, &'static str)] = &[
        (Self::Private, "private"),
        (Self::Write, "write"),
        (Self::Read, "read"),
        (Self::Execute, "execute"),
        (Self::Own, "own"),
    ];

    /// The role that sets a mode.
    pub const fn of(mode: FileMode) -> Self {
        match mode {
            FileMode::Open => Self::Open,
            FileMode::Audit => Self::Audit,
            FileMode::Confined => Self::Confined,
            FileMode::StrictAudit => Self::StrictAudit,
            FileMode::Strict => Self::Strict,
        }
    }

    /// The mode that it sets; `None` for the role of a path.
    #[inline]
    pub const fn mode(self) -> Option<FileMode> {
        match self {
            Self::Private
            | Self::Write
            | Self::Read
            | Self::Execute
            | Self::Program
            | Self::Own => None,
            Self::Open => Some(FileMode::Open),
            Self::Audit => Some(FileMode::Audit),
            Self::Confined => Some(FileMode::Confined),
            Self::StrictAudit => Some(FileMode::StrictAudit),
            Self::Strict => Some(FileMode::Strict),
        }
    }

    /// Whether an image with this role has version 11.
    pub const fn needs_version_11(self) -> bool {
        self as u8 >= Self::StrictAudit as u8
    }

    /// Whether the role closes the path to other zones.
    #[inline(always)]
    pub const fn closes(self) -> bool {
        matches!(self, Self::Private | Self::Own)
    }

    /// Whether the role lets its zone change the path. There is no wildcard arm, so that a new role
    /// does not compile until it is listed here.
    #[inline(always)]
    pub const fn grants_write(self) -> bool {
        match self {
            Self::Private | Self::Write | Self::Own => true,
            Self::Read | Self::Execute | Self::Program => false,
            Self::Open | Self::Audit | Self::Confined | Self::StrictAudit | Self::Strict => false,
        }
    }
}

/// A record of the section of file rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileEntry<'a> {
    /// The zone, or [`Self::EVERY_ZONE`].
    pub zone: ScId,
    /// What it says.
    pub role: FileRole,
    /// The path; empty for a mode.
    pub path: &'a [u8],
    /// Rule id, with the bit [`CONDITIONAL`] if the rule has a condition; 0 for a mode.
    pub rule: u32,
}

impl<'a> FileEntry<'a> {
    /// The zone of the mode that applies to all zones without one of their own.
    pub const EVERY_ZONE: ScId = ScId::KERNEL;
    /// Most records in an image.
    pub const MAX_COUNT: usize = 65_536;
    /// Bytes before the path.
    pub const HEAD_LEN: usize = 10;

    /// A record.
    pub const fn new(zone: ScId, role: FileRole, path: &'a [u8], rule: u32) -> Self {
        Self {
            zone,
            role,
            path,
            rule,
        }
    }

    /// The first record of these bytes, and the bytes that follow it.
    pub(crate) fn split_first(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (head, rest) = bytes.split_at_checked(Self::HEAD_LEN)?;
        let mut roles = FileRole::ALL.into_iter();
        let role = roles.find(|role| *role as u8 == u8_at(head, 8))?;
        let (path, rest) = rest.split_at_checked(u8_at(head, 9).into())?;
        Some((
            Self::new(ScId(u32_at(head, 0)), role, path, u32_at(head, 4)),
            rest,
        ))
    }

    /// The bytes before the path.
    pub fn head(&self) -> [u8; 10] {
        let ([a, b, c, d], [e, f, g, h]) = (self.zone.0.to_le_bytes(), self.rule.to_le_bytes());
        [
            a,
            b,
            c,
            d,
            e,
            f,
            g,
            h,
            self.role as u8,
            self.path.len() as u8,
        ]
    }

    /// Its place in the section, which rises strictly. A zone has at most one mode.
    pub fn order(&self) -> (&'a [u8], ScId, Option<FileRole>, u32) {
        let role = Some(self.role).filter(|role| role.mode().is_none());
        (self.path, self.zone, role, self.rule & !CONDITIONAL)
    }
}
