// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads a text of any size line by line. An overlong line is reported and not buffered.

use std::io::{self, BufRead, Read};

/// The length limit of a line, in bytes. An event is less than a thousandth of that.
const MAX_LINE: u64 = 1 << 20;

/// An iterator over lines with their numbers, from 1. An overlong line has `None` as its text. Invalid UTF-8 is replaced.
pub struct Lines<R> {
    input: R,
    number: usize,
}

impl<R: BufRead> Lines<R> {
    pub fn of(input: R) -> Self {
        Self { input, number: 0 }
    }

    fn line(&mut self) -> io::Result<Option<Option<String>>> {
        let mut line = Vec::new();
        let read = self
            .input
            .by_ref()
            .take(MAX_LINE)
            .read_until(b'\n', &mut line)?;
        if read == 0 {
            return Ok(None);
        }
        if read as u64 == MAX_LINE && !line.ends_with(b"\n") {
            self.input.skip_until(b'\n')?;
            return Ok(Some(None));
        }
        Ok(Some(Some(String::from_utf8_lossy(&line).into_owned())))
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<(usize, Option<String>)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.number += 1;
        let line = self.line().transpose()?;
        Some(line.map(|line| (self.number, line)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_any_bytes_are_read_and_an_overlong_one_is_skipped() {
        let mut text = b"first\n\xff\n".to_vec();
        text.resize(text.len() + 5 * MAX_LINE as usize, b'x');
        text.extend(b"\n\nlast");
        let lines: Vec<_> = Lines::of(&text[..]).map(Result::unwrap).collect();
        let whole = |line: &str| Some(line.to_owned());
        assert_eq!(
            lines,
            [
                (1, whole("first\n")),
                (2, whole("\u{fffd}\n")),
                (3, None),
                (4, whole("\n")),
                (5, whole("last"))
            ]
        );
    }
}
