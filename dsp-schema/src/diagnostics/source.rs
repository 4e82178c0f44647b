// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The text of a document, and positions in it. Diagnostics store byte ranges, which are converted to lines and columns
//! only for output.

use std::ops::Range;

/// A line and column, both counted from 1. The column counts characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Position {
    /// The line number, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
}

/// The distance in bytes between cached counts of lines and characters. Finding a position counts at most this many
/// bytes, however long the lines are. Every rule needs its position, so a small block makes large documents faster to
/// read.
const BLOCK: usize = 64;
/// The most bytes of a span that a diagnostic shows, and the most bytes that it shows beside the span on the same line.
const SHOWN: usize = 1000;

/// The numbers of line feeds and characters before a byte of the text. They have 32 bits, because there is a mark for
/// each block and a document is far smaller than [`u32::MAX`] bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    newlines: u32,
    characters: u32,
}

/// The names and the concatenated text of a document's files. A location is an offset in the concatenated text.
#[derive(Clone, Debug)]
pub struct Source {
    /// Name of each file, the offset of its first byte, and the number of its first line.
    files: Vec<(String, usize, usize)>,
    text: String,
    /// The cached counts at each multiple of [`BLOCK`].
    marks: Vec<Mark>,
}

/// The lines around a span, shortened if they are too long to show.
pub(crate) struct Excerpt<'s> {
    /// Number of the first line.
    pub(crate) line: usize,
    /// The text of the lines.
    pub(crate) text: &'s str,
    /// The span, relative to the excerpt's text.
    pub(crate) span: Range<usize>,
    /// Whether the excerpt begins in the middle of a line.
    pub(crate) is_cut: bool,
}

impl Source {
    pub(crate) fn new(name: &str, text: &str) -> Self {
        Self::of([(name.to_owned(), text)])
    }

    /// Concatenates several files, the main document first.
    pub(crate) fn of<'t>(parts: impl IntoIterator<Item = (String, &'t str)>) -> Self {
        let (mut files, mut text) = (Vec::new(), String::new());
        let mut line = 0;
        for (name, part) in parts {
            if !files.is_empty() {
                // Each file starts on a new line.
                text.push('\n');
                line += 1;
            }
            files.push((name, text.len(), line));
            text.push_str(part);
            line += passed(part.as_bytes()).newlines as usize;
        }
        let mut before = Mark::default();
        let marks = text.as_bytes().chunks(BLOCK).map(|block| {
            let mark = before;
            before = before.plus(passed(block));
            mark
        });
        Self {
            marks: marks.collect(),
            files,
            text,
        }
    }

    /// The name that errors show: usually that of the main document's file.
    pub(crate) fn name(&self) -> &str {
        self.files.first().map_or("", |(name, ..)| name)
    }

    /// The name of the file that a byte offset is in.
    pub(crate) fn file(&self, offset: usize) -> &str {
        self.file_at(offset).0
    }

    /// The offset of a file's first byte, and the file's text.
    pub(crate) fn part(&self, file: usize) -> (usize, &str) {
        let Some((_, start, _)) = self.files.get(file) else {
            return (self.text.len(), "");
        };
        let end = self
            .files
            .get(file + 1)
            .map_or(self.text.len(), |(_, next, _)| next - 1);
        (*start, &self.text[*start..end])
    }

    fn file_at(&self, offset: usize) -> (&str, usize) {
        let after = self.files.partition_point(|(_, start, _)| *start <= offset);
        let file = self.files.get(after.saturating_sub(1));
        file.map_or(("", 0), |(name, _, line)| (name, *line))
    }

    /// The text; empty if the document was not text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Line and column of a byte offset, in its file.
    pub fn position(&self, offset: usize) -> Position {
        let offset = offset.min(self.text.len());
        let here = self.mark(offset);
        let start = self.mark(self.line_start(here.newlines as usize));
        Position {
            line: here.newlines as usize + 1 - self.file_at(offset).1,
            column: (here.characters - start.characters) as usize + 1,
        }
    }

    /// The byte offset of a line and column of a file; the end of the text if there is no such place.
    pub(crate) fn offset(&self, file: usize, position: Position) -> usize {
        let before = self.files.get(file).map_or(0, |(.., line)| *line);
        let start = self.line_start((before + position.line).saturating_sub(1));
        let rest = &self.text[start..];
        let column = position.column.saturating_sub(1);
        start
            + rest
                .char_indices()
                .nth(column)
                .map_or(rest.len(), |(at, _)| at)
    }

    /// The lines that a range touches. A range or line that is too long to show is shortened.
    pub(crate) fn excerpt(&self, range: &Range<usize>) -> Excerpt<'_> {
        let from = range.start.min(self.text.len());
        let to = range.end.clamp(from, self.text.len());
        let to = self.boundary(to.min(from + SHOWN)).max(from);
        let line = self.mark(from).newlines as usize;
        let line_start = self.line_start(line);
        let start = self.boundary(line_start.max(from.saturating_sub(SHOWN)));
        let rest = &self.text.as_bytes()[to..];
        let end = rest.iter().take(SHOWN).position(|byte| *byte == b'\n');
        let end = self.boundary(to + end.unwrap_or(rest.len().min(SHOWN)));
        Excerpt {
            line: line + 1 - self.file_at(from).1,
            text: &self.text[start..end],
            span: from - start..to - start,
            is_cut: start > line_start,
        }
    }

    /// The start of the character that contains an offset.
    fn boundary(&self, offset: usize) -> usize {
        let mut at = offset;
        while !self.text.is_char_boundary(at) {
            at -= 1;
        }
        at
    }

    /// The numbers of line feeds and characters before an offset.
    fn mark(&self, offset: usize) -> Mark {
        let block = (offset / BLOCK).min(self.marks.len().saturating_sub(1));
        let Some(mark) = self.marks.get(block) else {
            return Mark::default();
        };
        mark.plus(passed(&self.text.as_bytes()[block * BLOCK..offset]))
    }

    /// The offset of the first byte of a line, which is counted from 0 across all files; the end of the text if there
    /// are fewer lines.
    fn line_start(&self, line: usize) -> usize {
        if line == 0 {
            return 0;
        }
        // The line starts after line feed number `line`, which is in the last block that has fewer line feeds before it.
        let before = |mark: &Mark| (mark.newlines as usize) < line;
        let after = self.marks.partition_point(before);
        let Some((block, mark)) = after.checked_sub(1).map(|n| (n, self.marks[n])) else {
            return self.text.len();
        };
        let start = block * BLOCK;
        let bytes = self.text.as_bytes()[start..].iter().take(BLOCK);
        let mut newlines = bytes.enumerate().filter(|(_, byte)| **byte == b'\n');
        newlines
            .nth(line - mark.newlines as usize - 1)
            .map_or(self.text.len(), |(at, _)| start + at + 1)
    }
}

impl Mark {
    const fn plus(self, more: Self) -> Self {
        Self {
            newlines: self.newlines + more.newlines,
            characters: self.characters + more.characters,
        }
    }
}

/// Counts the line feeds, and the characters that start, in some bytes of a text.
fn passed(bytes: &[u8]) -> Mark {
    let count = |which: fn(&u8) -> bool| bytes.iter().filter(|byte| which(byte)).count() as u32;
    Mark {
        newlines: count(|byte| *byte == b'\n'),
        // Every byte except a UTF-8 continuation byte starts a character.
        characters: count(|byte| *byte & 0xC0 != 0x80),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computes a line and column naively.
    fn counted(text: &str, offset: usize) -> Position {
        let before = &text[..offset];
        let start = before.rfind('\n').map_or(0, |at| at + 1);
        Position {
            line: before.matches('\n').count() + 1,
            column: before[start..].chars().count() + 1,
        }
    }

    #[test]
    fn positions_match_a_naive_count() {
        let mut random = fastrand::Rng::with_seed(5);
        for lines in [0, 1, 3, 400] {
            // Lines of all lengths, some longer than several blocks, with characters of all lengths.
            let mut texts = ["", ""].map(str::to_owned);
            for text in &mut texts {
                for _ in 0..lines {
                    let most = [3, 40, 2000][random.usize(0..3)];
                    let len = random.usize(0..most);
                    text.extend(
                        (0..len)
                            .map(|_| ['a', '\u{e9}', '\u{4e2d}', '\u{1f600}'][random.usize(0..4)]),
                    );
                    text.push('\n');
                }
            }
            let names = ["a.xml", "b.xml"].map(str::to_owned);
            let source = Source::of(names.into_iter().zip(texts.iter().map(String::as_str)));
            for (file, text) in texts.iter().enumerate() {
                let start = source.part(file).0;
                assert_eq!(source.part(file).1, text);
                let ends = text.char_indices().map(|(at, _)| at).chain([text.len()]);
                for offset in ends.step_by(37) {
                    let position = source.position(start + offset);
                    assert_eq!(position, counted(text, offset));
                    assert_eq!(source.offset(file, position), start + offset);
                    assert_eq!(source.file(start + offset), ["a.xml", "b.xml"][file]);
                }
            }
        }
    }

    #[test]
    fn what_is_shown_of_a_line_is_bounded() {
        let line = "\u{e9}".repeat(100_000);
        let source = Source::new("x", &format!("first\n{line}\nlast"));
        let short = source.excerpt(&(1..3));
        assert_eq!(
            (short.line, short.text, short.span, short.is_cut),
            (1, "first", 1..3, false)
        );
        let cut = source.excerpt(&(100_000..150_000));
        assert!(cut.is_cut && cut.line == 2);
        assert!(
            cut.text.len() <= 3 * SHOWN && cut.span.len() <= SHOWN,
            "{}",
            cut.text.len()
        );
        let last = source.excerpt(&(source.text().len()..source.text().len()));
        assert_eq!((last.line, last.text, last.span), (3, "last", 4..4));
    }
}
