// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Escapes untrusted text. Names come from processes, documents and other machines, and must not control a terminal,
//! forge a line or hide text.

use alloc::string::String;

/// Whether a character controls a terminal (control characters, line separators), invisibly changes the order or look
/// of adjacent text (direction marks, zero-width characters), or is a noncharacter that XML cannot hold (U+FFFE and
/// U+FFFF).
pub fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fffe}'
                | '\u{ffff}'
        )
}

/// A text with each unprintable character escaped, as `\n` or `\u{202e}`.
pub fn escape_unprintable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}
