// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds small documents around a few rules, and reduces their diagnostics and answers to short strings.

use dsp_schema::analysis::{
    Answer, Compiled, PolicyDifference, ProtocolAnalysis, Query, Question, Topic, Verdict,
};
use dsp_schema::input::files::{File, pack};
use dsp_schema::{CompileInput, Defaults, Diagnostics, NAMESPACE, Policy};

pub const NAME: &str = "policy.xml";
pub const INPUT: CompileInput = CompileInput {
    cluster_uuid: [1; 16],
    version: 1,
};

/// A document with the zones a, b and c, and `rules` from line 2 on.
pub fn document(attributes: &str, rules: &str) -> String {
    format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing'{attributes}><zone name='a' ScID='10'/><zone name='b' ScID='20'/>\
         <zone name='c' ScID='30'/>\n{rules}</DSP>"
    )
}

#[track_caller]
pub fn read(source: impl AsRef<[u8]>) -> Policy {
    Policy::parse(NAME, source.as_ref()).unwrap_or_else(|faults| panic!("{faults}"))
}

/// A document as a cluster with the former defaults compiles it: to the oldest image format that holds it.
#[track_caller]
pub fn former(source: impl AsRef<[u8]>) -> Compiled {
    let policy = Policy::parse_with(NAME, source.as_ref(), Defaults::Former);
    Compiled::of(policy.unwrap_or_else(|faults| panic!("{faults}"))).unwrap()
}

/// Each diagnostic as `CODE@LINE`.
pub fn places(found: Option<Diagnostics>) -> String {
    let each = found.iter().flat_map(|found| {
        let line = |at| found.source().position(at).line;
        found
            .reports()
            .map(move |it| format!("{}@{}", it.code, line(it.span.start)))
    });
    Vec::from_iter(each).join(" ")
}

pub fn errors(source: impl AsRef<[u8]>) -> String {
    places(Policy::parse(NAME, source.as_ref()).err())
}

pub fn warnings(source: impl AsRef<[u8]>) -> String {
    places(read(&source).warnings(NAME, source.as_ref(), 0))
}

/// The verdict on a question in the syntax of `policy can`.
pub fn can(source: impl AsRef<[u8]>, text: &str) -> &'static str {
    verdict(&Compiled::of(read(source)).unwrap(), text).name()
}

/// The verdict on a question about a compiled policy.
#[track_caller]
pub fn verdict(policy: &Compiled, text: &str) -> Verdict {
    answer(policy, &policy.queries("question", text).unwrap()[0]).verdict()
}

/// The answer to a query that is not about a file.
pub fn answer(policy: &Compiled, query: &Query) -> Answer {
    let Query { when, within, .. } = query;
    match &query.topic {
        Topic::Access(question) => policy.answer_within(question, when, within),
        Topic::Association(question) => policy.answer_association(question, when, within),
        Topic::Protocol(question) => {
            ProtocolAnalysis::new(policy).answer_within(question, when, within)
        }
        other => panic!("{other:?}"),
    }
}

/// Parses a question about a permission or a process.
#[track_caller]
pub fn access(policy: &Compiled, text: &str) -> Question {
    match policy.queries("question", text).unwrap().remove(0).topic {
        Topic::Access(question) => question,
        other => panic!("{other:?}"),
    }
}

/// Asserts that a policy meets a file of expectations, and returns their number.
#[track_caller]
pub fn assert_meets(policy: &Compiled, expected: &[u8]) -> usize {
    let expectations = policy.expected_answers("expected", expected).unwrap();
    for expectation in &expectations {
        let verdict = if expectation.allowed {
            Verdict::Allowed
        } else {
            Verdict::Denied
        };
        assert_eq!(
            answer(policy, &expectation.query).verdict(),
            verdict,
            "{}",
            expectation.text
        );
    }
    expectations.len()
}

/// Whether a complete comparison finds no difference.
pub fn decide_alike(before: &Compiled, after: &Compiled) -> bool {
    PolicyDifference::between(before, after) == PolicyDifference::default()
}

/// A main document with the zone m, and two parts with the zones p and q. Each file's rules are on its line 2.
pub fn with_parts(reach: &str, [main, p, q]: [&str; 3]) -> Vec<u8> {
    let main = format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing'><includes><include href='p.xml' contexts='100' {reach}/>\
         <include href='q.xml' contexts='200'/></includes><zone name='m' ScID='10'/>\n{main}</DSP>"
    );
    let part = |name, scid, rules| {
        let text = format!(
            "<part xmlns='{NAMESPACE}'><zone name='{name}' ScID='{scid}'/>\n{rules}</part>"
        );
        (format!("{name}.xml"), text)
    };
    let files = [
        (NAME.to_owned(), main),
        part("p", 100, p),
        part("q", 200, q),
    ];
    pack(&files.map(|(name, text)| File {
        name,
        bytes: text.into(),
    }))
}
