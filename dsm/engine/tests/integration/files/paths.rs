// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Paths at and beyond their limits.

use super::{confined, permits, tree, DB, WEB};
use dsi_engine::files::{is_canonical, is_within, PathBuf, MAX_LEVELS, MAX_PATH};
use dsp_schema::policy::FilePath;

#[test]
fn a_canonical_path_has_one_spelling_and_is_within_the_limits() {
    let (longest, deepest) = (
        format!("/{}", "x".repeat(MAX_PATH - 1)),
        "/x".repeat(MAX_LEVELS),
    );
    for path in ["/", "/a", "/a b/...", &longest, &deepest] {
        assert!(is_canonical(path.as_bytes()), "{path}");
    }
    let (long, deep) = (longest + "x", deepest + "/x");
    for path in [
        "", "a", "//", "/a/", "/a//b", "/a/.", "/../a", "/a\0", &long, &deep,
    ] {
        assert!(!is_canonical(path.as_bytes()), "{path}");
    }
}

#[test]
fn a_directory_covers_whole_names() {
    for (path, directory, expected) in [
        ("/a", "/a", true),
        ("/a/b", "/a", true),
        ("/a", "/", true),
        ("/", "/", true),
        ("/ab", "/a", false),
        ("/a", "/a/b", false),
    ] {
        assert_eq!(
            is_within(path.as_bytes(), directory.as_bytes()),
            expected,
            "{path} {directory}"
        );
    }
}

#[test]
fn a_buffer_is_cut_after_a_whole_name() {
    let fits = format!("/{}/{}", "a".repeat(255), "b".repeat(254));
    let mut path = PathBuf::of(fits.as_bytes());
    assert_eq!(
        (path.as_c_str().to_bytes(), path.is_cut()),
        (fits.as_bytes(), false)
    );
    let cut = PathBuf::of(format!("{fits}b/c").as_bytes());
    path.pop();
    assert_eq!(
        (cut.as_bytes(), cut.is_cut()),
        (path.as_c_str().to_bytes(), true)
    );
    for _ in 0..2 {
        path.pop();
        assert_eq!((path.as_bytes(), path.as_c_str()), (&b"/"[..], c"/"));
    }
}

#[test]
fn the_longest_paths_cover_files_at_any_depth() {
    // Names of eight bytes take the most words.
    let deepest = "/abcdefgh".repeat(MAX_LEVELS - 1) + "/" + &"x".repeat(47);
    for path in [deepest, format!("/{}", "x".repeat(MAX_PATH - 1))] {
        assert_eq!(path.len(), MAX_PATH);
        let tree = tree(&confined("write=\"/\"", &format!("private=\"{path}\"")));
        for (rest, is_private) in [("", true), (&"/y".repeat(500), true), ("x", false)] {
            let at = tree.locate(format!("{path}{rest}").as_bytes());
            assert_eq!(permits(&tree, WEB, &at), [!is_private; 2]);
            assert_eq!(permits(&tree, DB, &at), [true, is_private]);
        }
    }
}

#[test]
fn a_rule_can_name_any_byte() {
    let path = |byte| [b"/srv/abcdef", &[byte, byte, byte][..]].concat();
    for byte in (1..=u8::MAX).filter(|byte| *byte != b'/') {
        let escaped = FilePath::new(&path(byte)).unwrap();
        let tree = tree(&confined(
            "write=\"/srv\"",
            &format!("private=\"{escaped}\""),
        ));
        assert_eq!(
            permits(&tree, WEB, &tree.locate(&path(byte))),
            [false; 2],
            "{escaped}"
        );
        assert_eq!(
            permits(&tree, WEB, &tree.locate(&path(byte ^ 1))),
            [true; 2],
            "{escaped}"
        );
    }
}
