// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which files a quarantine closes to the other zones: those that an intruder in the quarantined zone could have changed.

use super::super::ids::ScId;
use super::super::image::FileRole;
use super::areas::SYSTEM;
use super::decide::{Object, Owner};
use super::tree::{Location, Tree, PRIVATE, WRITTEN};
use super::trie::Memory;

/// Directories that hold the files of many services, beside those of [`SYSTEM`].
const COMMON: &[&str] = &[
    "/",
    "/home",
    "/run",
    "/tmp",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/sbin",
    "/usr/share",
    "/var",
    "/var/cache",
    "/var/lib",
    "/var/log",
    "/var/tmp",
];

/// Directories in which any file may be one that all zones need.
const NEEDED: &[&str] = &["/dev/", "/etc/", "/proc/", "/sys/"];

/// Whether a quarantine closes a zone's `write` path. Closing one of the system's would stop the other zones too.
pub(super) fn is_closable(path: &[u8]) -> bool {
    let mut common = SYSTEM.iter().chain(COMMON);
    let is_needed = |directory: &&str| {
        let directory = directory.as_bytes();
        path.starts_with(directory) || directory.strip_suffix(b"/") == Some(path)
    };
    !common.any(|directory| directory.as_bytes() == path) && !NEEDED.iter().any(is_needed)
}

impl<M: Memory> Tree<M> {
    /// The quarantined zone because of which `zone` may not use a file. That is `zone` itself, or one that can write the
    /// file by a path which is closer to it than any by which `zone` can, and than any private path of a third zone.
    pub fn quarantined_writer(
        &self,
        zone: ScId,
        at: &impl Location,
        object: &impl Object,
        is_quarantined: impl Fn(ScId) -> bool,
    ) -> Option<ScId> {
        if is_quarantined(zone) {
            return Some(zone);
        }
        let class = self.accounts.class_of(zone);
        let mut found = None;
        at.each_name(|name| {
            for (number, node) in self
                .nodes
                .upward(name.node)
                .filter(|(_, node)| node.has_grants)
            {
                let mut grants = self.marks.children(number, class.0.into());
                if grants.any(|(_, mark)| matches!(mark.role, FileRole::Private | FileRole::Write))
                {
                    return;
                }
                let marks = self.marks.children(number, PRIVATE);
                let marks = marks.chain(self.marks.children(number, WRITTEN));
                let mut writers = marks.filter_map(|(_, mark)| match mark.role {
                    FileRole::Own => match object.owner(name.is_exact && name.node == number) {
                        Owner::User(user) => self.accounts.zone_of(user),
                        Owner::Everybody | Owner::Nobody => None,
                    },
                    _ => Some(mark.zone),
                });
                if let Some(writer) = writers.find(|writer| is_quarantined(*writer)) {
                    found = Some(writer);
                    return;
                }
                if node.is_private {
                    return;
                }
            }
        });
        found
    }
}
