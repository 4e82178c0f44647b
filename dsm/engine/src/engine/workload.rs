// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Workloads: selectors that move a process from the default zone into another one when it executes a program, by its
//! unit, cgroup, user or the program's path. No file label is involved.
//!
//! The engine cannot resolve paths. It finds selectors by a path's last component, and the caller checks whether the
//! path leads to the program.

use super::ids::ScId;

/// The last component of a path.
pub fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)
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

/// The slice of a user other than root that a cgroup is in, such as `/user.slice/user-1000.slice`.
pub fn user_slice(cgroup: &[u8]) -> Option<&[u8]> {
    const PREFIX: &[u8] = b"/user.slice/user-";
    let mut levels = cgroup.strip_prefix(PREFIX)?.split(|byte| *byte == b'/');
    let rest = levels.next().filter(|rest| *rest != b"0.slice")?;
    cgroup.get(..PREFIX.len().wrapping_add(rest.len()))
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
    /// Whether it names a unit or a cgroup.
    pub has_cgroup: bool,
    /// Its precedence among the selectors that match this process: the highest wins.
    pub rank: u32,
}
