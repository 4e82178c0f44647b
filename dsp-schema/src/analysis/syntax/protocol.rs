// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads a question about an IP protocol: `SUBJECT [protocol:]PROTOCOL [OBJECT] [phase PHASE] [at TIME]`.

use super::tokens::part;
use super::verb::Verb;
use crate::analysis::{Compiled, Operation, ProtocolQuestion, When};
use crate::diagnostics::Problem;
use crate::parse::{Reader, Value};
use dsi_engine::ScId;
use dsi_engine::protocols::from_name;
use std::ops::Range;

/// Whether a question is about a protocol. A number needs the class.
pub(crate) fn is_about_protocol(words: &[Value]) -> bool {
    words
        .get(1)
        .is_some_and(|word| match word.text.split_once(':') {
            Some((class, _)) => class.eq_ignore_ascii_case("protocol"),
            None => from_name(&word.text).is_some(),
        })
}

/// Whether a question is about SCTP to an object, and ports can matter to it.
pub(super) fn is_about_association(words: &[Value], policy: &Compiled) -> bool {
    let [_, verb, _object, clauses @ ..] = words else {
        return false;
    };
    let is = |word: &Value, text: &str| word.text.eq_ignore_ascii_case(text);
    // A clause has two words, so without an object their number would be odd here.
    ["sctp", "protocol:sctp", "protocol:132"]
        .iter()
        .any(|it| is(verb, it))
        && clauses.len() % 2 == 0
        && (policy.meta.has_sctp() || clauses.iter().any(|it| is(it, "port")))
}

impl Reader<'_> {
    /// Parses words for which [`is_about_protocol`] holds. `end` is where a missing word is reported.
    pub(super) fn protocol_question(
        &mut self,
        words: &[Value],
        end: Range<usize>,
    ) -> Option<(ProtocolQuestion, When)> {
        let [subject, word, rest @ ..] = words else {
            return None;
        };
        let start = word.text.find(':').map_or(0, |colon| colon + 1);
        let protocol = self.protocol(&part(word, start..word.text.len()));
        let verbs = [Verb::Operation(Operation::Datagram)];
        let source = self.end(subject, "subject", &verbs);
        // A clause has two words, so an odd number of words begins with the object.
        let (object, clauses) = rest.split_at(rest.len() % 2);
        let target = object.first().map(|it| self.end(it, "object", &verbs));
        let when = self.only_when(clauses, end)?;
        let question = match target {
            Some(target) => ProtocolQuestion::new(protocol?, source?, Some(target?)),
            None => ProtocolQuestion::new(protocol?, source?, None),
        };
        let mut ends = [question.source].into_iter().chain(question.target);
        if ends.all(|it| it.scid == ScId::OUTSIDE) {
            let problem = Problem::no_zone();
            return self.none(problem, subject.span.clone());
        }
        Some((question, when))
    }
}
