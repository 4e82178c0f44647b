// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The released ways into the analysis.

use super::document::{Document, Files, ProtocolRules, Scopes};
use super::dsp::{Dsp, Rule};
use crate::analysis::{AnalysisError, Compiled};

impl Compiled {
    /// As [`Self::of`].
    pub fn new(document: impl Into<Document>) -> Result<Self, AnalysisError> {
        Self::of((&document.into()).into())
    }

    /// As [`Self::of_signed`].
    pub fn with_image(
        document: impl Into<Document>,
        bytes: Vec<u8>,
    ) -> Result<Self, AnalysisError> {
        Self::of_signed((&document.into()).into(), bytes)
    }

    fn released(&self) -> &Document {
        self.derived.get(|| Document::from(self.model()))
    }

    /// The parsed document, without its file rules, protocols and scopes.
    pub fn document(&self) -> &Dsp {
        &self.released().dsp
    }

    /// The file rules of the document.
    pub fn files(&self) -> &Files {
        &self.released().files
    }

    /// The rules of the document that have `protocols`.
    pub fn protocols(&self) -> &ProtocolRules {
        &self.released().protocols
    }

    /// What the rules of the document cover beyond their bodies.
    pub fn scopes(&self) -> &Scopes {
        &self.released().scopes
    }

    /// The rule that a decision names, unless that is a file rule.
    pub fn rule(&self, id: u32) -> Option<&Rule> {
        let rules = &self.document().rules;
        rules.get(usize::try_from(id.checked_sub(1)?).ok()?)
    }
}
