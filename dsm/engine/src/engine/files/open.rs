// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Decides which checks an `open` needs. Most need none beyond the fast path, which knows only the file's position.

use super::super::machine::{MQUEUE, OVERLAY, PROC, TMPFS};
use super::operation::InodeMode;

/// What the module reads at every open.
#[derive(Clone, Copy, Debug)]
pub struct Open {
    /// The file's mode.
    pub mode: InodeMode,
    /// The file is opened for writing.
    pub writes: bool,
    /// Its file system is on a block device.
    pub has_disk: bool,
}

/// What the module also reads if the process is in a zone.
#[derive(Clone, Copy, Debug)]
pub struct OpenDetails {
    /// The magic number of the file system.
    pub magic: u64,
    /// The file system has no storage behind it, or only memory.
    pub has_no_storage: bool,
    /// The file is in use as swap space.
    pub is_swap: bool,
    /// The system call is `open_by_handle_at`.
    pub is_by_handle: bool,
    /// The process acts with other credentials than its own, as inside an overlay.
    pub has_lent_cred: bool,
}

/// A set of checks that are left after the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenChecks(pub u32);

impl OpenChecks {
    /// The open is allowed.
    pub const NONE: Self = Self(0);
    /// System permissions, and the rules for devices. Every set that is not empty includes them.
    pub const SYSTEM: Self = Self(1);
    /// The full check of the file rules.
    pub const RULES: Self = Self(2 | 1);
    /// Whether PID 1 may trust the file as a PID file.
    pub const PID_FILE: Self = Self(4 | 1);

    /// Whether it includes these checks.
    #[inline(always)]
    pub fn has(self, checks: Self) -> bool {
        self.0 & checks.0 == checks.0
    }
}

impl Open {
    /// The checks for a process that is in no zone: one of `default`, of DSI or of the kernel.
    #[inline(always)]
    pub fn outside_zones(self, is_init: bool) -> OpenChecks {
        match is_init {
            true => OpenChecks::PID_FILE,
            false if self.may_be_part_of_machine() => OpenChecks::SYSTEM,
            false => OpenChecks::NONE,
        }
    }

    /// The checks for a process in a zone. `position_allows` says whether the file's position is enough to allow the open.
    #[inline(always)]
    pub fn in_zone(
        self,
        details: OpenDetails,
        position_allows: impl FnOnce() -> bool,
    ) -> OpenChecks {
        if self.depends_on_more(details) || !position_allows() {
            return OpenChecks::RULES;
        }
        if !self.may_be_part_of_machine() {
            return OpenChecks::NONE;
        }
        // A rule for a directory above one of the kernel's file systems does not allow writing there.
        let is_kernels = details.has_no_storage && !matches!(details.magic, TMPFS | OVERLAY);
        match self.writes && is_kernels {
            true => OpenChecks::RULES,
            false => OpenChecks::SYSTEM,
        }
    }

    /// System permissions apply to devices, and to writing in the kernel's file systems, which have no disk.
    #[inline(always)]
    fn may_be_part_of_machine(self) -> bool {
        self.mode.is_device() || self.writes && !self.has_disk
    }

    /// Whether the verdict depends on more than the file's position.
    #[inline(always)]
    fn depends_on_more(self, details: OpenDetails) -> bool {
        (details.has_lent_cred | details.is_by_handle | details.is_swap)
            // A message queue is in a shared place even if its file system is not mounted.
            || matches!(details.magic, MQUEUE | PROC)
            || self.writes && self.mode.has_set_id_bit()
    }
}
