// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which characters of untrusted text are escaped, and how.

use dsi_engine::text::{escape_unprintable, is_unprintable};

#[test]
fn control_and_invisible_characters_are_unprintable_and_letters_are_not() {
    for c in "\0\n\u{1b}\u{7f}\u{9b}\u{61c}\u{2028}\u{2029}\u{200b}\u{200f}\u{202a}\u{202e}\u{2060}\u{2066}\u{206f}\u{feff}\u{fffe}\u{ffff}"
        .chars()
    {
        assert!(is_unprintable(c), "{c:?}");
    }
    for c in
        "a ~\u{a0}\u{e9}\u{200a}\u{2010}\u{2027}\u{202f}\u{2070}\u{4e2d}\u{fffd}\u{1f600}".chars()
    {
        assert!(!is_unprintable(c), "{c:?}");
    }
}

#[test]
fn only_unprintable_characters_are_escaped() {
    let escaped = escape_unprintable("a\n\u{1b}\u{202e}\"\u{e9}");
    assert_eq!(escaped, "a\\n\\u{1b}\\u{202e}\"\u{e9}");
    assert_eq!(escape_unprintable(&escaped), escaped);
}
