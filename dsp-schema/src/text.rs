// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Classes of characters: those that separate values, and those that must not be shown or written into a document as they are.

use std::borrow::Cow;

/// Whether a character steers a terminal (control characters, line separators), changes the order or the look of what stands beside it
/// without being seen (marks of direction, characters without width), or is none (U+FFFE and U+FFFF, which XML cannot
/// hold).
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
pub fn printable(text: &str) -> Cow<'_, str> {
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

/// Whether it is a no-break space, as text copied from a web page or a word processor has.
pub(crate) fn is_no_break_space(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}')
}

/// Whether it is white space around a value.
pub(crate) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n') || is_no_break_space(c)
}

/// Whether it separates the items of a list.
pub(crate) fn is_separator(c: char) -> bool {
    c == ',' || is_blank(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_steers_or_hides_is_unprintable_and_letters_are_not() {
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
