// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Classifies operations on a file by what they change. Modes and ioctl numbers are part of Linux's user-space interface, and
//! are the same on x86_64 and arm64.

use super::resolve::ACCOUNTS;

/// A file's type and permission bits, as in `st_mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InodeMode(pub u32);

impl InodeMode {
    const TYPE: u32 = 0o17_0000;
    const SET_UID: u32 = 0o4000;
    const SET_GID: u32 = 0o2000;
    const GROUP_EXECUTES: u32 = 0o10;

    /// Whether it is a regular file.
    #[inline(always)]
    pub fn is_regular(self) -> bool {
        self.0 & Self::TYPE == 0o10_0000
    }

    /// Whether it is a directory.
    #[inline(always)]
    pub fn is_directory(self) -> bool {
        self.0 & Self::TYPE == 0o04_0000
    }

    /// Whether it is a character or block device.
    #[inline(always)]
    pub fn is_device(self) -> bool {
        matches!(self.0 & Self::TYPE, 0o02_0000 | 0o06_0000)
    }

    /// Whether either set-id bit is set, with or without an effect.
    #[inline(always)]
    pub fn has_set_id_bit(self) -> bool {
        self.0 & (Self::SET_UID | Self::SET_GID) != 0
    }

    /// Whether a regular file with these permission bits runs as its owner or its group.
    #[inline(always)]
    pub fn is_set_id(self) -> bool {
        const AS_GROUP: u32 = InodeMode::SET_GID | InodeMode::GROUP_EXECUTES;
        self.0 & Self::SET_UID != 0 || self.0 & AS_GROUP == AS_GROUP
    }
}

/// What an operation does to an existing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Changes the file's data, size or times.
    Content,
    /// Changes the file's group, mode or other attributes.
    Attributes,
    /// Gives the file to another uid.
    Owner,
    /// Makes the file a set-id program, or gives it capabilities.
    SetId,
    /// Creates or deletes a btrfs snapshot in the directory. A snapshot exposes copies of files
    /// from elsewhere.
    Snapshot,
    /// Sends a command (ioctl) to a device.
    Command,
    /// Removes the file.
    Removal,
}

impl Change {
    /// What setting an ACL does. It can add the group's permission to execute, which completes a set-group-ID program.
    #[inline]
    pub fn of_acl(file: InodeMode) -> Self {
        match file.is_regular() && file.0 & InodeMode::SET_GID != 0 {
            true => Self::SetId,
            false => Self::Attributes,
        }
    }

    /// What an ioctl does, or `None` if it changes nothing that file rules protect. An ioctl needs no descriptor that is open
    /// for writing, and passes no other hook, so an unknown one counts as a change.
    #[inline]
    pub fn of_ioctl(file: InodeMode, command: u32) -> Option<Self> {
        use ioctl::*;
        match command {
            _ if !file.is_regular() && !file.is_directory() && !file.is_device() => None,
            // Programs use these on any descriptor, for example to find out whether it is a terminal.
            FIOASYNC | FIOCLEX | FIONBIO | FIONCLEX | FIONREAD => None,
            TCGETS | TCGETS2 | TIOCGPGRP | TIOCGWINSZ => None,
            _ if file.is_device() => Some(Self::Command),
            // These only read, although their numbers do not say so.
            BTRFS_DEV_INFO | BTRFS_INO_LOOKUP | BTRFS_INO_LOOKUP_USER | BTRFS_SPACE_INFO => None,
            FIBMAP | FIGETBSZ | FIOQSIZE | FIEMAP | MEASURE_VERITY | READ_VERITY_METADATA => None,
            GET_ENCRYPTION_KEY_STATUS | GET_ENCRYPTION_POLICY | GET_ENCRYPTION_POLICY_EX => None,
            BTRFS_SNAP_CREATE | BTRFS_SNAP_CREATE_V2 => Some(Self::Snapshot),
            BTRFS_SNAP_DESTROY | BTRFS_SNAP_DESTROY_V2 => Some(Self::Snapshot),
            // This one writes, although its number says that it reads.
            SET_ENCRYPTION_POLICY => Some(Self::Attributes),
            _ if command & DIRECTION == READS => None,
            _ => Some(Self::Attributes),
        }
    }
}

/// The kernel's names, without `FS_IOC_` and `_IOC`.
mod ioctl {
    pub(super) const DIRECTION: u32 = 0xC000_0000;
    pub(super) const READS: u32 = 0x8000_0000;

    pub(super) const FIOASYNC: u32 = 0x0000_5452;
    pub(super) const FIOCLEX: u32 = 0x0000_5451;
    pub(super) const FIONBIO: u32 = 0x0000_5421;
    pub(super) const FIONCLEX: u32 = 0x0000_5450;
    pub(super) const FIONREAD: u32 = 0x0000_541B;
    pub(super) const TCGETS: u32 = 0x0000_5401;
    pub(super) const TCGETS2: u32 = 0x802C_542A;
    pub(super) const TIOCGPGRP: u32 = 0x0000_540F;
    pub(super) const TIOCGWINSZ: u32 = 0x0000_5413;
    pub(super) const BTRFS_DEV_INFO: u32 = 0xD000_941E;
    pub(super) const BTRFS_INO_LOOKUP: u32 = 0xD000_9412;
    pub(super) const BTRFS_INO_LOOKUP_USER: u32 = 0xD000_943E;
    pub(super) const BTRFS_SPACE_INFO: u32 = 0xC010_9414;
    pub(super) const FIBMAP: u32 = 0x0000_0001;
    pub(super) const FIGETBSZ: u32 = 0x0000_0002;
    pub(super) const FIOQSIZE: u32 = 0x0000_5460;
    pub(super) const FIEMAP: u32 = 0xC020_660B;
    pub(super) const GET_ENCRYPTION_KEY_STATUS: u32 = 0xC080_661A;
    pub(super) const GET_ENCRYPTION_POLICY: u32 = 0x400C_6615;
    pub(super) const GET_ENCRYPTION_POLICY_EX: u32 = 0xC009_6616;
    pub(super) const MEASURE_VERITY: u32 = 0xC004_6686;
    pub(super) const READ_VERITY_METADATA: u32 = 0xC028_6687;
    pub(super) const BTRFS_SNAP_CREATE: u32 = 0x5000_9401;
    pub(super) const BTRFS_SNAP_CREATE_V2: u32 = 0x5000_9417;
    pub(super) const BTRFS_SNAP_DESTROY: u32 = 0x5000_940F;
    pub(super) const BTRFS_SNAP_DESTROY_V2: u32 = 0x5000_943F;
    pub(super) const SET_ENCRYPTION_POLICY: u32 = 0x800C_6613;
}

/// A request to change a file's attributes, as by `chmod`, `chown`, `truncate` or `utimes`.
#[derive(Clone, Copy, Debug)]
pub struct NewAttributes {
    /// The file's present mode.
    pub old_mode: InodeMode,
    /// The file's present owner.
    pub old_user: u32,
    /// The new permission bits.
    pub mode: Option<InodeMode>,
    /// The new owner.
    pub user: Option<u32>,
    /// It sets the group.
    pub sets_group: bool,
    /// It sets the size.
    pub sets_size: bool,
    /// The kernel forces it, to remove set-id bits.
    pub is_forced: bool,
    /// It comes through a descriptor that is open for writing.
    pub is_by_writer: bool,
}

impl NewAttributes {
    /// Whether it can open the file to other users.
    #[inline]
    pub fn changes_access(&self) -> bool {
        self.mode.is_some() || self.user.is_some() || self.sets_group
    }

    /// What it does, or `None` if it needs no check.
    #[inline]
    pub fn change(&self) -> Option<Change> {
        // The kernel also forces the removal of set-id bits together with a truncation, which must be checked. A writer was
        // checked when it opened the file.
        if self.is_forced && !self.sets_size || self.is_by_writer {
            None
        } else if self.old_mode.is_regular() && self.mode.is_some_and(InodeMode::is_set_id) {
            Some(Change::SetId)
        } else if self.user.is_some_and(|user| user != self.old_user) {
            Some(Change::Owner)
        } else if self.changes_access() {
            Some(Change::Attributes)
        } else {
            Some(Change::Content)
        }
    }
}

/// Whether a rename can change where a listed path or a home directory is. Renaming a regular file does so only if it
/// replaces a symbolic link, or the list of accounts.
#[inline]
pub fn may_redirect(source: InodeMode, replaces_link: bool, new_name: &[u8]) -> bool {
    let accounts = ACCOUNTS.to_bytes().rsplit(|byte| *byte == b'/').next();
    !source.is_regular() || replaces_link || Some(new_name) == accounts
}
