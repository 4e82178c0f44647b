// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The filter between `dsictl` and a terminal or log. Labels, comments and process names are chosen by other people, and
//! must not move the cursor, change colours or reorder a line.
//!
//! The filter cannot tell a user's line feed from `dsictl`'s own, so it passes line feeds and tabs. A report that prints
//! a field which may contain them uses [`escape_unprintable`](dsi_engine::text::escape_unprintable), or
//! [`table`](crate::output::table).

use std::io::{self, Write};

use dsi_engine::text::is_unprintable;

/// Whether the filter replaces a character.
pub fn is_filtered(c: char) -> bool {
    is_unprintable(c) && c != '\n' && c != '\t'
}

/// A JSON text with its unprintable characters as `\u` escapes.
pub fn escape_json(json: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(json.len());
    let written = Filter::new(&mut escaped, true).write_all(json);
    written.expect("writing to a vector cannot fail");
    escaped
}

/// A writer that replaces unprintable characters. Each write must consist of whole characters, as those of `write!` and
/// `serde_json` do.
pub struct Filter<W> {
    inner: W,
    json: bool,
}

impl<W: Write> Filter<W> {
    /// In text the replacement is `?`. In JSON it is a `\u` escape, so a parser still gets the original string.
    pub fn new(inner: W, json: bool) -> Self {
        Self { inner, json }
    }
}

impl<W: Write> Write for Filter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\n')) {
            return self.inner.write_all(bytes).map(|()| bytes.len());
        }
        let text = String::from_utf8_lossy(bytes);
        let mut rest = &*text;
        while let Some((at, c)) = rest.char_indices().find(|(_, c)| is_filtered(*c)) {
            self.inner.write_all(&rest.as_bytes()[..at])?;
            if self.json {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(self.inner, "\\u{unit:04x}")?;
                }
            } else {
                self.inner.write_all(b"?")?;
            }
            rest = &rest[at + c.len_utf8()..];
        }
        self.inner.write_all(rest.as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "caf\u{e9}\r\u{1b}[2J\u{7f}\u{9b}31m\u{202e}\u{2028}\u{4e2d}\n";

    #[test]
    fn text_keeps_letters_and_line_feeds() {
        let mut out = Vec::new();
        write!(Filter::new(&mut out, false), "{TEXT}").unwrap();
        assert_eq!(out, "caf\u{e9}??[2J??31m??\u{4e2d}\n".as_bytes());
    }

    #[test]
    fn json_is_escaped_and_parses_to_the_same_string() {
        let mut out = Vec::new();
        serde_json::to_writer(Filter::new(&mut out, true), TEXT).unwrap();
        let json = String::from_utf8(out).unwrap();
        assert!(!json.contains(is_unprintable), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), TEXT);
    }
}
