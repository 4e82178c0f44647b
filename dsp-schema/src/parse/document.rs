// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The stages of a full parse: unpack the files, decode them, parse the XML, read the elements, and check the rules
//! against each other.

use super::reader::{Declared, Reader};
use super::root::Outline;
use crate::check::{self, Size};
use crate::diagnostics::{Collector, Diagnostics, Position, Problem, Report, Source};
use crate::input::files::{self, File, PackError};
use crate::input::xml::{self, MAX_NODES, Unread};
use crate::input::{encoding, stored};
use crate::language::MAX_SOURCE_LEN;
use crate::policy::{Defaults, Policy};
use crate::text::is_no_break_space;
use sha2::{Digest, Sha256};
use std::ops::Range;

/// Splits a new or a stored source into its files.
type Unpack = fn(&str, &[u8]) -> Result<Vec<File>, PackError>;

impl Policy {
    /// Parses and checks a document, or several files that [`pack`](crate::input::files::pack) has packed. `name` is the
    /// document's name in error messages, usually its file name. Included files are named relative to it.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        Self::parse_with(name, bytes, Defaults::Safe)
    }

    /// Parses the source of a policy that was signed as `image`, and gives it the meaning that it has there.
    pub fn parse_stored(name: &str, bytes: &[u8], image: &[u8]) -> Result<Self, Diagnostics> {
        Self::read(name, bytes, Defaults::of_image(image), stored::unpack)
    }

    /// As [`Self::parse`], with the defaults of another policy.
    pub fn parse_with(name: &str, bytes: &[u8], defaults: Defaults) -> Result<Self, Diagnostics> {
        Self::read(name, bytes, defaults, files::unpack)
    }

    fn read(
        name: &str,
        bytes: &[u8],
        defaults: Defaults,
        unpack: Unpack,
    ) -> Result<Self, Diagnostics> {
        let (mut policy, ..) = checked(name, bytes, defaults, unpack)?;
        policy.source_sha256 = Sha256::digest(bytes).into();
        Ok(policy)
    }
}

/// Parses and checks a document. The model's hash is not set yet.
pub(super) fn checked(
    name: &str,
    bytes: &[u8],

    defaults: Defaults,
    unpack: Unpack,
) -> Result<(Policy, Setting, Size), Diagnostics> {
    if bytes.len() > MAX_SOURCE_LEN {
        return Err(Diagnostics::too_large(name));
    }
    let Ok(files) = unpack(name, bytes) else {
        return Err(refuse(name, "", Problem::bad_files(), 0..0));
    };
    let mut draft = draft(name, &files, defaults)?;
    if let Some(policy) = draft.policy {
        let size = check::errors(&policy, &mut draft.faults);
        if draft.faults.is_empty() {
            return Ok((policy, draft.setting, size));
        }
    }
    Err(Diagnostics::new(draft.source, draft.faults))
}

impl Diagnostics {
    /// The error for a policy whose files have more than [`MAX_SOURCE_LEN`] bytes.
    pub fn too_large(name: &str) -> Self {
        refuse(name, "", Problem::too_large(), 0..0)
    }
}

fn refuse(name: &str, text: &str, problem: Problem, span: Range<usize>) -> Diagnostics {
    Diagnostics::new(Source::new(name, text), vec![problem.at(span)])
}

/// A document whose rules have been parsed, but not yet checked against each other.
pub(super) struct Draft {
    pub(super) source: Source,
    pub(super) policy: Option<Policy>,
    pub(super) setting: Setting,
    pub(super) faults: Collector,
}

/// All that the meaning of a rule depends on, beside its own text. [`IncrementalPolicy`](super::IncrementalPolicy) relies on there being nothing else.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) declared: Declared,
    pub(super) outline: Outline,
}

/// Parses the files. `Err` if one of them is not XML.
pub(super) fn draft(name: &str, files: &[File], defaults: Defaults) -> Result<Draft, Diagnostics> {
    let mut texts = Vec::new();
    for (label, file) in files::labels(name, files).zip(files) {
        let text = encoding::decode(&label, &file.bytes)?;
        texts.push((label, text));
    }
    let source = Source::of(texts.iter().map(|(label, text)| (label.clone(), &**text)));
    drop(texts);
    let mut documents = Vec::new();
    let mut faults = Vec::new();
    let mut nodes_limit = MAX_NODES;
    for n in 0..files.len() {
        let (base, text) = source.part(n);
        match xml::read(text, nodes_limit) {
            Ok(document) => {
                // The limit of XML nodes applies to all files together.
                let used = document.descendants().count() as u32;
                nodes_limit = nodes_limit.saturating_sub(used).max(1);
                documents.push(document);
            }
            Err(Unread::Xml(error)) => faults.push(syntax_error(&source, n, &error)),
            Err(Unread::Report(mut fault)) => {
                fault.span = base + fault.span.start..base + fault.span.end;
                faults.push(*fault);
            }
        }
    }
    if !faults.is_empty() {
        return Err(Diagnostics::new(source, faults));
    }
    let mut reader = Reader::new(&source, defaults);
    let (policy, outline) = reader.policy(&documents, files).unzip();
    let setting = Setting {
        declared: reader.declared,
        outline: outline.unwrap_or_default(),
    };
    Ok(Draft {
        policy,
        setting,
        faults: reader.faults,
        source,
    })
}

fn syntax_error(source: &Source, file: usize, error: &roxmltree::Error) -> Report {
    let at = error.pos();
    let start = source.offset(
        file,
        Position {
            line: at.row as usize,
            column: at.col as usize,
        },
    );
    let end = source.text()[start..]
        .chars()
        .next()
        .map_or(start, |c| start + c.len_utf8());
    if source.text()[start..].starts_with(is_no_break_space) {
        let message = "no-break space where XML needs an ordinary space";
        let help = "replace it with a space; it usually comes from text copied out of a web page";
        return Problem::new("no-break-space", message, help).at(start..end);
    }
    let message = xml::message(error);
    Problem::syntax(&message).at(start..end)
}
