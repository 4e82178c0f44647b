// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The section of file rules in an image.

use super::{compile, confined, permits, tree, zone, DB, WEB};
use dsi_engine::image::{FileEntry, FileRole, Image};
use dsi_engine::ScId;

const ENTRIES: [FileEntry<'_>; 4] = [
    FileEntry::new(FileEntry::EVERY_ZONE, FileRole::Confined, b"", 0),
    FileEntry::new(WEB, FileRole::Read, b"/srv/a b", 0),
    FileEntry::new(DB, FileRole::Private, b"/srv/db", 0),
    FileEntry::new(WEB, FileRole::Write, b"/srv/web", 0),
];

/// An image with [`ENTRIES`], and the offset of each.
fn example() -> (Vec<u8>, Vec<usize>) {
    let image = confined(
        r#"write="/srv/web/" read="/srv/a\x20b""#,
        r#"private="/srv//db""#,
    );
    let offset = |entry: FileEntry<'_>| {
        let record = [&entry.head()[..], entry.path].concat();
        image
            .windows(record.len())
            .rposition(|it| it == record)
            .unwrap()
    };
    let offsets = Image::validate(&image)
        .unwrap()
        .policy()
        .files()
        .map(offset)
        .collect();
    (image, offsets)
}

#[test]
fn the_rules_come_back_in_the_order_of_their_paths() {
    let (bytes, _) = example();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let found: Vec<_> = policy
        .files()
        .map(|it| FileEntry::new(it.zone, it.role, it.path, 0))
        .collect();
    assert_eq!(found, ENTRIES);
    let rules: Vec<u32> = policy.files().map(|it| it.rule).collect();
    assert_eq!(rules, [0, rules[1], rules[1] + 1, rules[1]]);
}

#[test]
fn an_image_without_file_rules_still_closes_the_keys() {
    let image = compile("mode=\"enforcing\" files=\"open\"", &zone(WEB, "", ""));
    assert_eq!(Image::validate(&image).unwrap().policy().files().count(), 0);
    let tree = tree(&image);
    let (key, other) = (
        tree.locate(b"/etc/dsi/admin/key"),
        tree.locate(b"/etc/shadow"),
    );
    assert_eq!(permits(&tree, WEB, &key), [false; 2]);
    assert_eq!(permits(&tree, WEB, &other), [true; 2]);
    assert_eq!(permits(&tree, ScId::DEFAULT, &key), [true; 2]);
}

#[test]
fn a_damaged_entry_is_refused() {
    let (image, offsets) = example();
    let default = ScId::DEFAULT.0 as u8;
    for (entry, within, byte, expected) in [
        (0, 0, default, "a zone other than default, or 0"),
        (0, 4, 1, "a mode without a path or a rule"),
        (1, 0, default, "a zone other than default"),
        (1, 0, 0, "a zone other than default"),
        (1, 4, 0, "the ID of a rule in the policy"),
        (1, 5, 1, "the ID of a rule in the policy"),
        (1, 7, 0x80, "a conditional bit that matches the rule"),
        (1, 8, 0, "a whole file entry with a known role"),
        (
            1,
            8,
            FileRole::Open as u8,
            "a mode without a path or a rule",
        ),
        (1, 10, b'a', "a canonical absolute path"),
        (1, 17, b'/', "a canonical absolute path"),
        (1, 17, 0, "a canonical absolute path"),
        (3, 9, 9, "a whole file entry with a known role"),
        (3, 15, b'a', "sorted file entries without duplicates"),
    ] {
        let mut damaged = image.clone();
        damaged[offsets[entry] + within] = byte;
        let error = Image::validate(&damaged)
            .err()
            .map(|it| (it.offset, it.expected));
        assert_eq!(error, Some((offsets[entry], expected)), "{entry} {within}");
    }
}

#[test]
fn any_section_that_is_accepted_gives_an_answer() {
    let (image, offsets) = example();
    let mut accepted = 0;
    for (at, bit) in (offsets[0]..image.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut changed = image.clone();
        changed[at] ^= 1 << bit;
        if Image::validate(&changed).is_ok() {
            let tree = tree(&changed);
            assert_eq!(permits(&tree, WEB, &tree.locate(b"/etc/dsi")), [false; 2]);
            accepted += 1;
        }
    }
    assert!(accepted > 0);
    assert!((0..image.len()).all(|len| Image::validate(&image[..len]).is_err()));
}
