// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the source of a signed policy, whose bytes cannot change. Releases up to 1.1.0 accepted UTF-16 without a byte
//! order mark, so such a file gets its mark here.

use super::files::{self, File, PackError};

/// The byte order mark that a file in UTF-16 lacks. A policy starts with `<` or white space.
pub(crate) fn missing_mark(bytes: &[u8]) -> Option<[u8; 2]> {
    match bytes {
        [b'<' | b' ' | b'\t' | b'\r' | b'\n', 0, ..] => Some([0xff, 0xfe]),
        [0, b'<' | b' ' | b'\t' | b'\r' | b'\n', ..] => Some([0xfe, 0xff]),
        _ => None,
    }
}

/// As [`files::unpack`], with the missing byte order marks.
pub fn unpack(name: &str, bytes: &[u8]) -> Result<Vec<File>, PackError> {
    let mut files = files::unpack(name, bytes)?;
    for file in &mut files {
        if let Some(mark) = missing_mark(&file.bytes) {
            file.bytes.splice(..0, mark);
        }
    }
    Ok(files)
}
