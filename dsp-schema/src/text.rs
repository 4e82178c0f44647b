// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Text helpers: the characters that separate values, those that are unsafe to print or to write into a document, and
//! the format of times.

use std::borrow::Cow;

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
pub fn escape_unprintable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match is_unprintable(c) {
            true => escaped.extend(c.escape_default()),
            false => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

#[doc(hidden)]
pub use escape_unprintable as printable;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_invisible_characters_are_unprintable_and_letters_are_not() {
        for c in "\0\n\u{1b}\u{7f}\u{9b}\u{61c}\u{2028}\u{2029}\u{200b}\u{200f}\u{202a}\u{202e}\u{2060}\u{2066}\u{206f}\u{feff}\u{fffe}\u{ffff}"
            .chars()
        {
            assert!(is_unprintable(c), "{c:?}");
        }
        for c in "a ~\u{a0}\u{e9}\u{200a}\u{2010}\u{2027}\u{202f}\u{2070}\u{4e2d}\u{fffd}\u{1f600}"
            .chars()
        {
            assert!(!is_unprintable(c), "{c:?}");
        }
    }
}
