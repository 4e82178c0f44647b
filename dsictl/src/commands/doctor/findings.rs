// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What `dsictl doctor` has found, and its report.

use std::io::{self, Write};

use dsi_engine::text::escape_unprintable;
use serde::Serialize;

use crate::{commands::status::Concern, output::Report};

/// The most findings of one kind that the text report lists. A large cluster can have thousands.
const LISTED: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work, or soon will not.
    Problem,
    /// Something is unusual, but works and may be intended.
    Warning,
}

#[derive(Serialize)]
struct Finding {
    severity: Severity,
    /// The kind of finding, as a stable name for scripts.
    code: &'static str,
    subject: String,
    message: String,
    fix: String,
}

#[derive(Serialize)]
struct Skipped {
    scope: &'static str,
    reason: String,
}

/// The result of all checks. Each checked scope is `node`, `server` or `cluster`.
#[derive(Default, Serialize)]
pub struct Findings {
    /// Whether no check found a problem. Set by [`Self::finish`].
    pub healthy: bool,
    pub checked: Vec<&'static str>,
    skipped: Vec<Skipped>,
    findings: Vec<Finding>,
}

/// Collects the findings about one thing, such as a node.
pub struct Subject<'a> {
    name: String,
    findings: &'a mut Vec<Finding>,
}

impl Subject<'_> {
    pub fn add(
        &mut self,
        severity: Severity,
        code: &'static str,
        message: impl ToString,
        fix: impl ToString,
    ) {
        self.findings.push(Finding {
            severity,
            code,
            subject: self.name.clone(),
            message: message.to_string(),
            fix: fix.to_string(),
        });
    }

    pub fn problem(&mut self, code: &'static str, message: impl ToString, fix: impl ToString) {
        self.add(Severity::Problem, code, message, fix);
    }

    pub fn warning(&mut self, code: &'static str, message: impl ToString, fix: impl ToString) {
        self.add(Severity::Warning, code, message, fix);
    }
}

impl Findings {
    pub fn about(&mut self, name: impl ToString) -> Subject<'_> {
        Subject {
            name: name.to_string(),
            findings: &mut self.findings,
        }
    }

    pub fn concern(&mut self, it: &Concern) {
        let severity = if it.urgent {
            Severity::Problem
        } else {
            Severity::Warning
        };
        let mut subject = self.about(&it.subject);
        subject.add(severity, it.code, format!("it {}", it.message), &it.fix);
    }

    /// Adds the results of a check that has run on another thread.
    pub fn append(&mut self, other: Self) {
        self.skipped.extend(other.skipped);
        self.findings.extend(other.findings);
    }

    pub fn skip(&mut self, scope: &'static str, reason: impl ToString) {
        let reason = reason.to_string();
        self.skipped.push(Skipped { scope, reason });
    }

    /// Sorts the findings, problems first. Having checked nothing is a problem too.
    pub fn finish(mut self) -> Self {
        if self.checked.is_empty() && self.findings.is_empty() {
            self.about("this machine").problem(
                "nothing-checked",
                "there is nothing to check here",
                "run this on a node or a server, or name an administrator's profile with --profile",
            );
        }
        self.findings.sort_by_key(|it| (it.severity, it.code));
        self.healthy = self.count(Severity::Problem) == 0;
        self
    }

    fn count(&self, severity: Severity) -> usize {
        self.findings
            .iter()
            .filter(|it| it.severity == severity)
            .count()
    }

    #[cfg(test)]
    pub fn codes(&self) -> Vec<(Severity, &'static str)> {
        self.findings
            .iter()
            .map(|it| (it.severity, it.code))
            .collect()
    }
}

impl Report for Findings {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for kind in self.findings.chunk_by(|one, next| one.code == next.code) {
            for it in kind.iter().take(LISTED) {
                let severity = match it.severity {
                    Severity::Problem => "problem",
                    Severity::Warning => "warning",
                };
                let [subject, message, fix] =
                    [&it.subject, &it.message, &it.fix].map(|text| escape_unprintable(text));
                writeln!(
                    out,
                    "{severity}[{}]: {subject}: {message}\n  fix: {fix}",
                    it.code
                )?;
            }
            if let more @ [first, ..] = kind.get(LISTED..).unwrap_or_default() {
                writeln!(
                    out,
                    "{} more of {}; --json lists all",
                    more.len(),
                    first.code
                )?;
            }
        }
        for Skipped { scope, reason } in &self.skipped {
            writeln!(out, "not checked: {scope}: {}", escape_unprintable(reason))?;
        }
        let checked = if self.checked.is_empty() {
            "nothing".to_owned()
        } else {
            self.checked.join(", ")
        };
        let [problems, warnings] = [Severity::Problem, Severity::Warning].map(|it| self.count(it));
        writeln!(
            out,
            "checked: {checked}; problems: {problems}; warnings: {warnings}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_lists_ten_findings_of_a_kind_and_a_message_cannot_forge_a_line() {
        let mut found = Findings::default();
        for node in 0..13 {
            found
                .about(node)
                .problem("node-error", "one\nFORGED", "none");
        }
        let mut text = Vec::new();
        found.finish().text(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text.matches("problem[node-error]").count(), 10);
        assert!(
            text.contains("3 more of node-error") && text.contains("problems: 13"),
            "{text}"
        );
        assert!(!text.contains("\nFORGED"), "{text}");
    }
}
