// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses questions and expectations. Each takes one line of words that are separated by white space.
//!
//! ```text
//! [allow|deny] SUBJECT [CLASS:]PERMISSION [OBJECT] [port PORTS] [from port PORTS] [becomes ZONE]
//!     [unit UNIT | cgroup PATH] [user UID] [path PATH] [phase PHASE] [at TIME]
//! [allow|deny] SUBJECT [file:]read|write PATH [phase PHASE] [at TIME]
//! [allow|deny] SUBJECT [protocol:]PROTOCOL [OBJECT] [phase PHASE] [at TIME]
//! ```

mod clauses;
mod file;
mod protocol;
mod question;
mod tokens;
mod verb;
mod within;

use super::compiled::Compiled;
use super::files::{FileExpectation, FileQuestion};
use super::protocols::{ProtocolExpectation, ProtocolQuestion};
use super::question::{Expectation, Question, When, Within};
use crate::diagnostics::{DiagnosticKind, Diagnostics, Report, Source};
use crate::input::encoding;
use crate::language::MAX_SOURCE_LEN;
use crate::parse::Reader;
use file::is_about_file;
use protocol::is_about_protocol;
use std::collections::BTreeMap;
use tokens::words;
use verb::classes_of;
use within::take_sets;

/// The contents of a file of expectations.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Expectations {
    /// Those about files.
    pub files: Vec<FileExpectation>,
    /// Those about IP protocols.
    pub protocols: Vec<ProtocolExpectation>,
    /// All others.
    pub others: Vec<Expectation>,
    /// What narrows an expectation, by its line. Most lines have nothing.
    pub within: BTreeMap<usize, Within>,
}

impl Compiled {
    /// Parses a question's text into one question for each permission class that has the named permission, and the
    /// phase, time and process that they are limited to. `name` is the text's name in error messages.
    pub fn questions(&self, name: &str, text: &str) -> Result<(Vec<Question>, When), Diagnostics> {
        read(name, text, self, |reader, end| {
            reader.question(self, &words(text, 0), end)
        })
    }

    /// The same, for a question that may name sets or a host.
    pub fn questions_within(
        &self,
        name: &str,
        text: &str,
    ) -> Result<(Vec<Question>, When, Within), Diagnostics> {
        let mut words = words(text, 0);
        let mut within = take_sets(&mut words, &self.names.sets);
        read(name, text, self, |reader, end| {
            reader.take_places(&mut words, &self.names, &mut within);
            reader.question(self, &words, end)
        })
        .map(|(questions, when)| (questions, when, within))
    }

    /// Parses a question about a file; `None` if the text asks about something else.
    pub fn file_question(
        &self,
        name: &str,
        text: &str,
    ) -> Result<Option<(FileQuestion, When)>, Diagnostics> {
        let words = words(text, 0);
        if !is_about_file(&words) {
            return Ok(None);
        }
        read(name, text, self, |reader, end| {
            reader.file_question(&words, end)
        })
        .map(Some)
    }

    /// Parses a question about an IP protocol; `None` if the text asks about something else.
    pub fn protocol_question(
        &self,
        name: &str,
        text: &str,
    ) -> Result<Option<(ProtocolQuestion, When, Within)>, Diagnostics> {
        let mut words = words(text, 0);
        let within = take_sets(&mut words, &self.names.sets);
        if !is_about_protocol(&words) {
            return Ok(None);
        }
        read(name, text, self, |reader, end| {
            reader.protocol_question(&words, end)
        })
        .map(|(question, when)| Some((question, when, within)))
    }

    /// Parses a file of questions about this policy, each with its expected answer. It refuses those about files and
    /// protocols, and those that name sets.
    pub fn expectations(&self, name: &str, bytes: &[u8]) -> Result<Vec<Expectation>, Diagnostics> {
        Ok(expectations(name, bytes, self, false)?.others)
    }

    /// The same, with all kinds of expectations.
    pub fn all_expectations(&self, name: &str, bytes: &[u8]) -> Result<Expectations, Diagnostics> {
        expectations(name, bytes, self, true)
    }
}

/// Runs `parse` on a line, with the location at which to report a missing word.
fn read<T>(
    name: &str,
    text: &str,
    policy: &Compiled,
    parse: impl FnOnce(&mut Reader<'_>, std::ops::Range<usize>) -> Option<T>,
) -> Result<T, Diagnostics> {
    let source = Source::new(name, text);
    let mut reader = Reader::with_names_of(&source, &policy.model);
    let end = text.trim_end().len();
    let found = parse(&mut reader, end..end);
    let faults = reader.faults;
    match found {
        Some(found) if faults.is_empty() => Ok(found),
        _ => Err(Diagnostics::new(source, faults)),
    }
}

/// Reads a file of expectations; `#` starts a comment.
fn expectations(
    name: &str,
    bytes: &[u8],
    policy: &Compiled,
    takes_all: bool,
) -> Result<Expectations, Diagnostics> {
    if bytes.len() > MAX_SOURCE_LEN {
        let fault = Report::of(DiagnosticKind::TooLarge { len: bytes.len() }, 0..0);
        return Err(Diagnostics::new(Source::new(name, ""), vec![fault]));
    }
    let text = encoding::decode(name, bytes)?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let source = Source::new(name, text);
    let mut reader = Reader::with_names_of(&source, &policy.model);
    let mut found = Expectations::default();
    let mut offset = 0;
    for (line, whole) in (1..).zip(text.split('\n')) {
        let said = whole.split('#').next().unwrap_or("");
        let mut words = words(said, offset);
        if let Some(question) = words.get_mut(1..).filter(|_| takes_all) {
            let mut within = take_sets(question, &policy.names.sets);
            reader.take_places(question, &policy.names, &mut within);
            found
                .within
                .extend((!within.is_any()).then_some((line, within)));
        }
        if let [first, question @ ..] = words.as_slice() {
            let end = offset + said.trim_end().len();
            let allowed = reader.keyword(first, "expectation", &["allow", "deny"]);
            if takes_all && is_about_protocol(question) {
                let asked = reader.protocol_question(question, end..end);
                found
                    .protocols
                    .extend(asked.map(|(question, when)| ProtocolExpectation {
                        line,
                        text: said.trim().to_owned(),
                        allowed: allowed == Some("allow"),
                        question,
                        when,
                    }));
            } else if takes_all && is_about_file(question) {
                let asked = reader.file_question(question, end..end);
                found
                    .files
                    .extend(asked.map(|(question, when)| FileExpectation {
                        line,
                        text: said.trim().to_owned(),
                        allowed: allowed == Some("allow"),
                        question,
                        when,
                    }));
            } else if let (Some(allowed), Some((asked, when))) =
                (allowed, reader.question(policy, question, end..end))
            {
                let (perhaps, span) = (asked.len() > 1, question[1].span.clone());
                match asked.into_iter().next() {
                    Some(question) if !perhaps => found.others.push(Expectation {
                        line,
                        text: said.trim().to_owned(),
                        allowed: allowed == "allow",
                        question,
                        when,
                    }),
                    _ => {
                        let word = question[1].text.clone();
                        let classes = classes_of(&word);
                        reader.fault(DiagnosticKind::Ambiguous { word, classes }, span);
                    }
                }
            }
        }
        offset += whole.len() + 1;
    }
    let is_empty = found.others.is_empty() && found.files.is_empty() && found.protocols.is_empty();
    if is_empty && reader.faults.is_empty() {
        // A file without expectations is an error, because every policy would pass it.
        let kind = DiagnosticKind::MissingPart {
            what: "expectation",
        };
        reader.fault(kind, text.len()..text.len());
    }
    let faults = reader.faults;
    if faults.is_empty() {
        Ok(found)
    } else {
        Err(Diagnostics::new(source, faults))
    }
}
