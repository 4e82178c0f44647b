// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy test`: checks a policy against files of expectations.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::policy::NamedPolicy;
use dsi_engine::text::escape_unprintable;
use dsp_schema::{MAX_SOURCE_LEN, analysis::Verdict};
use serde::Serialize;

use super::answer::{AnswerReport, Answerer, note_mode};
use crate::{
    exit::Exit,
    failure::Failure,
    input, load_policy,
    output::{Output, Report},
};

/// `dsictl policy test`
#[derive(Debug, Args)]
pub struct PolicyTest {
    /// Files of expectations; - for standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Policy file to test. Default: the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

#[derive(Serialize)]
struct Outcome {
    file: String,
    line: usize,
    expectation: String,
    met: bool,
    #[serde(flatten)]
    answer: AnswerReport,
}

#[derive(Serialize)]
struct Tested {
    policy: String,
    mode: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    permissive_zones: Vec<String>,
    passed: usize,
    failed: usize,
    expectations: Vec<Outcome>,
}

impl Report for Tested {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for outcome in self.expectations.iter().filter(|outcome| !outcome.met) {
            writeln!(
                out,
                "FAILED {}:{}: {}",
                outcome.file,
                outcome.line,
                escape_unprintable(&outcome.expectation)
            )?;
            if let Some(members) = &outcome.answer.members {
                writeln!(out, "  for {members}:")?;
            }
            if outcome.answer.verdict == Verdict::Depends.name() {
                writeln!(out, "  it depends:")?;
                outcome.answer.text(out, "    ")?;
            } else {
                outcome.answer.text(out, "  ")?;
            }
        }
        writeln!(
            out,
            "{}: {} passed, {} failed",
            self.policy, self.passed, self.failed
        )
    }
}

/// `dsictl policy test`
pub fn test(arguments: &PolicyTest, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    let asked = load_policy::open(arguments.policy.as_deref(), profile)?;
    let mut outcomes = Vec::new();
    for file in &arguments.files {
        outcomes.extend(check_file(&asked, file)?);
    }
    let failed = outcomes.iter().filter(|outcome| !outcome.met).count();
    output.report(&Tested {
        policy: asked.name.clone(),
        mode: asked.policy.model().mode.name(),
        permissive_zones: asked.permissive_zones(),
        passed: outcomes.len() - failed,
        failed,
        expectations: outcomes,
    })?;
    note_mode(&asked, output);
    Ok(if failed == 0 { Exit::Ok } else { Exit::Failed })
}

/// Checks the expectations in one file, and returns their outcomes.
fn check_file(asked: &NamedPolicy, file: &Path) -> Result<Vec<Outcome>, Failure> {
    let text = input::read(file, MAX_SOURCE_LEN as u64 + 1)?;
    let name = input::name(file);
    let all = asked
        .policy
        .expected_answers(&name, &text)
        .map_err(|faults| Failure::Questions(Box::new(faults)))?;
    let answerer = Answerer::new(asked);
    let outcomes = all.iter().map(|it| {
        let expected = if it.allowed {
            Verdict::Allowed
        } else {
            Verdict::Denied
        };
        let answer = answerer.answer(&it.query);
        Outcome {
            file: name.clone(),
            line: it.line,
            expectation: it.text.to_owned(),
            met: answer.verdict == expected.name(),
            answer,
        }
    });
    Ok(outcomes.collect())
}
