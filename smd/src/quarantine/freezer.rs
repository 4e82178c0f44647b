// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Freezes single processes with cgroup v2. Each moves into a frozen child of its own cgroup, so that it stays in its
//! unit or container, and the other processes there go on.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// The name of the frozen cgroups.
const FROZEN: &str = "dsi-quarantine";

/// Where cgroup v2 is mounted: alone, or beside the controllers of cgroup v1.
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// Why a process is not frozen or thawed.
#[derive(Debug, thiserror::Error)]
pub(super) enum FreezeError {
    #[error(
        "cannot freeze the processes of quarantined zones without cgroup v2; see `smd preflight`"
    )]
    NoCgroups,
    #[error("cannot freeze process {0} of a quarantined zone: {1}")]
    Freeze(u32, io::Error),
    #[error("cannot thaw the processes in {path}: {1}", path = .0.display())]
    Thaw(PathBuf, io::Error),
}

#[derive(Default)]
pub(super) struct Freezer {
    /// The frozen cgroups; `None` until those of an earlier run have been searched.
    cgroups: Option<BTreeSet<PathBuf>>,
}

impl Freezer {
    /// Freezes these processes, and thaws all others. Goes on after an error, and returns the first.
    pub(super) fn freeze_only(&mut self, pids: &BTreeSet<u32>) -> Result<(), FreezeError> {
        let mut mounts = MOUNTS.iter().map(Path::new);
        let Some(root) = mounts.find(|mount| mount.join("cgroup.controllers").exists()) else {
            return pids.first().map_or(Ok(()), |_| Err(FreezeError::NoCgroups));
        };
        let cgroups = self.cgroups.get_or_insert_with(|| search(root));
        let mut errors = Vec::new();
        for &pid in pids {
            match freeze(root, pid) {
                Ok(cgroup) => _ = cgroups.insert(cgroup),
                Err(error)
                    if is_gone(&error) && !Path::new(&format!("/proc/{pid}/exe")).exists() => {}
                Err(error) => errors.push(FreezeError::Freeze(pid, error)),
            }
        }
        cgroups.retain(|cgroup| match thaw(cgroup, pids) {
            Ok(has_processes) => has_processes,
            Err(error) if is_gone(&error) => false,
            Err(error) => {
                errors.push(FreezeError::Thaw(cgroup.clone(), error));
                true
            }
        });
        errors.into_iter().next().map_or(Ok(()), Err)
    }
}

/// Whether this is the id of a thread other than the first of its process.
pub(super) fn is_thread(pid: u32) -> bool {
    let status = fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    let mut lines = status.split(|byte| *byte == b'\n');
    let process = lines.find_map(|line| line.strip_prefix(b"Tgid:\t"));
    process.is_some_and(|process| process != pid.to_string().as_bytes())
}

/// Whether an error means that a process or a cgroup no longer exists.
fn is_gone(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
        || matches!(
            Errno::from_io_error(error),
            Some(Errno::SRCH | Errno::NODEV)
        )
}

/// The frozen cgroups below `root`.
fn search(root: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    let mut waiting = vec![root.to_owned()];
    while let Some(cgroup) = waiting.pop() {
        // Cgroups come and go meanwhile.
        let entries = fs::read_dir(&cgroup).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        waiting.extend(children.map(|entry| entry.path()));
        if cgroup.ends_with(FROZEN) {
            found.insert(cgroup);
        }
    }
    found
}

/// Freezes a process, and returns its frozen cgroup.
fn freeze(root: &Path, pid: u32) -> io::Result<PathBuf> {
    let lines = fs::read(format!("/proc/{pid}/cgroup"))?;
    let own = lines
        .split(|byte| *byte == b'\n')
        .find_map(|line| line.strip_prefix(b"0::/"));
    let own = root.join(OsStr::from_bytes(own.ok_or(ErrorKind::Unsupported)?));
    // Moving a process delays every fork on the machine, so one that is already there is not moved again. A process with a
    // delegated cgroup can give it this name itself, so the cgroup is frozen in any case.
    if own.ends_with(FROZEN) {
        fs::write(own.join("cgroup.freeze"), "1")?;
        return Ok(own);
    }
    let frozen = own.join(FROZEN);
    match fs::create_dir(&frozen) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    fs::write(frozen.join("cgroup.freeze"), "1")?;
    fs::write(frozen.join("cgroup.procs"), pid.to_string())?;
    Ok(frozen)
}

/// Moves the processes that are not in `staying` back to their own cgroup. Removes an empty frozen cgroup, and returns
/// whether it has processes left.
fn thaw(cgroup: &Path, staying: &BTreeSet<u32>) -> io::Result<bool> {
    let pids = fs::read_to_string(cgroup.join("cgroup.procs"))?;
    let pids = pids.lines().filter_map(|pid| pid.parse::<u32>().ok());
    let (kept, leaving): (Vec<_>, Vec<_>) = pids.partition(|pid| staying.contains(pid));
    for pid in leaving {
        match fs::write(cgroup.with_file_name("cgroup.procs"), pid.to_string()) {
            Err(error) if !is_gone(&error) => return Err(error),
            _ => {}
        }
    }
    // A process that is exiting keeps its cgroup busy until the next pass.
    Ok(!kept.is_empty() || fs::remove_dir(cgroup).is_err())
}
