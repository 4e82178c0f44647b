// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A bounded walk through directories, and the targets of the symbolic links in them. It examines no file on a remote file
//! system, which may not answer.

use std::{
    cell::Cell,
    collections::{BTreeSet, HashMap, VecDeque},
    ffi::OsStr,
    fs::{self, Metadata},
    io::{self, Read as _},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Component, Path, PathBuf},
    time::{Duration, Instant},
};

use dsi_engine::files::mounts;
use rustix::fs::{Mode, OFlags};

/// The most directory entries that are examined in one path.
const MAX_ENTRIES: usize = 200_000;
/// The longest time that all walks take together.
const MAX_TIME: Duration = Duration::from_secs(10);
/// The most symbolic links that are followed in one path, as in the kernel.
const MAX_LINKS: usize = 40;

/// The file systems that are examined.
const LOCAL: &str = "bcachefs btrfs ext2 ext3 ext4 f2fs jfs overlay ramfs rootfs tmpfs xfs zfs";

/// The directories of programs and of the kernel, which hold no service's data.
const SYSTEM: &str = "/bin /dev /lib /lib32 /lib64 /libx32 /proc /sbin /sys /usr";

/// Where and for how long to look. The paths that it takes and returns are those inside its root directory.
#[derive(Debug)]
pub struct FileScan {
    root: PathBuf,
    /// Whether the file system at each of this machine's mount points is local.
    mounts: HashMap<PathBuf, bool>,
    max_entries: usize,
    /// The time that further walks may take.
    time: Cell<Duration>,
}

/// The path that has these bytes.
pub fn path_of(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

/// Whether a file system of this type is on this machine, so that examining it cannot hang.
pub fn is_local(kind: &[u8]) -> bool {
    LOCAL.split(' ').any(|it| it.as_bytes() == kind)
}

impl FileScan {
    /// Starts a scan under a root directory, whose path has no symbolic link.
    pub fn new(root: &Path) -> Self {
        let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self {
            root: root.to_owned(),
            mounts: mounts(&table)
                .map(|it| (path_of(it.point().as_bytes()), is_local(it.kind)))
                .collect(),
            max_entries: MAX_ENTRIES,
            time: Cell::new(MAX_TIME),
        }
    }

    /// This machine's path of a file; `None` if it is not on a local file system.
    fn local(&self, path: &Path) -> Option<PathBuf> {
        let outer = self.root.join(path.strip_prefix("/").unwrap_or(path));
        let is_local = outer.ancestors().find_map(|it| self.mounts.get(it)) != Some(&false);
        is_local.then_some(outer)
    }

    /// A path without its symbolic links; `None` if it leads nowhere. Names on a remote file system are taken as they are.
    pub fn resolve(&self, path: &Path) -> Option<PathBuf> {
        let (mut real, mut rest, mut links) = (PathBuf::from("/"), path.to_owned(), 0);
        while links <= MAX_LINKS {
            let mut names = rest.components();
            match names.next() {
                None => return Some(real),
                Some(Component::ParentDir) => drop(real.pop()),
                Some(Component::CurDir) => {}
                Some(name) => real.push(name),
            }
            rest = names.as_path().to_owned();
            if let Some(outer) = self.local(&real)
                && fs::symlink_metadata(&outer).ok()?.is_symlink()
            {
                rest = fs::read_link(outer).ok()?.join(rest);
                real.pop();
                links += 1;
            }
        }
        None
    }

    /// The metadata of the file at a [resolved](Self::resolve) path; `None` if it is missing, or not on a local file system.
    pub(crate) fn metadata(&self, path: &Path) -> Option<Metadata> {
        fs::symlink_metadata(self.local(path)?).ok()
    }

    /// The first four bytes of the file at a [resolved](Self::resolve) path. It may have become a link or a pipe since.
    pub(crate) fn magic(&self, path: &Path) -> Option<[u8; 4]> {
        let flags =
            OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = rustix::fs::open(self.local(path)?, flags, Mode::empty()).ok()?;
        let mut magic = [0; 4];
        fs::File::from(file).read_exact(&mut magic).ok()?;
        Some(magic)
    }

    /// The uids that own the subdirectories of a directory at a [resolved](Self::resolve) path.
    pub(crate) fn owners_in(&self, path: &Path) -> BTreeSet<u32> {
        let entries = self.local(path).and_then(|it| fs::read_dir(it).ok());
        let entries = entries.into_iter().flatten().take(self.max_entries);
        let found = entries.filter_map(|it| it.ok()?.metadata().ok());
        found.filter(Metadata::is_dir).map(|it| it.uid()).collect()
    }

    /// Whether the permission bits keep some user from reading the file at a [resolved](Self::resolve) path.
    pub fn is_restricted(&self, path: &Path) -> bool {
        let lacks = |path, bit| self.metadata(path).is_some_and(|it| it.mode() & bit == 0);
        let mut above = path.ancestors().skip(1).filter(|it| it.parent().is_some());
        lacks(path, 0o4) || above.any(|it| lacks(it, 0o1))
    }

    /// The file or directory that a symbolic link leads to, unless it is one of the system's programs or of the kernel's files.
    pub fn data_behind(&self, link: &Path) -> Option<PathBuf> {
        let target = self.resolve(link)?;
        let holds_data =
            |outer| fs::symlink_metadata(outer).is_ok_and(|it| it.is_dir() || it.is_file());
        let is_system = SYSTEM.split(' ').any(|it| target.starts_with(it));
        (!is_system && self.local(&target).is_none_or(holds_data)).then_some(target)
    }

    /// Visits everything at or below a [resolved](Self::resolve) path, level by level, and follows no symbolic link.
    ///
    /// # Errors
    /// The walk has stopped early, because of a limit or an unreadable directory.
    pub fn walk(&self, top: &Path, visit: impl FnMut(&Path, &Metadata)) -> io::Result<()> {
        let end = Instant::now() + self.time.get();
        let result = self.walk_until(end, top, visit);
        self.time.set(end.saturating_duration_since(Instant::now()));
        result
    }

    fn walk_until(
        &self,
        end: Instant,
        top: &Path,
        mut visit: impl FnMut(&Path, &Metadata),
    ) -> io::Result<()> {
        let (mut pending, mut count) = (VecDeque::new(), 0);
        let mut examine = |path: PathBuf, pending: &mut VecDeque<_>| {
            count += 1;
            if count > self.max_entries {
                let most = self.max_entries;
                return Err(io::Error::other(format!("it has more than {most} files")));
            }
            if Instant::now() >= end {
                return Err(io::Error::other("the time is up"));
            }
            if let Some(outer) = self.local(&path)
                && let Some(data) = unless_gone(fs::symlink_metadata(&outer))?
            {
                visit(&path, &data);
                pending.extend(data.is_dir().then_some((path, outer)));
            }
            Ok(())
        };
        examine(top.to_owned(), &mut pending)?;
        while let Some((path, outer)) = pending.pop_front() {
            for entry in unless_gone(fs::read_dir(outer))?.into_iter().flatten() {
                examine(path.join(entry?.file_name()), &mut pending)?;
            }
        }
        Ok(())
    }
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::{fs::symlink, net::UnixListener};

    use super::*;

    /// A root directory in which `/data/nfs` counts as remote.
    fn scan() -> (tempfile::TempDir, FileScan) {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().canonicalize().unwrap();
        for name in ["data/a/b", "data/nfs/c", "disk/wal", "usr/share"] {
            fs::create_dir_all(root.join(name)).unwrap();
        }
        let scan = FileScan {
            mounts: [(root.join("data/nfs"), false)].into(),
            root,
            max_entries: 9,
            time: Cell::new(Duration::from_secs(600)),
        };
        (top, scan)
    }

    #[test]
    fn links_are_resolved_inside_the_root_and_only_data_counts() {
        let (top, scan) = scan();
        symlink("disk", top.path().join("mnt")).unwrap();
        let _socket = UnixListener::bind(top.path().join("disk/socket")).unwrap();
        for (target, expected) in [
            ("/disk/wal", Some("/disk/wal")),
            ("../../../mnt/./wal/", Some("/disk/wal")),
            ("nfs/unexamined", Some("/data/nfs/unexamined")),
            ("/disk/missing", None),
            ("/disk/socket", None),
            ("/usr/share", None),
            ("link", None),
        ] {
            let link = top.path().join("data/link");
            symlink(target, &link).unwrap();
            let found = scan.data_behind("/data/link".as_ref());
            assert_eq!(found, expected.map(PathBuf::from), "{target}");
            fs::remove_file(link).unwrap();
        }
    }

    #[test]
    fn walk_stays_on_local_file_systems_and_within_its_limits() {
        let (_top, mut scan) = scan();
        let walk = |scan: &FileScan| {
            let mut seen = Vec::new();
            let result = scan.walk("/data".as_ref(), |it, _| {
                seen.push(it.display().to_string())
            });
            (seen.join(" "), result.is_ok())
        };
        assert_eq!(walk(&scan), ("/data /data/a /data/a/b".into(), true));
        scan.max_entries = 3;
        assert_eq!(walk(&scan), ("/data /data/a".into(), false));
        scan.time.set(Duration::ZERO);
        assert_eq!(walk(&scan), (String::new(), false));
    }
}
