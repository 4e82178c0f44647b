// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads a text of any size line by line. An overlong line is reported and not buffered.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs_io::DecodeReaderBytes;

/// The length limit of a line, in bytes. An event is less than a thousandth of that.
const MAX_LINE: usize = 1 << 20;

/// An iterator over lines with their numbers, from 1. A line ends with LF, CR LF or CR, which its text omits. An overlong
/// line has `None` as its text. The input is UTF-8 unless a byte order mark says otherwise, and invalid bytes are replaced.
pub struct Lines<R> {
    input: BufReader<DecodeReaderBytes<R, Vec<u8>>>,
    number: usize,
    /// Whether the last byte was a CR. Its line is returned at once, because the next byte may not be written yet.
    is_after_cr: bool,
}

impl<R: Read> Lines<R> {
    pub fn of(input: R) -> Self {
        Self {
            input: BufReader::new(DecodeReaderBytes::new(input)),
            number: 0,
            is_after_cr: false,
        }
    }

    /// The next line, or more than [`MAX_LINE`] bytes of it.
    fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                return Ok((!line.is_empty()).then_some(line));
            }
            if std::mem::take(&mut self.is_after_cr) && buffer[0] == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(buffer.len());
            if line.len() <= MAX_LINE {
                line.extend_from_slice(&buffer[..length]);
            }
            if end.is_some() {
                self.is_after_cr = buffer[length] == b'\r';
                self.input.consume(length + 1);
                return Ok(Some(line));
            }
            self.input.consume(length);
        }
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = io::Result<(usize, Option<String>)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.number += 1;
        let line = self.line().transpose()?;
        Some(line.map(|line| {
            let text =
                (line.len() <= MAX_LINE).then(|| String::from_utf8_lossy(&line).into_owned());
            (self.number, text)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_any_bytes_are_read_and_an_overlong_one_is_skipped() {
        let mut text = b"first\n\xff\n".to_vec();
        text.resize(text.len() + 5 * MAX_LINE, b'x');
        text.extend(b"\n\nlast");
        let lines: Vec<_> = Lines::of(&text[..]).map(Result::unwrap).collect();
        let whole = |line: &str| Some(line.to_owned());
        assert_eq!(
            lines,
            [
                (1, whole("first")),
                (2, whole("\u{fffd}")),
                (3, None),
                (4, whole("")),
                (5, whole("last"))
            ]
        );
    }

    #[test]
    fn line_ends_and_byte_order_marks_change_no_line() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["caf\u{e9}", "", "last", ""].join(end);
            let marked = format!("\u{feff}{text}");
            let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
            for bytes in [text.as_bytes(), marked.as_bytes(), &utf16] {
                // A pipe can deliver the input in any pieces.
                for split in 0..bytes.len() {
                    let (head, tail) = bytes.split_at(split);
                    let lines = Lines::of(head.chain(tail)).map(|line| line.unwrap().1.unwrap());
                    assert_eq!(
                        Vec::from_iter(lines),
                        ["caf\u{e9}", "", "last"],
                        "{bytes:?}"
                    );
                }
            }
        }
    }
}
