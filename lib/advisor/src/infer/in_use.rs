// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the host's files that running services and containers use, from the root's own /proc.

use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt as _, fs::FileTypeExt as _},
    path::{Path, PathBuf},
};

use dsi_engine::{
    files::{AREAS, Area, Mount, mounts},
    image::FileRole,
};
use dsp_schema::policy::FilePath;

use super::{files::Needs, ports, reads, root::Root, units::Service};
use crate::{file_scan::FileScan, paths::directories::area};

/// The processes of services: the unit of each, and its directory in /proc.
pub(crate) fn processes(root: &Root) -> Vec<(String, PathBuf)> {
    if ports::is_foreign(root) {
        return Vec::new();
    }
    let names = root
        .names(Path::new("/proc"))
        .unwrap_or_default()
        .into_iter();
    let all = names.filter_map(|name| Some(format!("/proc/{}", name.parse::<u32>().ok()?)));
    all.filter_map(|it| Some((ports::unit_of(root, it.as_ref())?, it.into())))
        .collect()
}

pub(crate) fn file_path(path: &Path) -> Option<FilePath> {
    FilePath::new(path.as_os_str().as_bytes()).ok()
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Whether a path is among the kernel's own files, which most zones need no rule for.
pub(crate) fn is_kernels(path: &FilePath) -> bool {
    path.is_within("/dev") || path.is_within("/sys")
}

/// The host's path of a file that a service uses; `None` if the host has none, or if it needs no rule.
pub(crate) fn on_host(root: &Root, path: &Path, service: &Service) -> Option<FilePath> {
    let inner = path.strip_prefix("/").ok()?;
    let jail = service.settings.last("Service", "RootDirectory");
    let jail = jail.filter(|jail| !path.starts_with(jail)).unwrap_or("/");
    let outer = Path::new(jail).join(inner);
    // The service may have put a link there, so the path is not resolved.
    root.real(&outer).ok()??;
    file_path(&outer).filter(|it| !is_kernels(it) && area(it) != Some(Area::Shared))
}

/// The files that a process has open for writing.
pub(crate) fn open_for_writing(root: &Root, process: &Path, service: &Service) -> Vec<FilePath> {
    let written = |number: String| {
        let target = root.link(&process.join("fd").join(&number)).ok()??;
        let path = on_host(root, &target, service)?;
        let info = root.read(&process.join("fdinfo").join(&number)).ok()??;
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
        // The lowest two bits are 0 for O_RDONLY.
        (u32::from_str_radix(flags.trim(), 8).ok()? & 3 != 0).then_some(path)
    };
    let numbers = root.names(&process.join("fd")).unwrap_or_default();
    numbers.into_iter().filter_map(written).collect()
}

/// The files that a process has mapped as code, also those that have been removed since.
pub(crate) fn code(root: &Root, process: &Path) -> Vec<FilePath> {
    let maps = root
        .read(&process.join("maps"))
        .ok()
        .flatten()
        .unwrap_or_default();
    let is_code = |line: &&str| line.split(' ').nth(1).is_some_and(|it| it.ends_with("xp"));
    let paths = maps
        .lines()
        .filter(is_code)
        .filter_map(|it| Some(&it[it.find('/')?..]));
    let paths = paths.filter(|it| !it.starts_with("/memfd:"));
    paths
        .filter_map(|it| file_path(it.trim_end_matches(" (deleted)").as_ref()))
        .collect()
}

/// The host's paths that a container's process has mounted, except those in its engine's storage.
pub(crate) fn bind_mounts(root: &Root, process: &Path, id: &str) -> Needs {
    let table = |process: &Path| {
        root.read(&process.join("mountinfo"))
            .ok()
            .flatten()
            .unwrap_or_default()
    };
    let (own, host) = (table(process), table(Path::new("/proc/1")));
    let storage = AREAS.iter().filter(|(_, area)| *area == Area::Engine);
    let storage: Vec<PathBuf> = storage
        .filter_map(|(it, _)| root.real(it.as_ref()).ok()?)
        .collect();
    let needs_rule = |path: &FilePath| {
        let plain = as_path(path.as_bytes());
        let is_stored =
            area(path) == Some(Area::Engine) || storage.iter().any(|it| plain.starts_with(it));
        let is_own = plain.iter().any(|name| name == id)
            || (is_stored && path.hazard(FileRole::Write).is_none());
        // To connect to a socket is not to write it.
        let is_socket =
            fs::symlink_metadata(root.outer(plain)).is_ok_and(|it| it.file_type().is_socket());
        !(is_own || is_socket || is_kernels(path))
    };
    let is_writable = |line: &&str| {
        line.split(' ')
            .nth(5)
            .is_some_and(|it| it.starts_with("rw"))
    };
    let sources = |writable: bool| {
        let lines = own.lines().filter(move |it| is_writable(it) == writable);
        let all = lines.flat_map(|line| mounts(line.as_bytes()));
        let paths = all.filter(|it| it.point().as_bytes() != b"/");
        paths.filter_map(|it| source(&it, &host)).filter(needs_rule)
    };
    let scan = FileScan::new(root.path());
    let reads = sources(false).filter(|it| reads::needs_rule(&scan, it));
    Needs {
        paths: sources(true).map(|it| (it, FileRole::Write)).collect(),
        reads: reads.map(|it| (it, FileRole::Read)).collect(),
        ..Needs::default()
    }
}

/// Where the host has a mount's root: below its mount that shows most of the same file system.
fn source(mount: &Mount<'_>, host: &str) -> Option<FilePath> {
    let position = mount.root();
    let same = mounts(host.as_bytes()).filter(|it| it.device == mount.device);
    let paths = same.filter_map(|it| {
        let top = it.root();
        let rest = as_path(position.as_bytes())
            .strip_prefix(as_path(top.as_bytes()))
            .ok()?;
        Some((
            top.as_bytes().len(),
            as_path(it.point().as_bytes()).join(rest),
        ))
    });
    file_path(&paths.min_by_key(|(len, _)| *len)?.1)
}
