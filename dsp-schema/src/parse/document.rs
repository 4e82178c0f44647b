// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The stages of a full parse: unpack the files, decode them, parse the XML, read the elements, and check the rules
//! against each other.

use super::reader::{Declared, Reader};
use super::root::Namespaces;
use crate::Document;
use crate::check;
use crate::diagnostics::{Collector, DiagnosticKind, Diagnostics, Position, Report, Source};
use crate::input::encoding;
use crate::input::files::{self, File};
use crate::input::xml::{self, MAX_NODES, Unread};
use crate::language::MAX_SOURCE_LEN;
use crate::policy::{Dsp, Files, ProtocolRules, Scopes};
use crate::text::is_no_break_space;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::ops::Range;

/// The first elements and attributes that were added to their lists after [`Dsp`] was released.
const LATER: &[&str] = &["files", "paths", "protocols", "addresses"];

/// Which elements and attributes a parser knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edition {
    /// Those that a [`Dsp`] can hold.
    Released,
    /// All.
    Current,
}

impl Edition {
    /// The known ones of a list of names. Those that a [`Dsp`] cannot hold come last, and begin with one of [`LATER`].
    pub(super) fn known(self, names: &'static [&'static str]) -> &'static [&'static str] {
        let later = names.iter().position(|name| LATER.contains(name));
        &names[..later
            .filter(|_| self == Self::Released)
            .unwrap_or(names.len())]
    }
}

/// Parses and checks a document that a [`Dsp`] can hold, as [`Document::parse`] does. It refuses any other.
pub fn parse(name: &str, bytes: &[u8]) -> Result<Dsp, Diagnostics> {
    Ok(document(name, bytes, Edition::Released)?.dsp)
}

pub(crate) fn document(
    name: &str,
    bytes: &[u8],
    edition: Edition,
) -> Result<Document, Diagnostics> {
    let (mut document, _) = checked(name, bytes, edition)?;
    document.dsp.source_sha256 = Sha256::digest(bytes).into();
    Ok(document)
}

/// Parses and checks a document. The model's hash is not set yet.
pub(super) fn checked(
    name: &str,
    bytes: &[u8],
    edition: Edition,
) -> Result<(Document, Setting), Diagnostics> {
    if bytes.len() > MAX_SOURCE_LEN {
        return Err(refuse(
            name,
            "",
            DiagnosticKind::TooLarge { len: bytes.len() },
            0..0,
        ));
    }
    let Ok(files) = files::unpack(name, bytes) else {
        return Err(refuse(name, "", DiagnosticKind::BadFiles, 0..0));
    };
    let mut draft = draft(name, &files, edition)?;
    if let Some(document) = draft.document {
        check::policy(document.view(), &mut draft.faults);
        check::protocols::errors(document.view(), &mut draft.faults);
        check::hosts::errors(document.view(), &mut draft.faults);
        check::files::errors(&document.dsp, &document.files, &mut draft.faults);
        if draft.faults.is_empty() {
            return Ok((document, draft.setting));
        }
    }
    Err(Diagnostics::new(draft.source, draft.faults))
}

fn refuse(name: &str, text: &str, kind: DiagnosticKind, span: Range<usize>) -> Diagnostics {
    Diagnostics::new(Source::new(name, text), vec![Report::of(kind, span)])
}

/// A document whose rules have been parsed, but not yet checked against each other.
pub(super) struct Draft {
    pub(super) source: Source,
    pub(super) document: Option<Document>,
    pub(super) setting: Setting,
    pub(super) faults: Collector,
}

/// All that the meaning of a rule depends on, beside its own text. [`IncrementalParser`](super::IncrementalParser) relies on there being nothing else.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) declared: Declared,
    /// For each file, the namespaces that are in scope in its `<rules>`.
    pub(super) namespaces: Vec<Namespaces>,
}

/// Parses the files. `Err` if one of them is not XML.
pub(super) fn draft(name: &str, files: &[File], edition: Edition) -> Result<Draft, Diagnostics> {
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
    let mut reader = Reader {
        source: &source,
        base: 0,
        part: 0,
        faults: Collector::default(),
        declared: Declared::default(),
        names: HashMap::new(),
        numbers: HashMap::new(),
        meant: Vec::new(),
        edition,
        files: Files::default(),
        protocols: ProtocolRules::new(),
        scopes: Scopes::new(),
        resolvers: None,
    };
    let (dsp, namespaces) = reader.dsp(&documents, files).unzip();
    let document = dsp.map(|dsp| Document {
        dsp,
        files: reader.files,
        protocols: reader.protocols,
        scopes: reader.scopes,
        resolvers: reader.resolvers,
        sets: std::mem::take(&mut reader.declared.sets),
    });
    let setting = Setting {
        declared: reader.declared,
        namespaces: namespaces.unwrap_or_default(),
    };
    Ok(Draft {
        document,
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
        return Report::of(DiagnosticKind::NoBreakSpace, start..end);
    }
    let message = xml::message(error);
    Report::of(DiagnosticKind::Syntax { message }, start..end)
}
