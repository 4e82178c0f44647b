// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Workloads: selectors that move a process from the default zone into another one when it executes a program, by its
//! unit, cgroup, user or the program's path. No file label is involved.
//!
//! The engine cannot resolve paths. It finds selectors by a path's last component, and the caller checks whether the
//! path leads to the program.

use super::bytes::{array_at, u32_at, u64_at};
use super::ids::ScId;
use super::image::{Entry, Kind, Text};
use super::instance::{Instance, Name, ANY_USER, MAX_NAME};
use super::policy::Policy;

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

/// The last component of a path.
pub fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)
}

impl WorkloadEntry {
    /// The hash by which a selector is found.
    pub fn hash_of(name: &[u8], path: &[u8]) -> u64 {
        Self::mix(Name::whole(name).hash(), file_name(path))
    }

    fn mix(name: u64, file_name: &[u8]) -> u64 {
        name ^ Name::whole(file_name).hash().rotate_left(32)
    }

    const fn words(hash: u64, user: u32) -> (u64, u64) {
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

/// The name, without its suffix, of the socket unit whose cgroup this is. A user or a unit can name the cgroups below its
/// own as it likes, so only slices may be above it.
pub fn socket_unit(cgroup: &[u8]) -> Option<&[u8]> {
    let mut levels = cgroup.rsplit(|byte| *byte == b'/');
    let stem = levels.next()?.strip_suffix(b".socket")?;
    levels
        .all(|level| level.is_empty() || level.ends_with(b".slice"))
        .then_some(stem)
}

/// A selector that matches a process, provided that its path leads to the process's program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selected<'a> {
    /// The zone that it selects the process for.
    pub zone: ScId,
    /// Rule id.
    pub rule: u32,
    /// Its path; empty if it has none.
    pub path: &'a [u8],
    /// Whether it has no other condition than the path, so that it matches whoever executes the program.
    pub by_path_alone: bool,
    /// Its precedence among the selectors that match this process: the highest wins.
    pub rank: u32,
}

impl<'a> Policy<'a> {
    /// The selector that decides the zone of a process in the default zone.
    ///
    /// `file_names` are the last components by which its program is known, and `is_program` says whether a path leads to
    /// the program. Precedence is that of transitions; of otherwise equal selectors, one with a path wins.
    pub fn workload(
        &self,
        who: &Instance<'_>,
        file_names: &[&[u8]],
        is_program: impl Fn(&[u8]) -> bool,
    ) -> Option<Selected<'a>> {
        let mut below = u32::MAX;
        loop {
            let selected = self.workload_below(who, file_names, below)?;
            if selected.path.is_empty() || is_program(selected.path) {
                return Some(selected);
            }
            below = selected.rank;
        }
    }

    /// One step of [`Self::workload`], for a caller that cannot resolve a path while it holds the policy: the matching
    /// selector with the highest rank below `below`.
    pub fn workload_below(
        &self,
        who: &Instance<'_>,
        file_names: &[&[u8]],
        below: u32,
    ) -> Option<Selected<'a>> {
        if !self.meta().has_workloads() {
            return None;
        }
        let (mut rank, mut best) = (0_u32, None);
        let mut probe = |name: &Name<'_>, hash: u64, user: u32, file: &[u8]| {
            let words = WorkloadEntry::words(WorkloadEntry::mix(hash, file), user);
            self.scan(&self.meta().workloads, words, |e: &WorkloadEntry| {
                let path = self.text(e.path);
                let matches =
                    e.key() == words && name.is(self.text(e.name)) && file_name(path) == file;
                if matches && rank < below {
                    best = Some(Selected {
                        zone: e.zone,
                        rule: e.rule,
                        path,
                        by_path_alone: e.name.len == 0 && e.user == ANY_USER,
                        rank,
                    });
                    rank = rank.wrapping_add(1);
                }
                false
            });
        };
        who.each_name(|name| {
            let hash = name.hash();
            let own = (who.user != ANY_USER).then_some(who.user);
            for user in [ANY_USER].into_iter().chain(own) {
                probe(&name, hash, user, b"");
                for file in file_names.iter().filter(|file| !file.is_empty()) {
                    probe(&name, hash, user, file);
                }
            }
        });
        best
    }

    /// The zone of the sockets that systemd creates for a socket unit, whose cgroup this is: the zone that selects the
    /// socket unit, or else the one that selects the service or template of the same name.
    pub fn socket_unit_zone(&self, cgroup: &[u8]) -> Option<ScId> {
        let stem = socket_unit(cgroup)?;
        // systemd prefixes names that could clash with the kernel's files.
        let stem = stem.strip_prefix(b"_").unwrap_or(stem);
        let template = stem.split(|byte| *byte == b'@').next().unwrap_or(stem);
        let by_name = |name: Name<'_>| {
            let words = WorkloadEntry::words(WorkloadEntry::mix(name.hash(), b""), ANY_USER);
            let mut zone = None;
            self.scan(&self.meta().workloads, words, |e: &WorkloadEntry| {
                if e.key() == words && e.path.len == 0 && name.is(self.text(e.name)) {
                    zone = Some(e.zone);
                }
                zone.is_some()
            });
            zone
        };
        let unit = Instance {
            cgroup,
            user: ANY_USER,
        };
        by_name(Name::of([stem, b".socket", b""]))
            .or_else(|| by_name(Name::of([stem, b".service", b""])))
            .or_else(|| by_name(Name::of([template, b"@*.service", b""])))
            .or_else(|| Some(self.workload_below(&unit, &[], u32::MAX)?.zone))
    }
}
