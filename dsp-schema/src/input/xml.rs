// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses text into an XML tree. It is the only caller of the XML parser, and knows nothing about policies.
//!
//! Input that would cost the parser too much memory or time is rejected before parsing. Input that this parser accepts
//! and other XML parsers do not is rejected afterwards.

use crate::diagnostics::{Problem, Report, shown};
use crate::text::is_space;
use roxmltree::{Document, Error, Node, ParsingOptions};
use std::ops::Range;

/// The most nodes in a document's XML tree. The limit bounds memory, and is more than a policy of the largest size has.
pub(crate) const MAX_NODES: u32 = 12_000_000;
/// The limits on XML tags and comments, and on attributes. The XML parser reserves memory for all of them before it
/// reads the first.
const MAX_TAGS: usize = 10_000_000;
const MAX_ATTRIBUTES: usize = 5_000_000;
/// The most quotation marks between two XML tags, two for each attribute. The XML parser compares every pair of an
/// element's attributes.
const MAX_QUOTES: usize = 1000;
/// Most namespace prefixes. The parser stores for each element the prefixes that are in scope.
pub(crate) const MAX_PREFIXES: usize = 32;
/// A number of namespaces that is safely below the XML parser's limit.
const SAFE_NAMESPACES: usize = 65_000;
/// Longest message of the XML parser that is shown: it quotes names, which may be as long as the document.
const MAX_MESSAGE: usize = 200;

/// Why a text cannot be parsed. The location is relative to that text.
pub(crate) enum Unread {
    /// An error of the XML parser, with a line and column.
    Xml(Error),
    /// An error from this module's own checks.
    Report(Box<Report>),
}

impl Unread {
    fn fault(problem: Problem, span: Range<usize>) -> Self {
        Self::Report(Box::new(problem.at(span)))
    }
}

/// Parses a text that has at most `nodes_limit` XML nodes.
pub(crate) fn read(text: &str, nodes_limit: u32) -> Result<Document<'_>, Unread> {
    if let Some((problem, span)) = excess(text) {
        return Err(Unread::fault(problem, span));
    }
    let options = ParsingOptions {
        allow_dtd: false,
        nodes_limit,
        ..ParsingOptions::default()
    };
    let document = Document::parse_with_options(text, options).map_err(|error| match error {
        Error::DtdDetected => {
            let start = text.find("<!DOCTYPE").unwrap_or(0);
            let span = start..(start + "<!DOCTYPE".len()).min(text.len());
            let message = "the document has a document type declaration (<!DOCTYPE)";
            let help =
                "remove it and replace its entities with their values; a policy needs no DTD";
            Unread::fault(Problem::new("dtd", message, help), span)
        }
        Error::NodesLimitReached => {
            let (what, most) = ("elements, texts and comments", MAX_NODES as usize);
            Unread::fault(Problem::too_many(what, most), 0..0)
        }
        other => Unread::Xml(other),
    })?;
    let fault = declaration(text)
        .or_else(|| instruction(&document, text))
        .or_else(|| two_namespaces(&document, text));
    match fault {
        Some((problem, span)) => Err(Unread::fault(problem, span)),
        None => Ok(document),
    }
}

/// A text's counts of everything that is limited for a whole file. The counts of pieces that are cut before a `<` add
/// up to those of the whole.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    tags: usize,
    attributes: usize,
    prefixes: usize,
    namespaces: usize,
}

impl Tally {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let count = |which: u8| bytes.iter().filter(|byte| **byte == which).count();
        Self {
            tags: count(b'<'),
            attributes: count(b'='),
            prefixes: text.matches("xmlns:").count(),
            namespaces: text.matches("xmlns").count(),
        }
    }

    /// Subtracts the counts of XML tags, attributes and namespaces in a piece of a text from those of the whole text.
    pub(crate) fn minus(self, piece: Self) -> Option<Self> {
        Some(Self {
            tags: self.tags.checked_sub(piece.tags)?,
            attributes: self.attributes.checked_sub(piece.attributes)?,
            prefixes: self.prefixes.checked_sub(piece.prefixes)?,
            namespaces: self.namespaces.checked_sub(piece.namespaces)?,
        })
    }

    pub(crate) const fn plus(self, more: Self) -> Self {
        Self {
            tags: self.tags + more.tags,
            attributes: self.attributes + more.attributes,
            prefixes: self.prefixes + more.prefixes,
            namespaces: self.namespaces + more.namespaces,
        }
    }

    /// Whether files with these counts are certain to be within all limits.
    pub(crate) fn are_within_bounds(files: &[Self]) -> bool {
        // A tag makes at most one node, and so does the text before it. The file itself is one more node.
        let nodes: usize = files.iter().map(|file| 2 * file.tags + 1).sum();
        nodes < MAX_NODES as usize
            && files.iter().all(|file| {
                file.tags <= MAX_TAGS
                    && file.attributes <= MAX_ATTRIBUTES
                    && file.prefixes <= MAX_PREFIXES
                    && file.namespaces <= SAFE_NAMESPACES
            })
    }
}

/// The limit that a text exceeds, and where it does.
fn excess(text: &str) -> Option<(Problem, Range<usize>)> {
    let (mut tags, mut attributes, mut quotes) = (0, 0, 0);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'<' => (tags, quotes) = (tags + 1, 0),
            b'=' => attributes += 1,
            b'"' | b'\'' => quotes += 1,
            _ => continue,
        }
        let (what, most) = if tags > MAX_TAGS {
            ("tags", MAX_TAGS)
        } else if attributes > MAX_ATTRIBUTES {
            ("attributes", MAX_ATTRIBUTES)
        } else if quotes > MAX_QUOTES {
            ("quotation marks between two tags", MAX_QUOTES)
        } else {
            continue;
        };
        return Some((Problem::too_many(what, most), at..at + 1));
    }
    let (at, prefix) = text.match_indices("xmlns:").nth(MAX_PREFIXES)?;
    let message = format!("the document has more than {MAX_PREFIXES} namespace prefixes (xmlns:)");
    let help = "declare each namespace once, on the root element";
    let problem = Problem::new("too-many", message, help);
    Some((problem, at..at + prefix.len()))
}

/// Checks the XML declaration. The XML parser checks only its syntax, and only if a blank follows `<?xml`.
fn declaration(text: &str) -> Option<(Problem, Range<usize>)> {
    let start = text.len() - without_bom(text).len();
    let inner = text[start..].strip_prefix("<?xml")?.split_once("?>")?.0;
    let malformed = || {
        let message = "invalid XML declaration";
        Some((Problem::syntax(message), start..start + "<?xml".len()))
    };
    let mut names = ["version", "encoding", "standalone"].into_iter();
    let mut rest = inner;
    loop {
        let next = rest.trim_start_matches(is_space);
        if next.is_empty() {
            // A declaration without attributes lacks the required version.
            return if rest.len() == inner.len() {
                malformed()
            } else {
                None
            };
        }
        let Some((name, quoted)) = next.split_once('=').filter(|_| next.len() < rest.len()) else {
            return malformed();
        };
        let (name, quoted) = (
            name.trim_end_matches(is_space),
            quoted.trim_start_matches(is_space),
        );
        let is_first = rest.len() == inner.len();
        if !names.any(|known| known == name) || (is_first && name != "version") {
            return malformed();
        }
        let quote = quoted.chars().next().filter(|c| ['"', '\''].contains(c));
        let Some((value, after)) = quote.and_then(|quote| quoted[1..].split_once(quote)) else {
            return malformed();
        };
        let minor = value.strip_prefix("1.").unwrap_or("");
        let is_fine = match name {
            "version" => !minor.is_empty() && minor.bytes().all(|b| b.is_ascii_digit()),
            // After a byte order mark, no earlier check has looked at the declared encoding.
            "encoding" => encoding_rs::Encoding::for_label(value.as_bytes()).is_some(),
            _ => ["yes", "no"].contains(&value),
        };
        if !is_fine {
            let found = shown(value);
            let problem = match name {
                "encoding" => Problem::unsupported_encoding(&found),
                name => Problem::syntax(&format!(
                    "{found:?} is not a valid {name} value in the XML declaration"
                )),
            };
            let at = value.as_ptr() as usize - text.as_ptr() as usize;
            return Some((problem, at..at + value.len()));
        }
        rest = after;
    }
}

/// Finds a processing instruction with the reserved name `xml`, other than the declaration.
fn instruction(document: &Document<'_>, text: &str) -> Option<(Problem, Range<usize>)> {
    let begin = without_bom(text);
    let start = text.len() - begin.len();
    // Most documents have no processing instruction, and need not be searched.
    begin.strip_prefix("<?xml").unwrap_or(begin).find("<?")?;
    let instructions = document.descendants().filter(Node::is_pi);
    let mut own = instructions.filter(|node| {
        let name = node.pi().map_or("", |pi| pi.target);
        let is_declaration = name == "xml" && node.range().start == start;
        name.eq_ignore_ascii_case("xml") && !is_declaration
    });
    let span = own.next()?.range();
    let message = "a processing instruction cannot be named xml";
    Some((Problem::syntax(message), span))
}

/// An element with the attribute `xmlns` twice, which the parser takes for two namespaces.
fn two_namespaces(document: &Document<'_>, text: &str) -> Option<(Problem, Range<usize>)> {
    text.match_indices("xmlns").nth(1)?;
    let twice = document.descendants().find(|node| {
        let mut unnamed = node
            .namespaces()
            .filter(|namespace| namespace.name().is_none());
        unnamed.nth(1).is_some()
    });
    let start = twice?.range().start;
    let message = "attribute 'xmlns' is already defined";
    Some((Problem::syntax(message), start..start + 1))
}

/// A text without its byte order mark.
fn without_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// The XML parser's message without its trailing position, because the diagnostic has a better one.
pub(crate) fn message(error: &Error) -> String {
    let message = error.to_string();
    let bare = match message.rfind(" at ") {
        Some(at)
            if message[at + 4..]
                .bytes()
                .all(|b| b.is_ascii_digit() || b == b':') =>
        {
            &message[..at]
        }
        _ => &message,
    };
    if bare.chars().count() <= MAX_MESSAGE {
        return bare.to_owned();
    }
    bare.chars()
        .take(MAX_MESSAGE)
        .chain("...".chars())
        .collect()
}
