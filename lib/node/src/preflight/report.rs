//! The findings of the checks, as text, JSON or log lines.

use std::fmt;

use serde::Serialize;

/// What a finding means for the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The machine cannot be a node.
    Obstacle,
    /// The machine can be a node, but lacks a feature or needs another step.
    Warning,
    /// The check could not run.
    Unchecked,
}

/// The result of a check that did not pass.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// How serious the finding is for the machine.
    pub severity: Severity,
    /// A stable name of the finding, for scripts.
    pub code: &'static str,
    /// The problem that the check found.
    pub message: String,
    /// How to fix the problem.
    pub fix: String,
}

/// The result of all checks.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Whether the machine can be a node, because no finding is an obstacle.
    pub ready: bool,
    /// The findings, in the order of the checks.
    pub findings: Vec<Finding>,
}

impl Default for Report {
    fn default() -> Self {
        Self {
            ready: true,
            findings: Vec::new(),
        }
    }
}

impl Report {
    /// Logs the obstacles and warnings.
    pub fn log(&self) {
        for Finding {
            severity,
            code,
            message,
            fix,
        } in &self.findings
        {
            match severity {
                Severity::Obstacle => {
                    tracing::warn!(
                        code,
                        "this machine cannot enforce a policy yet: {message}; {fix}"
                    );
                }
                Severity::Warning => tracing::warn!(code, "{message}; {fix}"),
                Severity::Unchecked => tracing::debug!(code, "{message}; {fix}"),
            }
        }
    }

    /// Adds a finding that keeps the machine from being a node.
    pub fn obstacle(&mut self, code: &'static str, message: impl ToString, fix: impl ToString) {
        self.ready = false;
        self.add(Severity::Obstacle, code, message, fix);
    }

    /// Adds a warning.
    pub fn warning(&mut self, code: &'static str, message: impl ToString, fix: impl ToString) {
        self.add(Severity::Warning, code, message, fix);
    }

    /// Adds a check that could not run.
    pub fn unchecked(&mut self, code: &'static str, message: impl ToString, fix: impl ToString) {
        self.add(Severity::Unchecked, code, message, fix);
    }

    fn add(
        &mut self,
        severity: Severity,
        code: &'static str,
        message: impl ToString,
        fix: impl ToString,
    ) {
        self.findings.push(Finding {
            severity,
            code,
            message: message.to_string(),
            fix: fix.to_string(),
        });
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            let severity = match finding.severity {
                Severity::Obstacle => "obstacle",
                Severity::Warning => "warning",
                Severity::Unchecked => "unchecked",
            };
            writeln!(f, "{severity}: {}\n  fix: {}", finding.message, finding.fix)?;
        }
        let is_unchecked = |it: &Finding| it.severity == Severity::Unchecked;
        f.write_str(match (self.ready, self.findings.iter().any(is_unchecked)) {
            (false, _) => "this machine cannot be a node",
            (true, true) => "found no obstacle, but some checks could not run",
            (true, false) => "this machine can be a node",
        })
    }
}
