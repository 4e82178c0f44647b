// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses questions and expectations. Each takes one line of words that are separated by white space.
//!
//! ```text
//! [allow|deny] SUBJECT [CLASS:]PERMISSION [OBJECT] [port PORTS] [from port PORTS] [becomes ZONE]
//!     [unit UNIT | cgroup PATH] [user UID] [path PATH] [phase PHASE] [at TIME]
//! ```

mod clauses;
mod question;
mod tokens;
mod verb;

use super::compiled::Compiled;
use super::question::{Expectation, Question, When};
use crate::diagnostics::{Diagnostic, DiagnosticKind, Diagnostics, Source};
use crate::input::encoding;
use crate::language::MAX_SOURCE_LEN;
use crate::parse::Reader;
use tokens::words;
use verb::classes_of;

impl Compiled {
    /// Parses a question's text into one question for each permission class that has the named permission, and the
    /// phase, time and process that they are limited to. `name` is the text's name in error messages.
    pub fn questions(&self, name: &str, text: &str) -> Result<(Vec<Question>, When), Diagnostics> {
        questions(name, text, self)
    }

    /// Parses a file of questions about this policy, each with its expected answer.
    pub fn expectations(&self, name: &str, bytes: &[u8]) -> Result<Vec<Expectation>, Diagnostics> {
        expectations(name, bytes, self)
    }
}

/// Parses one question. A permission that is written without its class gives one question for each class that has it.
fn questions(
    name: &str,
    text: &str,
    policy: &Compiled,
) -> Result<(Vec<Question>, When), Diagnostics> {
    let source = Source::new(name, text);
    let mut reader = Reader::with_names_of(&source, policy.document());
    let words = words(text, 0);
    let end = text.trim_end().len();
    let found = reader.question(policy, &words, end..end);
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
) -> Result<Vec<Expectation>, Diagnostics> {
    if bytes.len() > MAX_SOURCE_LEN {
        let fault = Diagnostic::new(DiagnosticKind::TooLarge { len: bytes.len() }, 0..0);
        return Err(Diagnostics::new(Source::new(name, ""), vec![fault]));
    }
    let text = encoding::decode(name, bytes)?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let source = Source::new(name, text);
    let mut reader = Reader::with_names_of(&source, policy.document());
    let mut found = Vec::new();
    let mut offset = 0;
    for (line, whole) in (1..).zip(text.split('\n')) {
        let said = whole.split('#').next().unwrap_or("");
        let words = words(said, offset);
        if let [first, question @ ..] = words.as_slice() {
            let end = offset + said.trim_end().len();
            let allowed = reader.keyword(first, "expectation", &["allow", "deny"]);
            let asked = reader.question(policy, question, end..end);
            if let (Some(allowed), Some((asked, when))) = (allowed, asked) {
                let (perhaps, span) = (asked.len() > 1, question[1].span.clone());
                match asked.into_iter().next() {
                    Some(question) if !perhaps => found.push(Expectation {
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
    if found.is_empty() && reader.faults.is_empty() {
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
