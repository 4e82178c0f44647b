// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the kernel's table of mounts, in the format of `/proc/PID/mountinfo`. A module has no other access to it.

use super::path::{components, PathBuf};

/// A line of the table.
#[derive(Clone, Copy, Debug)]
pub struct Mount<'a> {
    id: u32,
    parent: u32,
    /// The file system's device, as the kernel numbers it internally.
    pub device: u32,
    root: &'a [u8],
    point: &'a [u8],
    /// The type of the file system.
    pub kind: &'a [u8],
}

/// The mounts in a table, in its order.
pub fn mounts(table: &[u8]) -> impl Iterator<Item = Mount<'_>> + Clone {
    table.split(|byte| *byte == b'\n').filter_map(Mount::parse)
}

fn number(digits: &[u8]) -> Option<u32> {
    core::str::from_utf8(digits).ok()?.parse().ok()
}

/// A path in which the kernel has written white space and backslashes as `\ooo`.
fn unescaped(field: &[u8]) -> PathBuf {
    let mut path = PathBuf::of(b"/");
    for mut name in components(field) {
        path.push(core::iter::from_fn(move || {
            let (byte, rest) = match name {
                [b'\\', a, b, c, rest @ ..] => ((a & 3) << 6 | (b & 7) << 3 | c & 7, rest),
                [byte, rest @ ..] => (*byte, rest),
                [] => return None,
            };
            name = rest;
            Some(byte)
        }));
    }
    path
}

impl<'a> Mount<'a> {
    fn parse(line: &'a [u8]) -> Option<Self> {
        let mut fields = line.split(|byte| *byte == b' ');
        let (id, parent) = (number(fields.next()?)?, number(fields.next()?)?);
        let mut device = fields.next()?.split(|byte| *byte == b':').map(number);
        Some(Self {
            id,
            parent,
            device: device.next()?? << 20 | device.next()??,
            root: fields.next()?,
            point: fields.next()?,
            kind: fields.skip_while(|field| *field != b"-").nth(1)?,
        })
    }

    /// The position of the mount's root in its file system.
    pub fn root(&self) -> PathBuf {
        unescaped(self.root)
    }

    /// The mount point.
    pub fn point(&self) -> PathBuf {
        unescaped(self.point)
    }

    /// Whether the table has `/` in place of the mount's root.
    pub(super) fn hides_root(&self) -> bool {
        matches!(self.kind, b"nfs" | b"nfs4")
    }
}

/// Calls `is_own` with the root of a container, and with each mount on one for which it has returned true. So it skips
/// what lies within a directory of the host, such as the other containers in a recursive bind mount of `/`.
pub fn container_mounts(table: &[u8], mut is_own: impl FnMut(&Mount<'_>) -> bool) {
    let Some(root) = mounts(table).filter(|mount| mount.point == b"/").last() else {
        return;
    };
    // Few mounts have others on them: the root, /dev, /run and nested volumes.
    let mut parents = [root.id; 32];
    let mut count = 1;
    is_own(&root);
    for mount in mounts(table).filter(|mount| mount.id != root.id) {
        let is_parent = || mounts(table).any(|child| child.parent == mount.id);
        if parents.contains(&mount.parent) && is_own(&mount) && is_parent() {
            if let Some(place) = parents.get_mut(count) {
                (*place, count) = (mount.id, count + 1);
            }
        }
    }
}
