// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds what a service reads and runs beyond the system's public files: its configuration, and the keys, sites and
//! programs that its unit and its configuration name.

use std::{collections::BTreeSet, os::unix::ffi::OsStrExt as _, path::Path};

use dsi_engine::{
    files::{AREAS, Area, is_system},
    image::FileRole,
};
use dsp_schema::policy::FilePath;

use super::{
    files::Needs,
    in_use::{file_path, is_kernels},
    installed::{COMMANDS, Installed, expanded, words},
    root::Root,
    units::Service,
};
use crate::{
    file_scan::{FileScan, path_of},
    paths::directories::{area, is_named_like_a_secret, is_shared, own_directory},
    paths::{idioms::IDIOMS, places::Places},
};

/// How many bytes of a configuration file are searched for paths.
const MAX_TEXT: u64 = 256 << 10;

/// The settings of a unit, besides its commands, that name what it reads.
const SETTINGS: [&str; 3] = ["BindReadOnlyPaths", "RootDirectory", "WorkingDirectory"];

/// Adds what a service reads and runs to its needs, which already have the paths that it writes. `code` is what its
/// processes have mapped as code.
pub(crate) fn find(
    (root, scan, places): (&Root, &FileScan, &Places<'_>),
    installed: &Installed<'_>,
    service: &Service,
    code: Vec<FilePath>,
    needs: &mut Needs,
) {
    let is_directory = |path: &FilePath| {
        real(scan, path)
            .and_then(|it| scan.metadata(&it))
            .map(|it| it.is_dir())
    };
    // A path that is only mentioned, such as a URL's, must not open a directory of the system or a whole home.
    let is_plausible = |path: &FilePath| match is_directory(path) {
        Some(true) => !is_shared(path) && path.hazard(FileRole::Write).is_none(),
        is_directory => is_directory.is_some(),
    };
    let settings = COMMANDS
        .split(' ')
        .chain(SETTINGS)
        .flat_map(|it| words(service, it));
    let mut named = BTreeSet::new();
    for setting in settings {
        named.extend(paths_in(&setting).flat_map(|it| expanded(it, service, &[])));
    }
    let mut wanted = installed.configuration(service);
    wanted.retain(|it| it.hazard(FileRole::Write).is_none());
    wanted.extend(needs.reads.iter().map(|(it, _)| it.clone()));
    wanted.extend(named.iter().filter(|it| it.is_within("/etc")).cloned());
    wanted.retain(is_plausible);
    // Only /etc is searched, because elsewhere the service may have written the text itself.
    let configuration = wanted.iter().filter(|it| it.is_within("/etc"));
    let mentioned: Vec<FilePath> = configuration
        .flat_map(|it| mentions(root, scan, it))
        .collect();
    wanted.extend(mentioned);
    // A program comes with its libraries and modules.
    let programs = named.iter().chain(&code).filter(|it| !it.is_within("/etc"));
    wanted.extend(programs.map(|path| {
        let parent = path.parent().filter(|_| is_directory(path) == Some(false));
        let wider = own_directory(path)
            .into_iter()
            .chain(places.tree(path))
            .chain(parent)
            .find(|it| is_plausible(it) && !is_named_like_a_secret(path));
        wider.unwrap_or_else(|| path.clone())
    }));

    let written_above = |path: &FilePath| {
        let mut written = needs.paths.iter().map(|(it, _)| it);
        written.find(|it| !is_shared(it) && path.is_within(it))
    };
    let is_state = |path: &FilePath| ["/run", "/var/log"].iter().any(|it| path.is_within(it));
    let mut reads = Vec::new();
    for path in wanted {
        let is_idle = is_kernels(&path)
            || area(&path) == Some(Area::Shared)
            || is_state(&path)
            || written_above(&path).is_some();
        if !is_idle && is_plausible(&path) && needs_rule(scan, &path) {
            reads.push((path, FileRole::Read));
        }
    }
    for path in code.iter().chain(&file_path(&service.program)) {
        let mut shared = AREAS.iter().filter(|(_, area)| *area == Area::Shared);
        let place = shared.find(|(it, _)| path.is_within(it));
        let place = place.and_then(|(it, _)| FilePath::parse(it).ok());
        let executed = place.or_else(|| written_above(path).map(|it| places.executed(path, it)));
        reads.extend(executed.map(|it| (it, FileRole::Execute)));
    }
    needs.reads.retain(|(path, _)| is_directory(path).is_some());
    needs.reads.extend(reads);
}

fn real(scan: &FileScan, path: &FilePath) -> Option<std::path::PathBuf> {
    scan.resolve(&path_of(path.as_bytes()))
}

/// Whether a strict zone needs a rule to read everything at or below a path.
pub(crate) fn needs_rule(scan: &FileScan, path: &FilePath) -> bool {
    let Some(top) = real(scan, path) else {
        return false;
    };
    let mut is_needed = !is_system(top.as_os_str().as_bytes()) || scan.is_restricted(&top);
    // /usr is large, and its few files that only root may read are no service's.
    if !is_needed && !top.starts_with("/usr") {
        let walked = scan.walk(&top, |file, _| is_needed |= scan.is_restricted(file));
        is_needed |= walked.is_err();
    }
    is_needed
}

/// The paths that the configuration files at or below a path mention outside their comments.
fn mentions(root: &Root, scan: &FileScan, top: &FilePath) -> Vec<FilePath> {
    let mut found = Vec::new();
    let mut search = |file: &Path| {
        let bytes = root.head(file, MAX_TEXT).ok().flatten().unwrap_or_default();
        let text = std::str::from_utf8(&bytes).unwrap_or_default();
        let lines = text.lines().filter(|it| !it.trim_start().starts_with(';'));
        for word in lines
            .filter_map(|it| it.split('#').next())
            .flat_map(paths_in)
        {
            // Of a pattern, only the directory is certain.
            let fixed = match word.split_once(['*', '?', '[', '$', '%', '{']) {
                Some((start, _)) => start.rsplit_once('/').map_or("", |(it, _)| it),
                None => word,
            };
            found.extend(FilePath::parse(fixed));
        }
    };
    // If the walk stops early, `learn` finds the rest.
    let _ = real(scan, top).map(|top| scan.walk(&top, |file, _| search(file)));
    // A rule for the directory does not cover where its links lead, such as a key in /etc/ssl/private.
    let inside = found.iter().filter(|it| it.is_within(top));
    let targets = inside.filter_map(|it| FilePath::parse(real(scan, it)?.to_str()?).ok());
    let targets: Vec<FilePath> = targets.map(|it| IDIOMS.whole(&it).unwrap_or(it)).collect();
    found.extend(targets);
    found
}

/// The words of a text that may be absolute paths.
fn paths_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| c.is_whitespace() || "\"'=:;,<>()".contains(c));
    let words = words.map(|it| it.trim_start_matches(['-', '+', '!', '@']));
    words.filter(|it| it.starts_with('/') && !it.starts_with("//"))
}
