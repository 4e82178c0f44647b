// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reading mountinfo, and what mounts mean for the paths of a file.

use super::{confined, permits, places, tree, Random, WEB};
use dsi_engine::files::{container_mounts, mounts, Mount, Words};

const CONTAINER: &str = "\
10 1 0:50 / / rw - overlay overlay rw
11 10 0:51 / /dev rw - tmpfs tmpfs rw
12 11 0:52 / /dev/shm rw - tmpfs shm rw
13 10 8:1 / /host rw master:1 - ext4 /dev/sda1 rw
14 13 0:60 / /host/var/lib/docker/overlay2/other/merged rw - overlay overlay rw
15 10 8:1 /var/lib/docker/volumes/v/_data /my\\040data rw - ext4 /dev/sda1 rw
";

fn point(mount: &Mount<'_>) -> String {
    String::from_utf8_lossy(mount.point().as_bytes()).into_owned()
}

#[test]
fn a_line_gives_its_fields_without_escapes() {
    let line =
        br"36 35 259:70000 /a\134040b /c\040d/e\011\012 rw shared:1 master:2 - xfs /dev/x rw";
    let mount = mounts(line).next().unwrap();
    assert_eq!((mount.device, mount.kind), (259 << 20 | 70000, &b"xfs"[..]));
    assert_eq!(mount.root().as_bytes(), br"/a\040b");
    assert_eq!(point(&mount), "/c d/e\t\n");
}

#[test]
fn malformed_lines_are_skipped() {
    for line in [
        "",
        "1 1 8:1 / /a",
        "1 1 8:1 / /a rw ext4",
        "1 1 8:1 / /a rw -",
        "1 1 8 / /a rw - ext4",
        "x 1 8:1 / /a rw - ext4",
        "1 4294967296 8:1 / /a rw - ext4",
    ] {
        let table = format!("{line}\n2 1 8:2 / /b rw - ext4 /dev/sda2 rw\n");
        let points: Vec<String> = mounts(table.as_bytes()).map(|it| point(&it)).collect();
        assert_eq!(points, ["/b"], "{line}");
    }
}

#[test]
fn any_table_gives_an_answer() {
    let tree = tree(&confined("write=\"/dev\"", "private=\"/host/db\""));
    let (long, deep) = ("x".repeat(600), "/x".repeat(300));
    let pieces = [
        "",
        " ",
        "\n",
        "\\",
        "\\7",
        "\\777",
        "\\000",
        "\\057",
        "/",
        ":",
        "-",
        "4294967295",
        &long,
        &deep,
    ];
    let mut random = Random::new(0);
    for _ in 0..2000 {
        let mut table = CONTAINER.to_owned();
        for _ in 0..=random.below(4) {
            let at = random.below(table.len() - 2);
            table.replace_range(at..at + random.below(3), random.pick(&pieces));
        }
        container_mounts(table.as_bytes(), |_| true);
        let places = places(&tree, &table, b"L/link\0/dev/shm\0\0");
        for mount in mounts(table.as_bytes()) {
            let words = Words::of(mount.root().as_bytes());
            let at = places.at(&tree, mount.device, words.as_slice());
            assert!(at.is_mounted() && at.path().1, "{table}");
        }
    }
}

#[test]
fn a_container_has_no_mounts_within_a_directory_of_the_host() {
    let visited = |table: &str, foreign: &str| {
        let mut points = Vec::new();
        container_mounts(table.as_bytes(), |mount| {
            points.push(point(mount));
            point(mount) != foreign
        });
        points
    };
    assert_eq!(
        visited(CONTAINER, "/host"),
        ["/", "/dev", "/dev/shm", "/host", "/my data"]
    );
    assert_eq!(visited(CONTAINER, "").len(), 6);
    assert!(visited(CONTAINER.split_once('\n').unwrap().1, "").is_empty());
}

#[test]
fn a_file_is_named_by_its_outermost_mount() {
    let tree = tree(&confined("write=\"/srv\"", "private=\"/db\""));
    let table = "1 1 0:1 /@/www /srv rw - btrfs x rw\n2 1 0:1 /@ / rw - btrfs x rw\n";
    let places = places(&tree, table, b"");
    for (position, path, is_reached) in [
        ("/@/www/abcdefgh", "/www/abcdefgh", true),
        ("/@old/a", "/@old/a", false),
    ] {
        let words = Words::of(position.as_bytes());
        let found = places.at(&tree, 1, words.as_slice()).path();
        assert_eq!((found.0.as_bytes(), found.1), (path.as_bytes(), is_reached));
    }
}

#[test]
fn the_tables_grow_with_the_policy_and_the_mounts() {
    let list: String = (0..1000).map(|n| format!("/srv/{n}/db ")).collect();
    let tree = tree(&confined("write=\"/srv\"", &format!("private=\"{list}\"")));
    let line = |n| format!("{n} 0 0:{n} / /srv/{n} rw - tmpfs tmpfs rw\n");
    let places = places(&tree, &(1..=1000).map(line).collect::<String>(), b"");
    let words = Words::of(b"/db");
    for device in 1..=1000 {
        let at = places.at(&tree, device, words.as_slice());
        assert_eq!(permits(&tree, WEB, &at), [device == 1000; 2], "{device}");
    }
}
