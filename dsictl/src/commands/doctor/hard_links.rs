// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Looks for files in listed paths that also have a name outside them. The module refuses to make such a link, but an
//! older one lets a zone reach the file under the other path's rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs, io,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use dsi_engine::{
    Heap, Image,
    files::{FileMode, Tree, mounts},
    image::FileRole,
};
use smd::store::directory::Directory;

use super::findings::Findings;

/// The most directory entries that are examined in one path.
const MAX_ENTRIES: usize = 200_000;
/// The longest time that the scan takes.
const MAX_TIME: Duration = Duration::from_secs(10);

/// The file systems that are scanned. A remote one may not answer.
const LOCAL: &str = "bcachefs btrfs ext2 ext3 ext4 f2fs jfs overlay ramfs rootfs tmpfs xfs zfs";

/// Checks the paths of the policy that the node's manager has stored.
pub fn check(directory: &Directory, found: &mut Findings) {
    let Ok(Some(bundle)) = directory.policy() else {
        return;
    };
    let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let is_local = |kind: &[u8]| LOCAL.split(' ').any(|it| it.as_bytes() == kind);
    let scan = Scan {
        mounts: mounts(&table)
            .map(|it| (path_of(it.point().as_bytes()), is_local(it.kind)))
            .collect(),
        max_entries: MAX_ENTRIES,
        end: Instant::now() + MAX_TIME,
    };
    scan.report(&listed(&bundle.image).unwrap_or_default(), found);
}

fn path_of(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

/// The private paths of a policy's image, and those that its confined zones may write.
fn listed(image: &[u8]) -> Option<BTreeSet<PathBuf>> {
    let image = Image::validate(image).ok()?;
    let policy = image.policy();
    let tree = Tree::<Heap>::new(&policy)?;
    let entries = policy.files().filter(|it| {
        it.role == FileRole::Private
            || (it.role == FileRole::Write && tree.mode(it.zone) != FileMode::Open)
    });
    Some(entries.map(|it| path_of(it.path)).collect())
}

/// Where and for how long to look.
struct Scan {
    /// Whether the file system at each mount point is local.
    mounts: BTreeMap<PathBuf, bool>,
    max_entries: usize,
    end: Instant,
}

impl Scan {
    fn report(&self, paths: &BTreeSet<PathBuf>, found: &mut Findings) {
        let mut unfinished = Vec::new();
        for path in paths {
            match self.linked_out(path).as_deref() {
                Ok([]) => {}
                Ok(files @ [first, ..]) => found.about("this node").warning(
                    "hard-link",
                    format!(
                        "files in {} with a hard link outside it, which defeats the file rules: {}, such as {}",
                        path.display(),
                        files.len(),
                        first.display()
                    ),
                    "find the other names with `find MOUNT-POINT -xdev -samefile FILE`, and remove them or replace them with copies",
                ),
                Err(error) => unfinished.push(format!("{}: {error}", path.display())),
            }
        }
        if let Some(first) = unfinished.first() {
            let count = unfinished.len();
            found.skip(
                "hard links",
                format!("the scan stopped early in {count} of {} paths, such as {first}; use `find PATH -xdev -type f -links +1`", paths.len()),
            );
        }
    }

    fn is_local(&self, path: &Path) -> bool {
        path.ancestors().find_map(|it| self.mounts.get(it)) != Some(&false)
    }

    /// The regular files at or below a path that have more names than they have there.
    fn linked_out(&self, top: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files: BTreeMap<(u64, u64), (PathBuf, u64)> = BTreeMap::new();
        let top = self.is_local(top).then(|| top.canonicalize().ok());
        let (mut pending, mut count) = (Vec::from_iter(top.flatten()), 0);
        while let Some(path) = pending.pop() {
            if Instant::now() >= self.end {
                return Err(io::Error::other("the time is up"));
            }
            if !self.is_local(&path) {
                continue;
            }
            let data = match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                data => data?,
            };
            if data.is_dir() {
                for entry in fs::read_dir(&path)? {
                    count += 1;
                    if count > self.max_entries {
                        return Err(io::Error::other(format!(
                            "it has more than {} files",
                            self.max_entries
                        )));
                    }
                    pending.push(entry?.path());
                }
            } else if data.is_file() && data.nlink() > 1 {
                let (_, unseen) = files
                    .entry((data.dev(), data.ino()))
                    .or_insert((path, data.nlink()));
                *unseen = unseen.saturating_sub(1);
            }
        }
        let linked = files.into_values().filter(|(_, unseen)| *unseen > 0);
        Ok(linked.map(|(path, _)| path).collect())
    }
}

#[cfg(test)]
mod tests {
    use dsp_schema::{Document, analysis::Compiled};

    use super::{super::findings::Severity::Warning, *};

    #[test]
    fn private_paths_and_the_write_paths_of_confined_zones_are_scanned() {
        let policy = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <zone name="a" ScID="10" files="confined"><files write="/a/write" read="/a/read"/></zone>
            <zone name="b" ScID="11"><files private="/b/private" write="/b/write"/></zone></DSP>"#;
        let policy = Compiled::new(Document::parse("", policy.as_bytes()).unwrap()).unwrap();
        let paths = ["/a/write", "/b/private"].map(PathBuf::from);
        assert_eq!(listed(policy.image()), Some(paths.into()));
    }

    #[test]
    fn only_a_link_that_leaves_the_path_is_reported_and_the_scan_is_bounded() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().canonicalize().unwrap().join(name);
        fs::create_dir_all(path("data/below")).unwrap();
        fs::write(path("data/below/a"), "").unwrap();
        fs::hard_link(path("data/below/a"), path("data/below/b")).unwrap();
        let run = |max_entries, is_local| {
            let scan = Scan {
                mounts: [(path("data/below"), is_local)].into(),
                max_entries,
                end: Instant::now() + Duration::from_secs(600),
            };
            let mut found = Findings::default();
            scan.report(&[path("data"), path("missing")].into(), &mut found);
            (
                found.codes(),
                serde_json::to_string(&found)
                    .unwrap()
                    .contains("stopped early"),
            )
        };
        assert_eq!(run(9, true), (vec![], false));
        fs::hard_link(path("data/below/a"), path("outside")).unwrap();
        assert_eq!(run(9, true), (vec![(Warning, "hard-link")], false));
        assert_eq!(run(9, false), (vec![], false));
        assert_eq!(run(2, true), (vec![], true));
    }
}
