// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Splits a line into words with their locations.

use crate::parse::Value;
use crate::text::is_blank;
use std::ops::Range;

/// The words of a text that starts at an offset of the source.
pub(crate) fn words(text: &str, offset: usize) -> Vec<Value> {
    text.split(|c: char| is_blank(c) || c.is_ascii_whitespace())
        .filter(|word| !word.is_empty())
        .map(|word| {
            let start = offset + (word.as_ptr() as usize - text.as_ptr() as usize);
            Value {
                text: word.to_owned(),
                span: start..start + word.len(),
            }
        })
        .collect()
}

/// The part of a word in a byte range, with its location.
pub(super) fn part(word: &Value, range: Range<usize>) -> Value {
    Value {
        text: word.text[range.clone()].to_owned(),
        span: word.span.start + range.start..word.span.start + range.end,
    }
}
