// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the kernel's table of mounts, in the format of `/proc/PID/mountinfo`. A module has no other access to it.

use super::path::{components, PathBuf, Words};

/// The bits that mark a device of NFS in a position. No real device has this major number.
pub const NFS: u32 = 0xFFF << 20;
/// The port of an NFS server whose mount names none.
pub(super) const NFS_PORT: u32 = 2049;

/// A line of the table.
#[derive(Clone, Copy, Debug)]
pub struct Mount<'a> {
    id: u32,
    parent: u32,
    /// The file system's device, as the kernel numbers it internally.
    pub device: u32,
    pub(super) root: &'a [u8],
    pub(super) point: &'a [u8],
    /// The type of the file system.
    pub kind: &'a [u8],
    source: &'a [u8],
    /// Those of the file system, and not of the mount.
    options: &'a [u8],
}

/// The mounts in a table, in its order.
pub fn mounts(table: &[u8]) -> impl Iterator<Item = Mount<'_>> + Clone {
    table.split(|byte| *byte == b'\n').filter_map(Mount::parse)
}

fn number(digits: &[u8]) -> Option<u32> {
    core::str::from_utf8(digits).ok()?.parse().ok()
}

fn unescaped(field: &[u8]) -> PathBuf {
    let mut path = PathBuf::ROOT;
    unescape(field, &mut path);
    path
}

/// Appends a path in which the kernel has written white space and backslashes as `\ooo`.
pub(super) fn unescape(field: &[u8], path: &mut PathBuf) {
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
}

impl<'a> Mount<'a> {
    fn parse(line: &'a [u8]) -> Option<Self> {
        let mut fields = line.split(|byte| *byte == b' ');
        let (id, parent) = (number(fields.next()?)?, number(fields.next()?)?);
        let mut device = fields.next()?.split(|byte| *byte == b':').map(number);
        let (root, point) = (fields.next()?, fields.next()?);
        let mut fields = fields.skip_while(|field| *field != b"-");
        Some(Self {
            id,
            parent,
            device: device.next()?? << 20 | device.next()??,
            root,
            point,
            kind: fields.nth(1)?,
            source: fields.next().unwrap_or_default(),
            options: fields.next().unwrap_or_default(),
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

    /// Whether it is one of NFS, for which the table has `/` in place of the mount's root.
    pub(crate) fn is_nfs(&self) -> bool {
        matches!(self.kind, b"nfs" | b"nfs4")
    }

    /// The device and the words of its root. Exports of one NFS server share devices in no useful way, so there they are
    /// [`NFS`] with the server's port, and the server's name with the path on it. Tunnels differ only in the port.
    #[inline(never)] // The path takes room on the stack.
    pub(crate) fn position(&self, words: &mut Words) -> u32 {
        let mut root = PathBuf::ROOT;
        unescape(
            if self.is_nfs() {
                self.source
            } else {
                self.root
            },
            &mut root,
        );
        words.set(&[], root.as_bytes());
        let port = self.values(b"port=").find_map(number);
        match port.filter(|port| (1..=0xFFFF).contains(port)) {
            _ if !self.is_nfs() => self.device,
            port => NFS | port.unwrap_or(NFS_PORT),
        }
    }

    /// The values of the options that begin with this name.
    fn values(&self, name: &'static [u8]) -> impl Iterator<Item = &'a [u8]> {
        let options = self.options.split(|byte| *byte == b',');
        options.filter_map(move |option| option.strip_prefix(name))
    }

    /// The directories whose files it shows, as they were named at its mount, each with whether it is a lower layer. Any
    /// user can give a FUSE mount any source, so only root's counts.
    pub(super) fn layers(&self) -> impl Iterator<Item = (&'a [u8], bool)> {
        let is_mirror = self.kind.starts_with(b"fuse")
            && self.source.starts_with(b"/")
            && self.values(b"user_id=").any(|user| user == b"0");
        let overlay = Self {
            options: if self.kind == b"overlay" {
                self.options
            } else {
                b""
            },
            ..*self
        };
        let lists = overlay.values(b"lowerdir=");
        let lower = (lists.flat_map(|list| list.split(|byte| *byte == b':')))
            .chain(overlay.values(b"lowerdir+="))
            .filter(|layer| !layer.is_empty());
        let upper = (overlay.values(b"upperdir=")).chain(is_mirror.then_some(self.source));
        (upper.map(|it| (it, false))).chain(lower.map(|it| (it, true)))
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
