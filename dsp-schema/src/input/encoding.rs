// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From the bytes of a file to its text, and back. The bytes are what is stored and hashed; the text is what the XML parser
//! reads, and what spans index.
//!
//! A byte order mark decides the encoding. Otherwise the XML declaration does, and without one it is UTF-8.

use crate::diagnostics::{Diagnostics, Problem, Source, shown};
use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use quick_xml::events::Event;
use std::borrow::Cow;
use std::ops::Range;

const BOM: char = '\u{feff}';

/// The text of one file. `name` is what errors call it.
///
/// White space before the XML declaration, which XML forbids, is moved behind it. A byte order mark stays.
///
/// # Errors
/// The encoding is unknown, or the bytes are not text in it.
pub fn decode<'b>(name: &str, bytes: &'b [u8]) -> Result<Cow<'b, str>, Diagnostics> {
    let refuse = |text: &str, problem: Problem, span| {
        Diagnostics::new(Source::new(name, text), vec![problem.at(span)])
    };
    let encoding = encoding_of(bytes).map_err(|(problem, label)| {
        // The XML declaration is ASCII, so it can be shown although the file's encoding is unknown.
        let head = String::from_utf8_lossy(&bytes[..label.end]);
        refuse(&head, problem, label)
    })?;
    let (text, malformed) =
        match encoding.decode_without_bom_handling_and_without_replacement(bytes) {
            Some(text) => (text, None),
            None => valid_prefix(encoding, bytes),
        };
    if let Some(offset) = text.find('\0') {
        let message = format!("NUL character at byte {offset}");
        let help = "save the file as UTF-8; this may be UTF-16 without a byte order mark, UTF-32, or not a text file";
        let problem = Problem::new("nul-byte", message, help);
        return Err(refuse(&text[..offset], problem, offset..offset));
    }
    if let Some(offset) = malformed {
        let message = format!("invalid {} at byte {offset}", encoding.name());
        let problem = if encoding == UTF_8 {
            let help = "save the file as UTF-8, or declare its encoding: \
                        <?xml version=\"1.0\" encoding=\"windows-1252\"?>";
            Problem::new("not-utf8", message, help)
        } else {
            let help = "save the file as UTF-8, and write encoding=\"UTF-8\"";
            Problem::new("not-in-encoding", message, help)
        };
        return Err(refuse(&text, problem, text.len()..text.len()));
    }
    Ok(match indented_declaration(&text) {
        Some([mark, space, declaration, rest]) => [mark, declaration, space, rest].concat().into(),
        None => text,
    })
}

/// Saves an edited text the way its original was saved: the inverse of [`decode`]. A character that the encoding lacks
/// becomes a character reference.
pub fn encode(original: &[u8], text: &str) -> Vec<u8> {
    let encoding = encoding_of(original).unwrap_or(UTF_8);
    let (was, _) = encoding.decode_without_bom_handling(original);
    let restored = indented_declaration(&was).and_then(|[mark, space, declaration, _]| {
        let rest = text.strip_prefix(&[mark, declaration, space].concat())?;
        Some([mark, space, declaration, rest].concat())
    });
    let text = restored.as_deref().unwrap_or(text);
    // `encoding_rs` has no encoder for UTF-16.
    if encoding == UTF_16LE {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    } else if encoding == UTF_16BE {
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    } else {
        encoding.encode(text).0.into_owned()
    }
}

/// Whether an offset in the bytes of a file is the same offset in its text.
pub(crate) fn is_utf8(bytes: &[u8]) -> bool {
    encoding_of(bytes).is_ok_and(|encoding| encoding == UTF_8)
}

/// The encoding of a file, or what is wrong with the declared one and where its name is.
fn encoding_of(bytes: &[u8]) -> Result<&'static Encoding, (Problem, Range<usize>)> {
    if let Some((encoding, _)) = Encoding::for_bom(bytes) {
        return Ok(encoding);
    }
    let mut reader = quick_xml::Reader::from_reader(bytes.trim_ascii_start());
    let Ok(Event::Decl(declaration)) = reader.read_event() else {
        return Ok(UTF_8);
    };
    let Some(Ok(label)) = declaration.encoding() else {
        return Ok(UTF_8);
    };
    // A declaration that is readable as ASCII is not in UTF-16, whatever it says.
    let declared =
        Encoding::for_label_no_replacement(label.as_bytes()).map(Encoding::output_encoding);
    let found = shown(&label);
    let problem = match declared {
        // Both readings are possible, and the wrong one would change the paths in the policy.
        Some(encoding)
            if encoding.is_single_byte() && !bytes.is_ascii() && str::from_utf8(bytes).is_ok() =>
        {
            let message = format!(
                "the document declares the encoding {found}, but its bytes look like UTF-8"
            );
            let help =
                "write encoding=\"UTF-8\", or save the file in the encoding that it declares";
            Problem::new("looks-like-utf8", message, help)
        }
        // In encodings that are not ASCII-compatible, a reviewer could see markup that the parser does not.
        Some(encoding) if encoding.is_ascii_compatible() => return Ok(encoding),
        _ => Problem::unsupported_encoding(&found),
    };
    let start = label
        .as_bytes()
        .first()
        .and_then(|first| bytes.element_offset(first));
    Err((
        problem,
        start.map_or(0..0, |start| start..start + label.len()),
    ))
}

/// Splits a text with white space before its declaration into the byte order mark, that space, the declaration and the
/// rest.
fn indented_declaration(text: &str) -> Option<[&str; 4]> {
    let (mark, unmarked) = text.split_at(usize::from(text.starts_with(BOM)) * BOM.len_utf8());
    let (space, rest) = unmarked.split_at(unmarked.len() - unmarked.trim_ascii_start().len());
    if space.is_empty() || !rest.starts_with("<?xml") {
        return None;
    }
    let (declaration, rest) = rest.split_at(rest.find("?>")? + "?>".len());
    Some([mark, space, declaration, rest])
}

/// The text before the first malformed byte, and that byte's offset.
fn valid_prefix(encoding: &'static Encoding, bytes: &[u8]) -> (Cow<'static, str>, Option<usize>) {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(room.unwrap_or_default());
    let offset = match decoder.decode_to_string_without_replacement(bytes, &mut text, true) {
        (DecoderResult::Malformed(bad, behind), read) => {
            read.saturating_sub(usize::from(bad + behind))
        }
        (_, read) => read,
    };
    (text.into(), Some(offset))
}
