// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Looks for links that lead out of listed paths. The module refuses to make such a hard link, but an older one lets a zone
//! reach the file under the other path's rules. The target of a symbolic link in a private path is not private.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use dsi_advisor::file_scan::{FileScan, path_of};
use dsi_engine::{
    Heap, Image,
    files::{AREAS, Area, FileMode, Tree},
    image::FileRole,
};
use dsi_node::files::NodeFiles;

use super::findings::{Findings, Subject};

/// The most targets of symbolic links that are named for one path.
const MAX_TARGETS: usize = 32;

/// The paths to scan.
#[derive(Debug, Default, PartialEq, Eq)]
struct Listed {
    private: BTreeSet<PathBuf>,
    /// Those that confined zones may write.
    written: BTreeSet<PathBuf>,
}

/// Checks the paths of the policy that the node's manager has stored.
pub fn check(directory: &NodeFiles, found: &mut Findings) {
    if let Ok(Some(bundle)) = directory.policy() {
        let paths = listed(&bundle.image).unwrap_or_default();
        report(&FileScan::new("/".as_ref()), &paths, found);
    }
}

fn listed(image: &[u8]) -> Option<Listed> {
    let image = Image::validate(image).ok()?;
    let policy = image.policy();
    let tree = Tree::<Heap>::new(&policy)?;
    let mut listed = Listed::default();
    for it in policy.files() {
        if it.role == FileRole::Private {
            listed.private.insert(path_of(it.path));
        } else if it.role == FileRole::Write && tree.mode(it.zone) != FileMode::Open {
            listed.written.insert(path_of(it.path));
        }
    }
    Some(listed)
}

fn report(scan: &FileScan, listed: &Listed, found: &mut Findings) {
    let built_in = AREAS.iter().filter(|(_, area)| *area != Area::Shared);
    let closed = built_in.map(|(path, _)| Path::new(path));
    let closed = closed.chain(listed.private.iter().map(PathBuf::as_path));
    let closed: BTreeSet<PathBuf> = closed.filter_map(|it| scan.resolve(it)).collect();
    let is_open = |target: &PathBuf| !target.ancestors().any(|it| closed.contains(it));
    let (paths, mut unfinished) = (&listed.private | &listed.written, Vec::new());
    let (mut this, mut named) = (found.about("this node"), BTreeSet::new());
    for path in &paths {
        let Some(top) = scan.resolve(path) else {
            continue;
        };
        let is_private = listed.private.contains(path);
        // By inode, a name of each file and the number of its names that have not been seen.
        let mut files = BTreeMap::new();
        let mut links = BTreeMap::new();
        let result = scan.walk(&top, |file, data| {
            if data.is_file() && data.nlink() > 1 {
                let entry = files.entry((data.dev(), data.ino()));
                let (_, unseen) = entry.or_insert((file.to_owned(), data.nlink()));
                *unseen = unseen.saturating_sub(1);
            } else if is_private && data.is_symlink() {
                let target = scan.data_behind(file).filter(is_open);
                links.extend(target.map(|target| (target, file.to_owned())));
            }
        });
        links.retain(|target, _| named.insert(target.clone()));
        symbolic_links(path, &links, &mut this);
        let linked = files.into_values().filter(|(_, unseen)| *unseen > 0);
        match result {
            Ok(()) => hard_links(path, &Vec::from_iter(linked.map(|it| it.0)), &mut this),
            Err(error) => unfinished.push(format!("{}: {error}", path.display())),
        }
    }
    if let Some(first) = unfinished.first() {
        let (count, all) = (unfinished.len(), paths.len());
        found.skip(
            "hard links",
            format!("the scan stopped early in {count} of {all} paths, such as {first}; use `find PATH -xdev -type f -links +1`, and `find PATH -type l` for symbolic links"),
        );
    }
}

fn hard_links(path: &Path, files: &[PathBuf], this: &mut Subject<'_>) {
    if let Some(first) = files.first() {
        this.warning(
            "hard-link",
            format!(
                "files in {} with a hard link outside it, which defeats the file rules: {}, such as {}",
                path.display(),
                files.len(),
                first.display()
            ),
            "find the other names with `find MOUNT-POINT -xdev -samefile FILE`, and remove them or replace them with copies",
        );
    }
}

/// Reports the `links` in a private path, which are by their targets.
fn symbolic_links(path: &Path, links: &BTreeMap<PathBuf, PathBuf>, this: &mut Subject<'_>) {
    const CODE: &str = "link-not-private";
    let path = path.display();
    for (target, link) in links.iter().take(MAX_TARGETS) {
        let (link, target) = (link.display(), target.display());
        this.warning(
            CODE,
            format!("the link {link} in the private path {path} leads to {target}, which other zones can read"),
            format!("if it holds the zone's data, add {target} to the zone's private paths, or move the data into {path}"),
        );
    }
    if let more @ 1.. = links.len().saturating_sub(MAX_TARGETS) {
        this.warning(
            CODE,
            format!("links in the private path {path} lead to {more} more targets that other zones can read"),
            "list the links with `find PATH -type l -ls`",
        );
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use dsp_schema::{Policy, analysis::Compiled};

    use super::*;
    use crate::output::Report as _;

    fn paths(private: &str, written: &str) -> Listed {
        let set = |list: &str| list.split_whitespace().map(PathBuf::from).collect();
        Listed {
            private: set(private),
            written: set(written),
        }
    }

    /// The text of the findings under a root directory.
    fn findings(root: &Path, private: &str, written: &str) -> String {
        let (mut found, mut text) = (Findings::default(), Vec::new());
        let scan = FileScan::new(&root.canonicalize().unwrap());
        report(&scan, &paths(private, written), &mut found);
        found.text(&mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn private_paths_and_the_write_paths_of_confined_zones_are_scanned() {
        let policy = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <zone name="a" ScID="10" files="confined"><files write="/a/write" read="/a/read"/></zone>
            <zone name="b" ScID="11" files="open"><files private="/b/private" write="/b/write"/></zone></DSP>"#;
        let policy = Compiled::of(Policy::parse("", policy.as_bytes()).unwrap()).unwrap();
        assert_eq!(
            listed(policy.image()),
            Some(paths("/b/private", "/a/write"))
        );
    }

    #[test]
    fn only_a_hard_link_that_leaves_the_path_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir_all(path("data/below")).unwrap();
        fs::write(path("data/below/a"), "").unwrap();
        fs::hard_link(path("data/below/a"), path("data/below/b")).unwrap();
        let text = findings(root.path(), "/missing", "/data");
        assert!(text.contains("warnings: 0"), "{text}");
        fs::hard_link(path("data/below/a"), path("outside")).unwrap();
        let text = findings(root.path(), "/missing", "/data");
        assert!(
            text.starts_with("warning[hard-link]: this node: files in /data "),
            "{text}"
        );
    }

    #[test]
    fn only_a_symbolic_link_from_a_private_path_to_an_open_one_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for name in ["db/main", "disk/wal", "other", "etc/dsi"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        symlink("disk", path("mnt")).unwrap();
        for (name, target) in [
            ("wal", "/mnt/wal"),
            ("a", ".."),
            ("b", "/other"),
            ("c", "/etc/dsi"),
        ] {
            symlink(target, path("db/main").join(name)).unwrap();
        }
        let text = findings(root.path(), "/db /db/main /other", "");
        let expected = "warning[link-not-private]: this node: the link /db/main/wal in the private path /db leads to \
                        /disk/wal, which other zones can read\n  fix: if it holds the zone's data, add /disk/wal to";
        assert!(
            text.starts_with(expected) && text.contains("warnings: 1\n"),
            "{text}"
        );
        for (private, written) in [("/db /other /mnt/wal", ""), ("", "/db")] {
            let text = findings(root.path(), private, written);
            assert!(text.contains("warnings: 0"), "{text}");
        }
    }
}
