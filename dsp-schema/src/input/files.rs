// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Packs a policy of several files into the one byte string that is stored, sent and hashed. A policy of one file is
//! that file.
//!
//! ```text
//! DSP files 1\n   then for each file, the main document first and the others in the order of their includes:
//! NAME\n LENGTH\n BYTES \n          NAME as in href, LENGTH in decimal digits
//! ```
//!
//! No XML document starts with this header, and the same files have exactly one encoding. This module does no I/O.

use super::encoding;
use super::xml::{self, MAX_NODES};
use crate::language::NAMESPACE;
use crate::text::is_blank;
use std::ops::Range;
use std::path::Path;

const MAGIC: &[u8] = b"DSP files 1\n";
/// Most files that a document includes.
pub(crate) const MAX_INCLUDES: usize = 1000;
/// Longest name of an included file.
const MAX_HREF: usize = 255;

/// A file of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// For the main document, its file name. For an included file, its `href`.
    pub name: String,
    /// The file's contents.
    pub bytes: Vec<u8>,
}

/// The error for bytes that start like a packed policy but are malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the policy's files are not in the format that `dsictl` packs: error at byte {at}")]
pub struct PackError {
    /// Offset of the invalid byte.
    pub at: usize,
}

/// Packs the files of a policy into one byte string. A single file is returned unchanged.
pub fn pack(files: &[File]) -> Vec<u8> {
    if let [file] = files {
        return file.bytes.clone();
    }
    let mut packed = MAGIC.to_vec();
    for file in files {
        packed.extend(format!("{}\n{}\n", file.name, file.bytes.len()).as_bytes());
        packed.extend(&file.bytes);
        packed.push(b'\n');
    }
    packed
}

/// The files of a policy, the main document first. `name` is what the file is called if there is only one.
///
/// # Errors
/// [`PackError`] for what [`pack`] would not make.
pub fn unpack(name: &str, bytes: &[u8]) -> Result<Vec<File>, PackError> {
    let files = places(name, bytes)?.into_iter().map(|(name, place)| File {
        name: name.to_owned(),
        bytes: bytes[place].to_vec(),
    });
    Ok(files.collect())
}

/// The name of each file of a packed policy, and its byte range.
pub(crate) fn places<'b>(
    name: &'b str,
    bytes: &'b [u8],
) -> Result<Vec<(&'b str, Range<usize>)>, PackError> {
    let Some(mut rest) = bytes.strip_prefix(MAGIC) else {
        return Ok(vec![(name, 0..bytes.len())]);
    };
    let mut files = Vec::new();
    while !rest.is_empty() {
        let error = PackError {
            at: bytes.len() - rest.len(),
        };
        let (name, after) = line(rest).ok_or(error)?;
        let (len, after) = line(after).ok_or(error)?;
        let len: usize = len
            .parse()
            .ok()
            .filter(|n: &usize| n.to_string() == len)
            .ok_or(error)?;
        let start = bytes.len() - after.len();
        rest = after
            .get(len..)
            .and_then(|after| after.strip_prefix(b"\n"))
            .ok_or(error)?;
        // The main document may have any plain file name. The other names are paths relative to it.
        let is_name = if files.is_empty() {
            !name.is_empty() && !name.contains('/')
        } else {
            is_href(name)
        };
        if !is_name {
            return Err(error);
        }
        files.push((name, start..start + len));
    }
    if files.len() < 2 {
        return Err(PackError { at: bytes.len() });
    }
    Ok(files)
}

fn line(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = bytes.iter().take(4096).position(|b| *b == b'\n')?;
    let text = std::str::from_utf8(&bytes[..end]).ok()?;
    Some((text, &bytes[end + 1..]))
}

/// Whether a path stays below the directory that it starts in, whatever system reads it.
pub(crate) fn is_href(text: &str) -> bool {
    let part = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
            && part
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
    };
    text.len() <= MAX_HREF && text.split('/').all(part)
}

/// The names of the files that a main document includes, so that the caller can read them. The list is empty if the
/// document is invalid, which [`Policy::parse`](crate::Policy::parse) reports.
pub fn includes(bytes: &[u8]) -> Vec<String> {
    let Ok(text) = encoding::decode("", bytes) else {
        return Vec::new();
    };
    let Ok(document) = xml::read(&text, MAX_NODES) else {
        return Vec::new();
    };
    let mut found: Vec<String> = Vec::new();
    for include in document
        .root_element()
        .children()
        .filter(|node| node.has_tag_name((NAMESPACE, "includes")))
        .flat_map(|section| section.children())
        .filter(|node| node.has_tag_name((NAMESPACE, "include")))
    {
        let href = include
            .attribute("href")
            .unwrap_or("")
            .trim_matches(is_blank);
        if is_href(href) && !found.iter().any(|other| other == href) {
            found.push(href.to_owned());
        }
        // More than `MAX_INCLUDES` includes are an error, which the parser reports.
        if found.len() > MAX_INCLUDES {
            break;
        }
    }
    found
}

/// The name of each file in error messages, given the main document's name.
pub(crate) fn labels(main: &str, files: &[File]) -> impl Iterator<Item = String> {
    let included = files.iter().skip(1).map(|file| beside(main, &file.name));
    std::iter::once(main.to_owned()).chain(included)
}

/// The path of an included file, given the name of the including document.
pub(crate) fn beside(main: &str, href: &str) -> String {
    Path::new(main)
        .with_file_name(href)
        .to_string_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, bytes: &[u8]) -> File {
        File {
            name: name.to_owned(),
            bytes: bytes.to_vec(),
        }
    }

    #[test]
    fn files_are_packed_and_unpacked_byte_for_byte() {
        let files = [
            file("main.xml", b"<a>\r\n</a>\n"),
            file("parts/b.xml", b"\n\n<b/>"),
            file("c.xml", b""),
        ];
        let packed = pack(&files);
        assert_eq!(unpack("other", &packed).unwrap(), files);
        assert_eq!(pack(&files[..1]), files[0].bytes);
        assert_eq!(
            unpack("one.xml", &files[0].bytes).unwrap(),
            [file("one.xml", &files[0].bytes)]
        );
        for end in MAGIC.len()..packed.len() {
            // Truncating after a file leaves a valid pack with one file less. The document's includes reveal the
            // missing file.
            if let Ok(found) = unpack("x", &packed[..end]) {
                assert_eq!(pack(&found), packed[..end]);
            }
        }
    }

    #[test]
    fn only_what_pack_makes_is_unpacked() {
        let main = b"DSP files 1\nmain.xml\n1\nx\n";
        let with = |rest: &[u8]| unpack("x", &[main, rest].concat());
        assert!(with(b"b.xml\n0\n\n").is_ok());
        for bad in [
            &b""[..],
            b"../b.xml\n0\n\n",
            b"/b.xml\n0\n\n",
            b"b.xml\n00\n\n",
            b"b.xml\n+0\n\n",
            b"b.xml\n1\n\n",
            b"b.xml\n0\n\nrest",
            b"b.xml\n99999999999999999999\n\n",
            b"b.xml",
        ] {
            assert!(with(bad).is_err(), "{}", String::from_utf8_lossy(bad));
        }
    }

    #[test]
    fn a_path_stays_in_its_tree() {
        for fine in ["a.xml", "parts/a.xml", "a-b_c.1/d..xml", "_"] {
            assert!(is_href(fine), "{fine}");
        }
        for bad in [
            "",
            "/a",
            "a/",
            "a//b",
            "../a",
            "a/../b",
            ".",
            "./a",
            ".a",
            "a\\b",
            "file:a",
            "http://x/a",
            "a b",
            "-a",
            "C:a",
            "a\0",
        ] {
            assert!(!is_href(bad), "{bad}");
        }
    }
}
