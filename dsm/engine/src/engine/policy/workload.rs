// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the workload selector that matches a process or a socket unit.

use super::super::ids::{ScId, SnId};
use super::super::image::{Entry, WorkloadEntry};
use super::super::instance::{Instance, Name, ANY_USER};
use super::super::permission::{BY_USER, CHROOT};
use super::super::workload::{file_name, socket_unit, user_slice, Selected};
use super::Policy;

impl<'a> Policy<'a> {
    /// Whether a `<zone>` declares this ScID. Only the short form grants `chroot` by itself.
    pub fn is_short_form_zone(&self, zone: ScId, node: SnId) -> bool {
        self.find_system(zone, node, CHROOT).is_granted()
    }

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
        let mut take = |selected: Selected<'a>| {
            if rank < below {
                best = Some(Selected { rank, ..selected });
                rank = rank.wrapping_add(1);
            }
        };
        let mut probe = |name: &Name<'_>, hash: u64, user: u32, file: &[u8]| {
            // An account ranks just below a selector for its user.
            if user != ANY_USER && file.is_empty() && name.is(b"") {
                self.account(user).map(&mut take);
            }
            let words = WorkloadEntry::words(WorkloadEntry::mix(hash, file), user);
            self.each_workload(words, |e| {
                let path = self.text(e.path);
                let matches = name.is(self.text(e.name)) && file_name(path) == file;
                if matches {
                    take(Selected {
                        zone: e.zone,
                        rule: e.rule,
                        path,
                        by_path_alone: e.name.len == 0 && e.user == ANY_USER,
                        has_cgroup: e.name.len != 0,
                        rank: 0,
                    });
                }
            });
        };
        // Root's processes in another user's slice set that user's session up, which takes the rights of the default zone.
        let skipped = user_slice(who.cgroup).filter(|_| who.user == 0);
        who.each_name(|name| {
            if skipped.is_some_and(|slice| name.is(slice)) {
                return;
            }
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

    fn account(&self, user: u32) -> Option<Selected<'a>> {
        let mut ranges = self.meta().accounts().ranges();
        let (zone, rule) = ranges.find_map(|it| Some((it.zone_of(user)?, it.rule)))?;
        Some(Selected {
            zone,
            rule,
            path: b"",
            by_path_alone: false,
            has_cgroup: false,
            rank: 0,
        })
    }

    /// The zone that a process in `default` enters when it takes the uid in `who` for good, without executing a program.
    ///
    /// A selector that matches root in the same cgroup does not count. It is for a whole service, whose main process has
    /// the sockets.
    pub fn zone_of_new_user(&self, who: &Instance<'_>) -> Option<ScId> {
        let zone = |who: &Instance<'_>| Some(self.workload_below(who, &[], u32::MAX)?.zone);
        zone(who).filter(|found| {
            self.has_mark(*found, BY_USER) && zone(&Instance { user: 0, ..*who }) != Some(*found)
        })
    }

    /// Calls `f` with each selector of a key that applies on this node. Those that name nodes come last, and so win.
    fn each_workload(&self, words: (u64, u64), mut f: impl FnMut(&WorkloadEntry)) {
        let limits = self.meta().has_node_limits();
        for is_limited in [false].into_iter().chain(limits.then_some(true)) {
            self.scan(&self.meta().workloads, words, |e: &WorkloadEntry| {
                let is_due =
                    || self.has_node_limits(e.rule) == is_limited && self.applies_here(e.rule);
                if e.key() == words && (!limits || is_due()) {
                    f(e);
                }
                false
            });
        }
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
            self.each_workload(words, |e| {
                if e.path.len == 0 && name.is(self.text(e.name)) {
                    zone = Some(e.zone);
                }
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
