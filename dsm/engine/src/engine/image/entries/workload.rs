// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Workload selectors, which assign a zone by unit, cgroup, user or program path.

use super::super::super::bytes::{array_at, u32_at, u64_at};
use super::super::super::ids::ScId;
use super::super::super::instance::{Name, ANY_USER, MAX_NAME};
use super::super::super::workload::file_name;
use super::super::layout::Kind;
use super::entry::{Entry, Text};

/// A workload selector. All of its conditions must match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkloadEntry {
    /// The zone of the processes that it selects.
    pub zone: ScId,
    /// Their real uid, or [`ANY_USER`].
    pub user: u32,
    /// [`WorkloadEntry::hash_of`] its name and path.
    pub hash: u64,
    /// Their unit, template or cgroup; empty for any.
    pub name: Text,
    /// The absolute path of their program; empty for any.
    pub path: Text,
    /// Rule id.
    pub rule: u32,
}

impl WorkloadEntry {
    /// The hash by which a selector is found.
    pub fn hash_of(name: &[u8], path: &[u8]) -> u64 {
        Self::mix(Name::whole(name).hash(), file_name(path))
    }

    pub(crate) fn mix(name: u64, file_name: &[u8]) -> u64 {
        name ^ Name::whole(file_name).hash().rotate_left(32)
    }

    pub(crate) const fn words(hash: u64, user: u32) -> (u64, u64) {
        (hash, Kind::Workload as u64 | (user as u64) << 32)
    }
}

impl Entry for WorkloadEntry {
    const LEN: usize = 36;
    const KIND: Kind = Kind::Workload;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 36] = array_at(bytes, at);
        Self {
            zone: ScId(u32_at(&e, 0)),
            user: u32_at(&e, 4),
            hash: u64_at(&e, 8),
            name: Text::read(&e, 16),
            path: Text::read(&e, 24),
            rule: u32_at(&e, 32),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.hash, self.user)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, self.rule)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if !self.zone.is_zone() {
            return Some((0, "a ScID from 2 to 4294967294", self.zone.0 as u64));
        }
        if self.name.len as usize > MAX_NAME {
            return Some((20, "a name of at most 512 bytes", self.name.len as u64));
        }
        if self.path.len as usize > MAX_NAME {
            return Some((28, "a path of at most 512 bytes", self.path.len as u64));
        }
        (self.name.len == 0 && self.path.len == 0 && self.user == ANY_USER).then_some((
            4,
            "a name, a path or a user",
            self.user as u64,
        ))
    }
}
