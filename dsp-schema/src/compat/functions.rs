// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The released functions that parse, check and compile the released models.

use super::document::Document;
use super::dsp::Dsp;
use super::editions::{fits_document, fits_dsp};
use crate::check;
use crate::compile::{CompileError, CompileInput};
use crate::diagnostics::{Collector, Diagnostics};
use crate::parse::{Edition, IncrementalPolicy};
use crate::policy::{Defaults, Names, Policy};

/// Parses and checks a document that a [`Dsp`] can hold. It refuses any other.
pub fn parse(name: &str, bytes: &[u8]) -> Result<Dsp, Diagnostics> {
    Ok(Document::from(&Policy::parse_edition(
        name,
        bytes,
        fits_dsp,
        Defaults::Safe,
    )?)
    .dsp)
}

/// The image of a policy without file rules and protocols, ready to be signed.
pub fn compile(dsp: &Dsp, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
    Policy::from(dsp).compile(input)
}

/// The image of a boot policy without file rules and protocols.
pub fn compile_for_boot(dsp: &Dsp, cluster_uuid: [u8; 16]) -> Result<Vec<u8>, CompileError> {
    Policy::from(dsp).compile_for_boot(cluster_uuid)
}

/// As [`Policy::warnings`], without those about files.
pub fn warnings(name: &str, bytes: &[u8], dsp: &Dsp, now: u64) -> Option<Diagnostics> {
    check::rule_warnings(name, bytes, &dsp.into(), now, Collector::default())
}

/// As [`Policy::named_zones`].
pub fn named(document: &Dsp) -> Vec<(u32, String)> {
    let policy = Policy {
        contexts: document.contexts.clone(),
        ..Policy::empty()
    };
    policy.named_zones()
}

impl Names {
    /// The names of a document.
    pub fn of(dsp: &Dsp) -> Self {
        Policy::from(dsp).names()
    }
}

impl Document {
    /// As [`Policy::parse`]. It refuses a document that this type cannot hold.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        Ok(Self::from(&Policy::parse_edition(
            name,
            bytes,
            fits_document,
            Defaults::Safe,
        )?))
    }

    /// As [`Policy::compile`].
    pub fn compile(&self, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
        Policy::from(self).compile(input)
    }

    /// As [`Policy::compile_for_boot`].
    pub fn compile_for_boot(&self, cluster_uuid: [u8; 16]) -> Result<Vec<u8>, CompileError> {
        Policy::from(self).compile_for_boot(cluster_uuid)
    }

    /// As [`Policy::warnings`].
    pub fn warnings(&self, name: &str, bytes: &[u8], now: u64) -> Option<Diagnostics> {
        Policy::from(self).warnings(name, bytes, now)
    }

    /// As [`Policy::names`].
    pub fn names(&self) -> Names {
        Policy::from(self).names()
    }

    /// The number of its rules.
    pub fn rule_count(&self) -> usize {
        self.dsp.rules.len() + self.files.rules.len()
    }
}

/// An [`IncrementalPolicy`] with its [`Document`], which is converted after each change.
#[derive(Debug)]
pub struct IncrementalParser {
    parser: IncrementalPolicy,
    document: Document,
}

impl IncrementalParser {
    /// Reads and checks a document, as [`parse`] does.
    pub fn new(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        Self::first(name, bytes, fits_dsp)
    }

    /// Reads and checks a document, as [`Document::parse`] does.
    pub fn of_document(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        Self::first(name, bytes, fits_document)
    }

    fn first(name: &str, bytes: &[u8], edition: Edition) -> Result<Self, Diagnostics> {
        IncrementalPolicy::parse_edition(name, bytes, edition, Defaults::Safe).map(Self::converted)
    }

    fn converted(parser: IncrementalPolicy) -> Self {
        let document = parser.policy().into();
        Self { parser, document }
    }

    /// The model of the current document, without its file rules.
    pub const fn dsp(&self) -> &Dsp {
        &self.document.dsp
    }

    /// The model of the current document.
    pub const fn document(&self) -> &Document {
        &self.document
    }

    /// As [`IncrementalPolicy::change`].
    pub fn change(
        self,
        name: &str,
        former: &[u8],
        bytes: &[u8],
        edits: &[[u32; 3]],
        sha256: [u8; 32],
    ) -> Result<Self, Diagnostics> {
        let changed = self.parser.change(name, former, bytes, edits, sha256);
        changed.map(Self::converted)
    }

    /// As [`IncrementalPolicy::was_partial`].
    pub const fn was_partial(&self) -> bool {
        self.parser.was_partial()
    }
}
