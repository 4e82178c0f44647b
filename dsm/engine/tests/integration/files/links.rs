// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Symbolic links in listed paths, those that a zone has planted, and hard links.

use super::{confined, permits, places, store, tree, DB, WEB};
use dsi_engine::files::{
    leads_within, records, Component, Note, PathBuf, Resolver, Tree, Words, SCRATCH,
};
use dsi_engine::{Heap, Moment};

const NOW: Moment = Moment {
    time: 1_800_000_000,
    ..Moment::FIRST
};
const ROOT: &str = "1 1 0:1 / / rw - ext4 /dev/sda1 rw\n";

/// The records of a path on a machine that has these links, and directories everywhere else.
fn resolved(tree: &Tree<Heap>, path: &str, links: &[(&str, &str)]) -> Vec<u8> {
    let inspect = |path: &PathBuf, buffer: &mut [u8]| {
        let link = links
            .iter()
            .find(|(link, _)| link.as_bytes() == path.as_bytes());
        link.map_or(Component::Directory, |(_, target)| {
            buffer[..target.len()].copy_from_slice(target.as_bytes());
            Component::Link(target.len())
        })
    };
    let mut found = Vec::new();
    let scratch = &mut [PathBuf::ROOT; SCRATCH];
    let mut resolver = Resolver::new(tree, scratch, inspect, |record| store(&mut found, record));
    resolver.listed([path.as_bytes()].into_iter(), &[]).unwrap();
    found
}

/// Each followed link among those records, as `PATH -> TARGET`.
fn followed(tree: &Tree<Heap>, path: &str, links: &[(&str, &str)]) -> String {
    let found = resolved(tree, path, links);
    let links = records(&found).filter(|record| record.note() == Note::Link);
    links
        .map(|link| {
            let [path, target, _] = link.texts().map(String::from_utf8_lossy);
            format!("{path} -> {target}")
        })
        .collect()
}

#[test]
fn links_in_a_listed_path_are_followed() {
    let tree = tree(&confined("write=\"/web\"", "private=\"/srv/db/data\""));
    for (links, target) in [
        (&[("/srv/db", "/disk/db")][..], "/disk/db/data"),
        (&[("/srv/db", "private/db")], "/srv/private/db/data"),
        (&[("/srv/db", "./../../disk/")], "/disk/data"),
        (&[("/srv/db/data", "../old")], "/srv/old"),
        (&[("/srv/db", "a/../b")], "/srv/b/data"),
        (&[("/srv", "/a"), ("/a/db", "b")], "/a/b/data"),
    ] {
        assert_eq!(
            followed(&tree, "/srv/db/data", links),
            format!("/srv/db/data -> {target}")
        );
    }
    for links in [&[][..], &[("/srv/db", "db")]] {
        assert_eq!(followed(&tree, "/srv/db/data", links), "", "{links:?}");
    }
}

#[test]
fn a_link_is_not_followed_where_a_zone_could_have_made_it() {
    let tree = tree(&confined("write=\"/web\"", "private=\"/db\""));
    for path in ["/web/a", "/db/a", "/tmp/a"] {
        assert_eq!(followed(&tree, path, &[(path, "/etc")]), "", "{path}");
    }
    let links = [("/srv", "/web/a"), ("/web/a", "/etc")];
    assert_eq!(followed(&tree, "/srv", &links), "/srv -> /web/a");
}

#[test]
fn rules_and_built_in_paths_cover_the_targets_of_their_links() {
    let tree = tree(&confined("write=\"/disk\"", "private=\"/db\""));
    let links = resolved(
        &tree,
        "/db",
        &[("/db", "/disk/a/db"), ("/etc/dsi/admin", "/disk/keys")],
    );
    let places = places(&tree, ROOT, &links);
    for (path, web, db, is_guarded) in [
        ("/disk/a/db/table", [false, false], [true, true], false),
        ("/disk/keys/key", [false, false], [false, false], false),
        ("/disk/a", [true, true], [true, false], true),
        ("/disk/b", [true, true], [true, false], false),
    ] {
        let words = Words::of(path.as_bytes());
        let at = places.at(&tree, 1, words.as_slice());
        assert_eq!(
            [WEB, DB].map(|it| permits(&tree, it, &at)),
            [web, db],
            "{path}"
        );
        assert_eq!(at.is_guarded(WEB), is_guarded, "{path}");
    }
}

#[test]
fn a_planted_link_may_lead_only_to_its_zones_own_paths() {
    let tree = tree(&confined(
        "write=\"/srv/web /run/web\"",
        "private=\"/srv/db\"",
    ));
    let places = places(&tree, ROOT, b"");
    for (link, within, without) in [
        (
            "/srv/web/logs/link",
            &[
                "a",
                "./a/b",
                "../a",
                "../../web/a",
                "/run/web/a",
                "/var/run/web/a",
                "/dev/null",
            ][..],
            &[
                "../..",
                "../../db",
                "../../../../etc",
                "a/../b",
                "/etc/passwd",
                "/srv/web/../db",
                "/srv/webs",
                "../.ssh/authorized_keys",
            ][..],
        ),
        (
            "/tmp/a/link",
            &["b", "b/c", "/dev/null"],
            &["../b", "/tmp/a/b", "/etc/passwd"],
        ),
    ] {
        let words = Words::of(link.as_bytes());
        let at = places.at(&tree, 1, words.as_slice());
        for target in within.iter().chain(without) {
            let found = leads_within(&at, (tree.writers(&at), NOW), target.as_bytes());
            assert_eq!(found, within.contains(target), "{link} -> {target}");
        }
    }
}

#[test]
fn a_deployments_link_may_lead_where_another_zone_writes_too() {
    let tree = tree(&confined(
        "write=\"/srv/app\"/><files write=\"/srv/db\" until=\"2020-01-01T00:00:00Z\"",
        "write=\"/srv/app/shared/var /srv/db\" private=\"/srv/app/shared/keys\"",
    ));
    let (places, words) = (
        places(&tree, ROOT, b""),
        Words::of(b"/srv/app/releases/1/var"),
    );
    let at = places.at(&tree, 1, words.as_slice());
    for (target, expected) in [
        ("../../shared/var", true),
        ("/srv/app/shared/var/log", true),
        ("../../shared/keys", false),
        ("/srv/db", false),
        ("/tmp/a", false),
    ] {
        let found = leads_within(&at, (tree.writers(&at), NOW), target.as_bytes());
        assert_eq!(found, expected, "{target}");
    }
}

#[test]
fn a_hard_link_stays_within_one_listed_path() {
    let tree = tree(&confined(
        "private=\"/web\" write=\"/log\"",
        "read=\"/web/export\"",
    ));
    for (to, expected) in [
        ("/web/b/c", true),
        ("/log/a", false),
        ("/web/export/a", false),
        ("/tmp/a", false),
    ] {
        let (from, to) = (tree.locate(b"/web/a"), tree.locate(to.as_bytes()));
        assert_eq!(
            [
                tree.may_link(WEB, &from, &to),
                tree.may_link(WEB, &to, &from)
            ],
            [expected; 2]
        );
    }
}

#[test]
fn a_mount_below_a_grant_does_not_open_a_private_directory() {
    let table = format!("{ROOT}2 1 0:1 /db/sub /srv/x rw - ext4 /dev/sda1 rw\n");
    for (grant, expected) in [("/srv", false), ("/srv/x", true), ("/db/sub", true)] {
        let tree = tree(&confined(&format!("write=\"{grant}\""), "private=\"/db\""));
        let (places, words) = (places(&tree, &table, b""), Words::of(b"/db/sub/file"));
        let at = places.at(&tree, 1, words.as_slice());
        assert_eq!(permits(&tree, WEB, &at), [expected; 2], "{grant}");
    }
}

#[test]
fn a_temporary_name_counts_as_the_file_that_it_replaces() {
    let tree = tree(&confined(
        "write=\"/run/web.sock /run/a /srv\"",
        "private=\"/srv/dump.1.bak\"",
    ));
    let places = places(&tree, ROOT, b"");
    for (path, expected) in [
        ("/run/web.sock.4711.tmp", true),
        ("/run/web.sock.7.bak", true),
        ("/run/a.1.tmp", true),
        ("/run/a.oldbin", true),
        ("/srv/dump.2.bak", true),
        ("/srv/dump.1.bak", false),
        ("/run/web.sock.tmp", false),
        ("/run/web.sock..tmp", false),
        ("/run/web.sock.7x.tmp", false),
        ("/run/web.sock.7.conf", false),
        ("/run/a.1.tmp/file", false),
        ("/run/.1.tmp", false),
        ("/.tmp", false),
    ] {
        let mut words = Words::of(path.as_bytes()).as_slice().to_vec();
        let by_position = permits(&tree, WEB, &places.at_replaced(&tree, 1, &mut words));
        let by_path = permits(&tree, WEB, &tree.locate(path.as_bytes()));
        assert_eq!([by_position[1], by_path[1]], [expected; 2], "{path}");
    }
}
