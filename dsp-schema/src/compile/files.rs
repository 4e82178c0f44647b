// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the image's entries for file modes and file rules.

use crate::policy::Policy;
use dsi_engine::files::FileMode;
use dsi_engine::image::{FileEntry, FileRole};

/// The entries in the image's order. A policy whose zones are all open and have no rules has none.
pub(super) fn entries(policy: &Policy) -> Vec<FileEntry<'_>> {
    let general = policy.general_file_mode();
    let every = (general != FileMode::Open).then_some((FileEntry::EVERY_ZONE, general));
    let own = policy.file_modes.iter().map(|(zone, mode)| (*zone, *mode));
    let modes = every
        .into_iter()
        .chain(own.filter(|(_, it)| *it != general));
    let modes = modes.map(|(zone, mode)| FileEntry::new(zone, FileRole::of(mode), b"", 0));
    let paths = policy
        .listed_paths()
        .map(|(rule, zone, it)| FileEntry::new(zone, it.role, it.path.as_bytes(), rule.number()));
    let mut entries: Vec<_> = modes.chain(paths).collect();
    entries.sort_by_key(FileEntry::order);
    entries.dedup();
    entries
}
