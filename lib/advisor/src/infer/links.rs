// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the data that symbolic links in a service's private directories lead to, such as PostgreSQL's `pg_wal` on another
//! disk. The service may have planted a link, so only a target that nothing else claims is proposed.

use std::{collections::BTreeMap, os::unix::ffi::OsStrExt as _, path::Path};

use dsi_engine::image::FileRole;
use dsp_schema::policy::FilePath;

use super::{files::Needs, installed::Installed, units::Service};
use crate::{
    file_scan::{FileScan, path_of},
    paths::directories::{area, is_shared, own_directory},
};

/// The most targets that are proposed for one service.
const MAX_TARGETS: usize = 64;

/// The directories in which a link alone is no reason for a rule, each with what it holds.
const RESERVED: [(&str, &str); 5] = [
    ("/etc", "it is the system's configuration"),
    ("/home", "it is in a user's home directory"),
    ("/root", "it is in a user's home directory"),
    (
        "/run",
        "it is runtime state, which may be another service's",
    ),
    ("/var/lib/systemd", "it is systemd's"),
];

/// A symbolic link that leads out of a service's paths.
#[derive(Debug)]
pub struct Link {
    /// Where the link is.
    pub path: FilePath,
    /// Why its target must not be proposed.
    pub obstacle: Option<&'static str>,
}

/// Adds the links in a service's private paths to its needs.
pub(crate) fn find(
    scan: &FileScan,
    installed: &Installed<'_>,
    service: &Service,
    needs: &mut Needs,
) {
    let file_path = |path: &Path| FilePath::new(path.as_os_str().as_bytes()).ok();
    let mut own = BTreeMap::new();
    for (path, role) in needs.paths.iter().filter(|(it, _)| !is_shared(it)) {
        if let Some(real) = scan.resolve(&path_of(path.as_bytes())) {
            *own.entry(real).or_insert(false) |= *role == FileRole::Private;
        }
    }
    let mut links = Vec::new();
    for (top, _) in own.iter().filter(|(_, is_private)| **is_private) {
        let result = scan.walk(top, |path, data| {
            if data.is_symlink()
                && let Some(target) = scan.data_behind(path)
                && !target.ancestors().any(|it| own.contains_key(it))
            {
                links.extend(file_path(&target).zip(file_path(path)));
            }
        });
        if let Err(error) = result {
            let top = top.display();
            needs.notes.push(format!(
                "cannot find all symbolic links in {top}: {error}; list their targets yourself"
            ));
        }
    }
    links.sort();
    links.dedup_by(|one, other| one.0 == other.0);
    if let more @ 1.. = links.len().saturating_sub(MAX_TARGETS) {
        needs.notes.push(format!(
            "left out {more} more targets of symbolic links in its private paths"
        ));
    }
    for (target, path) in links.into_iter().take(MAX_TARGETS) {
        let reserved = RESERVED.iter().find(|(it, _)| target.is_within(it));
        let is_foreign =
            own_directory(&target).is_some_and(|it| installed.is_foreign(&it, service));
        let obstacle = (reserved.map(|(_, reason)| *reason))
            .or(area(&target).map(|_| "it is in a built-in path"))
            .or(is_foreign.then_some("it is another package's"));
        needs.links.insert(target, Link { path, obstacle });
    }
}
