// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A compiled policy with the name and source that reports refer to.

use dsp_schema::input::{files, stored};
use dsp_schema::{
    Policy,
    analysis::{self, Compiled},
};
use serde::Serialize;

/// A policy that can be queried, and its name in reports.
pub struct NamedPolicy {
    /// The policy's file name, or its version on the server.
    pub name: String,
    /// The policy's XML source.
    pub source: Vec<u8>,
    /// The compiled policy, which answers queries.
    pub policy: Compiled,
}

/// A policy that cannot be compiled for analysis.
#[derive(Debug, thiserror::Error)]
#[error("{policy}: {source}")]
pub struct AnalysisError {
    /// The policy's name.
    pub policy: String,
    /// Why the compilation failed.
    pub source: analysis::AnalysisError,
}

impl NamedPolicy {
    /// A policy with the image that was signed, which is not compiled again.
    pub fn of_signed(
        name: String,
        source: Vec<u8>,
        model: Policy,
        image: Vec<u8>,
    ) -> Result<Self, AnalysisError> {
        // Proposals edit the source, and are read as new policies.
        let source = stored::unpack(&name, &source).map_or(source, |parts| files::pack(&parts));
        Self::made(name, source, Compiled::of_signed(model, image))
    }

    /// Compiles a policy that is not signed yet.
    pub fn of(name: &str, source: Vec<u8>, model: Policy) -> Result<Self, AnalysisError> {
        Self::made(name.to_owned(), source, Compiled::of(model))
    }

    fn made(
        name: String,
        source: Vec<u8>,
        made: Result<Compiled, analysis::AnalysisError>,
    ) -> Result<Self, AnalysisError> {
        match made {
            Ok(policy) => Ok(Self {
                name,
                source,
                policy,
            }),
            Err(source) => Err(AnalysisError {
                policy: name,
                source,
            }),
        }
    }

    /// The rule with this number, as JSON output shows it.
    pub fn rule(&self, id: u32) -> Option<RuleReport> {
        let rule = self.policy.names().rule(id)?;
        Some(RuleReport {
            number: id,
            kind: self.policy.model().rule(id)?.body.kind(),
            id: rule.id.clone(),
            comment: rule.comment.clone(),
            file: rule.file.clone(),
            line: rule.line,
        })
    }

    /// The names of the zones that have `mode="permissive"`.
    pub fn permissive_zones(&self) -> Vec<String> {
        let zones = self.policy.permissive_zones().into_iter();
        zones
            .map(|zone| self.policy.names().spell_context(zone.0))
            .collect()
    }

    /// Whether the policy only logs denials.
    pub fn is_permissive(&self) -> bool {
        !self.policy.policy().meta().enforcing()
    }
}

/// A rule of a policy.
#[derive(Serialize)]
pub struct RuleReport {
    number: u32,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    comment: Option<String>,
    /// The included file that contains the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    line: usize,
}
