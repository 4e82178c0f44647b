// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses questions and expectations. Each takes one line of words that are separated by white space.
//!
//! ```text
//! [allow|deny] SUBJECT [CLASS:]PERMISSION [OBJECT] [port PORTS] [from port PORTS] [becomes ZONE]
//!     [unit UNIT | cgroup PATH] [user UID] [path PATH] [phase PHASE] [at TIME]
//! [allow|deny] SUBJECT [file:]read|write|execute PATH [owner UID] [phase PHASE] [at TIME]
//! [allow|deny] SUBJECT [protocol:]PROTOCOL [OBJECT] [phase PHASE] [at TIME]
//! [allow|deny] SUBJECT sctp OBJECT [port PORTS] [phase PHASE] [at TIME]
//! [allow|deny] SUBJECT reach OBJECT [except ZONE...]
//! ```

mod clauses;
mod file;
mod members;
mod protocol;
mod question;
mod reach;
mod tokens;
mod verb;
mod within;

use super::compiled::Compiled;
use super::query::{ExpectedAnswer, Query, Topic};
use super::question::{When, Within};
use crate::diagnostics::{Diagnostics, Problem, Source};
use crate::input::encoding;
use crate::language::MAX_SOURCE_LEN;
use crate::parse::{Reader, Value};
use file::is_about_file;
use protocol::{is_about_association, is_about_protocol};
use std::ops::Range;
use tokens::words;
use verb::classes_of;
use within::take_sets;

impl Compiled {
    /// Parses a question's text into one query for each member of its groups, and for each permission class that has the
    /// named permission. `name` is the text's name in error messages.
    pub fn queries(&self, name: &str, text: &str) -> Result<Vec<Query>, Diagnostics> {
        let source = Source::new(name, text);
        let mut reader = Reader::with_names_of(&source, &self.model);
        let end = text.trim_end().len();
        let found = read_members(&mut reader, self, &words(text, 0), end..end);
        let faults = reader.faults;
        match found {
            Some(found) if faults.is_empty() => Ok(found.concat()),
            _ => Err(Diagnostics::new(source, faults)),
        }
    }

    /// Parses a file of questions about this policy, each with its expected answer.
    pub fn expected_answers(
        &self,
        name: &str,
        bytes: &[u8],
    ) -> Result<Vec<ExpectedAnswer>, Diagnostics> {
        expectations(name, bytes, self)
    }
}

/// Parses the words of a question once for each member of its groups.
fn read_members(
    reader: &mut Reader<'_>,
    policy: &Compiled,
    words: &[Value],
    end: Range<usize>,
) -> Option<Vec<Vec<Query>>> {
    if words
        .get(1)
        .is_some_and(|verb| verb.text.eq_ignore_ascii_case("reach"))
    {
        let topic = Topic::Reach(reader.reach_question(policy, words, end)?);
        return Some(vec![queries([topic], &When::default(), &Within::default())]);
    }
    let (before, mut all) = (reader.faults.len(), Vec::new());
    for (mut words, members) in reader.variants(policy, words)? {
        let mut queries = read_query(reader, policy, &mut words, end.clone())?;
        // Each further member would repeat the error.
        if reader.faults.len() > before {
            return None;
        }
        for query in &mut queries {
            query.members.clone_from(&members);
        }
        all.push(queries);
    }
    Some(all)
}

/// Parses the words of a question. `end` is where a missing word is reported.
fn read_query(
    reader: &mut Reader<'_>,
    policy: &Compiled,
    words: &mut [Value],
    end: Range<usize>,
) -> Option<Vec<Query>> {
    if is_about_association(words, policy) {
        let within = take_sets(words, &policy.names.sets);
        words[1].text = "network:connect".to_owned();
        let (questions, when) = reader.question(policy, words, end)?;
        let topics = questions.into_iter().map(Topic::Association);
        Some(queries(topics, &when, &within))
    } else if is_about_protocol(words) {
        let within = take_sets(words, &policy.names.sets);
        let (question, when) = reader.protocol_question(words, end)?;
        Some(queries([Topic::Protocol(question)], &when, &within))
    } else if is_about_file(words) {
        let (question, when) = reader.file_question(words, end)?;
        Some(queries([Topic::File(question)], &when, &Within::default()))
    } else {
        let mut within = take_sets(words, &policy.names.sets);
        reader.take_places(words, &policy.names, &mut within);
        let (questions, when) = reader.question(policy, words, end)?;
        let topics = questions.into_iter().map(Topic::Access);
        Some(queries(topics, &when, &within))
    }
}

fn queries(topics: impl IntoIterator<Item = Topic>, when: &When, within: &Within) -> Vec<Query> {
    let query = |topic| Query {
        topic,
        when: when.clone(),
        within: within.clone(),
        members: None,
    };
    topics.into_iter().map(query).collect()
}

/// Reads a file of expectations; `#` starts a comment.
fn expectations(
    name: &str,
    bytes: &[u8],
    policy: &Compiled,
) -> Result<Vec<ExpectedAnswer>, Diagnostics> {
    if bytes.len() > MAX_SOURCE_LEN {
        let fault = Problem::too_large().at(0..0);
        return Err(Diagnostics::new(Source::new(name, ""), vec![fault]));
    }
    let text = encoding::decode(name, bytes)?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    // As in a policy, CR alone ends a line too.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let source = Source::new(name, &text);
    let mut reader = Reader::with_names_of(&source, &policy.model);
    let mut found = Vec::new();
    let mut offset = 0;
    for (line, whole) in (1..).zip(text.split('\n')) {
        let said = whole.split('#').next().unwrap_or("");
        if let [first, question @ ..] = &words(said, offset)[..] {
            let end = offset + said.trim_end().len();
            let allowed = reader.keyword(first, "expectation", &["allow", "deny"]);
            let asked = read_members(&mut reader, policy, question, end..end);
            match allowed.zip(asked) {
                Some((allowed, all)) if all.iter().all(|it| it.len() == 1) => {
                    found.extend(all.into_iter().flatten().map(|query| ExpectedAnswer {
                        line,
                        text: said.trim().to_owned(),
                        allowed: allowed == "allow",
                        query,
                    }))
                }
                Some(_) => {
                    let Value { text: word, span } = question[1].clone();
                    let classes = classes_of(&word);
                    let message = format!(
                        "{word} is a permission of several classes: {}",
                        classes.join(", ")
                    );
                    let words =
                        Vec::from_iter(classes.iter().map(|class| format!("{class}:{word}")));
                    let help = format!("write {}", words.join(" or "));
                    reader.fault(Problem::new("ambiguous-permission", message, help), span);
                }
                None => {}
            }
        }
        offset += whole.len() + 1;
    }
    if found.is_empty() && reader.faults.is_empty() {
        // A file without expectations is an error, because every policy would pass it.
        let problem = Problem::missing_part("expectation");
        reader.fault(problem, text.len()..text.len());
    }
    let faults = reader.faults;
    if faults.is_empty() {
        Ok(found)
    } else {
        Err(Diagnostics::new(source, faults))
    }
}
