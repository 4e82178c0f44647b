// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The other places at which a listed path's files are: behind links, in layers, and on NFS servers.

use super::{confined, permits, store, tree, DB, WEB};
use dsi_engine::files::{
    records, with_move, Access, Component, NewFile, Note, PathBuf, Places, Record, Request,
    Resolver, Tree, Words, NFS, SCRATCH,
};
use dsi_engine::{Heap, Moment};

const ROOT: &str = "1 1 0:1 / / rw - ext4 /dev/sda1 rw\n";

type Kind = fn(usize) -> Component;

/// The records of a machine that has these links, and directories everywhere else.
fn resolved(
    tree: &Tree<Heap>,
    (path, table): (&str, &str),
    links: &[(&str, Kind, &str)],
    earlier: &[u8],
) -> Vec<u8> {
    let inspect = |path: &PathBuf, buffer: &mut [u8]| {
        let link = links.iter().find(|it| it.0.as_bytes() == path.as_bytes());
        link.map_or(Component::Directory, |(_, kind, target)| {
            buffer[..target.len()].copy_from_slice(target.as_bytes());
            kind(target.len())
        })
    };
    let (mut found, mut layers) = (Vec::new(), Vec::new());
    let scratch = &mut [PathBuf::ROOT; SCRATCH];
    let mut resolver = Resolver::new(tree, scratch, inspect, |record| store(&mut found, record));
    let listed = [path.as_bytes()].into_iter();
    resolver.listed(listed, earlier).unwrap();
    resolver.homes(b"git:x:9:9::/srv/git:/bin/sh\n").unwrap();
    let mut resolver = Resolver::new(tree, scratch, inspect, |record| store(&mut layers, record));
    resolver
        .layers(table.as_bytes(), &found, &mut [PathBuf::ROOT; 3])
        .unwrap();
    [found, layers].concat()
}

/// The targets and the lapses among some records.
fn shown(found: &[u8]) -> Vec<String> {
    let shown = records(found).filter(|it| it.note() == Note::Link || it.note().is_lapse());
    let text = |it: Record<'_>| {
        let [_, second, third] = it.texts().map(String::from_utf8_lossy);
        format!("{:?} {second} {third}", it.note())
    };
    shown.map(|it| text(it).trim().to_owned()).collect()
}

fn at(tree: &Tree<Heap>, places: &Places<Heap>, device: u32, path: &str) -> [[bool; 2]; 2] {
    let words = Words::of(path.as_bytes());
    let at = places.at(tree, places.device(device), words.as_slice());
    [WEB, DB].map(|zone| permits(tree, zone, &at))
}

const OF_WEB: [[bool; 2]; 2] = [[true; 2], [false; 2]];
const OF_DB: [[bool; 2]; 2] = [[false; 2], [true; 2]];

#[test]
fn a_link_that_is_not_trusted_is_reported_and_its_last_target_is_kept() {
    let tree = tree(&confined("private=\"/a/now/var\"", "private=\"/db\""));
    let resolve = |kind, target, earlier: &[u8]| {
        resolved(
            &tree,
            ("/a/now/var", ""),
            &[("/a/now", kind, target)],
            earlier,
        )
    };
    let trusted = resolve(Component::UsersLink, "x/../1", b"");
    assert_eq!(shown(&trusted), ["Link /a/1/var"]);
    let (unknown, bad): (Kind, Kind) = (|_| Component::Unknown, |_| Component::BadLink);
    for (kind, target, lapse) in [
        (Component::PlantedLink as Kind, "2", "Planted"),
        (Component::UsersLink, "/db", "Foreign"),
        (Component::UsersLink, "/", "Foreign"),
        (Component::UsersLink, "/etc/dsi", "Foreign"),
        (Component::Link, "now", "Unresolved"),
        (bad, "", "Unresolved"),
    ] {
        let expected = [
            "Link /a/1/var".to_owned(),
            format!("{lapse} /a/now /a/1/var"),
        ];
        let first = resolve(kind, target, &trusted);
        assert_eq!(shown(&first), expected, "{target}");
        assert_eq!(shown(&resolve(kind, target, &first)), expected, "{target}");
        assert_eq!(
            shown(&resolve(kind, target, b"")),
            [format!("{lapse} /a/now")]
        );
    }
    assert_eq!(shown(&resolve(unknown, "", &trusted)), ["Link /a/1/var"]);
    assert_eq!(
        shown(&resolve(Component::Link, "/db", &trusted)),
        ["Link /db/var"]
    );
}

#[test]
fn a_link_where_a_zone_can_write_must_stay_there() {
    let tree = tree(&confined("private=\"/a/b/now/var\"", "write=\"/a/b\""));
    let moved = ("/a", Component::Link as Kind, "/disk");
    for (target, expected) in [
        ("1", &["Link /disk/b/1/var"][..]),
        ("/disk/b/1", &["Link /disk/b/1/var"]),
        ("../c", &["Link /disk/b/now/var ?", "Exposed /disk/b/now"]),
        (
            "1/../../c",
            &["Link /disk/b/now/var ?", "Exposed /disk/b/now"],
        ),
    ] {
        let links = [moved, ("/disk/b/now", Component::Link, target)];
        let found = resolved(&tree, ("/a/b/now/var", ""), &links, b"");
        assert_eq!(shown(&found), expected, "{target}");
    }
}

#[test]
fn layers_are_closed_like_their_overlay_and_no_rule_opens_them_for_writing() {
    let tree = tree(&confined("private=\"/web\"", "private=\"/o/db\""));
    let table = format!(
        "{ROOT}2 1 0:2 / /o rw - overlay x rw,lowerdir=/l1:/l\\0402,upperdir=/via/u,workdir=/w
3 1 0:3 / /web/merged rw - overlay x rw,lowerdir=/base,upperdir=/u2,workdir=/w2
4 1 0:4 / /var/lib/docker/overlay2/a/merged rw - overlay x rw,lowerdir=l/A,upperdir=a/diff
5 1 0:5 / /web/lost rw - overlay x rw,lowerdir=/base,upperdir=u\n"
    );
    let found = resolved(
        &tree,
        ("/web", &table),
        &[("/via", Component::Link, "rw")],
        b"",
    );
    assert_eq!(shown(&found), ["LostLayer u"]);
    let places = Places::of(&tree, table.as_bytes(), records(&found)).unwrap();
    for path in ["/rw/u/db/f", "/l1/db/f", "/l 2/db/f"] {
        assert_eq!(
            at(&tree, &places, 1, path),
            [[false; 2], [true, false]],
            "{path}"
        );
    }
    assert_eq!(at(&tree, &places, 1, "/u2/f"), [[true, false], [false; 2]]);
    for path in ["/rw/u/f", "/base/f"] {
        assert_eq!(at(&tree, &places, 1, path), [[true, false]; 2], "{path}");
    }
}

#[test]
fn a_file_on_nfs_is_known_by_its_server_and_its_path_there() {
    let tree = tree(&confined("private=\"/a /t1\"", "private=\"/b /t2\""));
    let table = b"2 1 0:40 / /a rw - nfs x:/e/a rw,vers=3
3 1 0:40 / /b rw - nfs x:/e/b/ rw,vers=3
4 1 0:41 / /t1 rw - nfs4 127.0.0.1:/ rw,port=20001
5 1 0:42 / /t2 rw - nfs4 127.0.0.1:/ rw,port=20002\n";
    let places = Places::of(&tree, table, records(b"")).unwrap();
    for (device, path, expected) in [
        (40, "x:/e/a/f", OF_WEB),
        (40, "x:/e/b/f", OF_DB),
        (77, "x:/e/b/submount/f", OF_DB),
        (41, "127.0.0.1:/f", OF_WEB),
        (42, "127.0.0.1:/f", OF_DB),
    ] {
        assert_eq!(at(&tree, &places, NFS | device, path), expected, "{path}");
    }
}

#[test]
fn a_root_that_is_being_renamed_has_its_rules_at_both_ends() {
    let tree = tree(&confined("private=\"/web\"", "private=\"/db\""));
    let table = b"1 1 0:1 /@/db /db rw - btrfs x rw\n2 1 0:2 /@/db /web rw - btrfs y rw\n";
    let (ends, mut found) = ([&b"/@"[..], b"/@old"], Vec::new());
    with_move(1, ends, |it| store(&mut found, it)).unwrap();
    let places = Places::of(&tree, table, records(&found)).unwrap();
    for path in ["/@/db/f", "/@old/db/f"] {
        assert_eq!(at(&tree, &places, 1, path), OF_DB, "{path}");
    }
    assert!(!places
        .at(&tree, 2, Words::of(b"/@old/db").as_slice())
        .is_placed());
}

#[test]
fn the_keys_of_an_account_are_found_through_links() {
    let tree = tree(&confined("private=\"/web\"", "private=\"/db\""));
    let links = [("/srv/git", Component::PlantedLink as Kind, "/web/git")];
    let found = resolved(&tree, ("/web", ROOT), &links, b"");
    let places = Places::of(&tree, ROOT.as_bytes(), records(&found)).unwrap();
    for (path, expected) in [
        ("/web", [true, false]),
        ("/web/git/.ssh", [true, true]),
        ("/web/git/.ssh/authorized_keys", [false, true]),
        ("/web/copy/.ssh", [false, false]),
    ] {
        let words = Words::of(path.as_bytes());
        let at = places.at(&tree, 1, words.as_slice());
        assert_eq!([at.leads_to_keys(), at.is_in_keys()], expected, "{path}");
    }
}

#[test]
fn the_fast_path_leaves_temporary_names_and_unknown_mounts_alone() {
    let tree = tree(&confined("private=\"/web\"", "private=\"/db\""));
    let places = Places::of(&tree, ROOT.as_bytes(), records(b"")).unwrap();
    let allows = |device, path: &str| {
        let (words, read) = (Words::of(path.as_bytes()), Access::Read);
        let at = places.at(&tree, device, words.as_slice());
        at.allows(Request::new(WEB, read, Moment::FIRST), &NewFile)
    };
    for stem in (1..20).map(|len| format!("/{}", "x".repeat(len))) {
        for suffix in [".1.tmp", ".1.bak", ".oldbin"] {
            assert_eq!(
                allows(1, &format!("{stem}{suffix}")),
                None,
                "{stem}{suffix}"
            );
            assert_eq!(
                allows(1, &format!("{stem}{suffix}x")),
                Some(0),
                "{stem}{suffix}x"
            );
        }
    }
    assert_eq!(allows(2, "/file"), None);
}
