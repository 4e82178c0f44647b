// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Text helpers: the characters that separate values, attribute values, and the format of times.

use dsi_engine::text::is_unprintable;

/// Whether a character is a no-break space, which is common in text copied from a web page or a word processor.
pub(crate) fn is_no_break_space(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}')
}

/// Whether a character counts as white space around a value.
pub(crate) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n') || is_no_break_space(c)
}

/// Whether a character separates the items of a list.
pub(crate) fn is_separator(c: char) -> bool {
    c == ',' || is_blank(c)
}

/// White space of XML; other white space of Unicode is text.
pub(crate) fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

/// Formats seconds since 1970 in RFC 3339.
pub(crate) fn rfc3339(second: u128) -> String {
    /// The end of the year 9999, the last time that RFC 3339 can express.
    const LAST: u64 = 253_402_300_799;
    let second = u64::try_from(second).unwrap_or(LAST).min(LAST);
    humantime::format_rfc3339_seconds(dsi_time::from_seconds(second.cast_signed())).to_string()
}

/// Escapes a text as an attribute value. A character that is invisible, or that XML cannot hold, becomes a question mark.
pub(crate) fn attribute(text: &str) -> String {
    let mut value = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => value += "&amp;",
            '<' => value += "&lt;",
            '>' => value += "&gt;",
            '"' => value += "&quot;",
            c if is_unprintable(c) => value.push('?'),
            c => value.push(c),
        }
    }
    value
}
