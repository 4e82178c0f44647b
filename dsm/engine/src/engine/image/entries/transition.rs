// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Transitions, which change a process's ScID at exec: unconditional ones, and those limited to a unit, cgroup or user.

use super::super::super::bytes::{array_at, u32_at, u64_at};
use super::super::super::ids::ScId;
use super::super::super::instance::{ANY_USER, MAX_NAME};
use super::super::layout::Kind;
use super::entry::{zone_fault, Entry};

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

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.parent)
            .or_else(|| zone_fault(4, self.binary))
            .or_else(|| zone_fault(8, self.new))
    }
}

/// A transition with a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceEntry {
    /// ScID of the process before exec.
    pub parent: ScId,
    /// ScID of the binary.
    pub binary: ScId,
    /// ScID of the process after exec.
    pub new: ScId,
    /// Real uid of the process, or [`ANY_USER`].
    pub user: u32,
    /// [`Name::hash`](super::super::super::instance::Name::hash) of the name.
    pub hash: u64,
    /// Where the name starts in the section of names.
    pub name: u32,
    /// Bytes of the name; 0: whatever the cgroup.
    pub len: u32,
    /// Rule id.
    pub rule: u32,
}

impl InstanceEntry {
    /// The words of a key.
    #[inline]
    pub const fn words(parent: ScId, binary: ScId, hash: u64, user: u32) -> (u64, u64) {
        (
            (parent.0 as u64 | (binary.0 as u64) << 32) ^ hash,
            Kind::Instance as u64 | (user as u64) << 32,
        )
    }

    /// What tells it from others of its key, in the order in which they stand. `name` is its own.
    pub const fn told_apart_by<'n>(&self, name: &'n [u8]) -> (u32, u32, &'n [u8]) {
        (self.parent.0, self.binary.0, name)
    }
}

impl Entry for InstanceEntry {
    const LEN: usize = 36;
    const KIND: Kind = Kind::Instance;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 36] = array_at(bytes, at);
        Self {
            parent: ScId(u32_at(&e, 0)),
            binary: ScId(u32_at(&e, 4)),
            new: ScId(u32_at(&e, 8)),
            user: u32_at(&e, 12),
            hash: u64_at(&e, 16),
            name: u32_at(&e, 24),
            len: u32_at(&e, 28),
            rule: u32_at(&e, 32),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.parent, self.binary, self.hash, self.user)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.len as usize > MAX_NAME {
            return Some((28, "a name of at most 512 bytes", self.len as u64));
        }
        if self.len == 0 && self.user == ANY_USER {
            return Some((12, "a name or a user", self.user as u64));
        }
        zone_fault(0, self.parent)
            .or_else(|| zone_fault(4, self.binary))
            .or_else(|| zone_fault(8, self.new))
    }
}

/// The name of an instance; empty, were it not there.
pub(crate) fn name_of<'a>(bytes: &'a [u8], names: u32, entry: &InstanceEntry) -> &'a [u8] {
    let start = (names as usize).wrapping_add(entry.name as usize);
    let name = bytes.get(start..start.wrapping_add(entry.len as usize));
    name.unwrap_or_default()
}
