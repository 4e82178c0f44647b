// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which characters of a text that others chose must not be shown or written into a document as they are.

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
