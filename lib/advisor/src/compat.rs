// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The released functions that take the policy models of earlier releases. New code does not use them.

use std::collections::BTreeSet;

use dsp_schema::{
    Document, Dsp, Policy,
    model::{Files, ProtocolRules, Scopes},
};

use crate::{
    lockout::stranding::ZoneChange,
    policy::{AnalysisError, NamedPolicy},
    unused::RuleUsage,
};

/// All rules of a policy.
pub type AllRules<'d> = (&'d Dsp, &'d Files, &'d ProtocolRules, &'d Scopes);

fn converted((dsp, files, protocols, scopes): AllRules<'_>) -> Policy {
    let mut document = Document::from(dsp.clone());
    document.files = files.clone();
    document.protocols = protocols.clone();
    document.scopes = scopes.clone();
    Policy::from(&document)
}

impl NamedPolicy {
    /// As [`Self::of_signed`].
    pub fn with_image(
        name: String,
        source: Vec<u8>,
        document: impl Into<Document>,
        image: Vec<u8>,
    ) -> Result<Self, AnalysisError> {
        Self::of_signed(name, source, Policy::from(&document.into()), image)
    }

    /// As [`Self::of`].
    pub fn unsigned(
        name: &str,
        source: Vec<u8>,
        document: impl Into<Document>,
    ) -> Result<Self, AnalysisError> {
        Self::of(name, source, Policy::from(&document.into()))
    }
}

impl ZoneChange {
    /// As [`Self::between`].
    pub fn new(old: &Dsp, new: &Dsp) -> Self {
        Self::between(&old.into(), &new.into())
    }
}

impl RuleUsage<'_> {
    /// As [`Self::add_uses`].
    pub fn note_uses(&mut self, version: u64, document: Option<&Dsp>, numbers: &BTreeSet<u32>) {
        self.add_uses(version, document.map(Policy::from).as_ref(), numbers);
    }

    /// As [`Self::add_uses`].
    pub fn note_all_uses(
        &mut self,
        version: u64,
        rules: Option<AllRules<'_>>,
        numbers: &BTreeSet<u32>,
    ) {
        self.add_uses(version, rules.map(converted).as_ref(), numbers);
    }

    /// As [`Self::add_predecessor`].
    pub fn note_predecessor(&mut self, document: Option<&Dsp>, applied_ms: i64) {
        self.add_predecessor(document.map(Policy::from).as_ref(), applied_ms);
    }

    /// As [`Self::add_predecessor`].
    pub fn note_whole_predecessor(&mut self, rules: Option<AllRules<'_>>, applied_ms: i64) {
        self.add_predecessor(rules.map(converted).as_ref(), applied_ms);
    }
}
