// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A whole policy. [`Dsp`] is released and cannot grow, so what the language has gained since is kept beside it.

use crate::compile::{self, CompileError, CompileInput};
use crate::diagnostics::{Collector, Diagnostics};
use crate::parse::{self, Edition};
use crate::policy::names::Names;
use crate::policy::short_form::Peers;
use crate::policy::{Dsp, Files, ProtocolRules, Scopes, Sets, View};

/// A checked policy with all that the language can express. The functions that take or return a [`Dsp`] refuse a
/// document that has more.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Document {
    /// The settings, the declarations, and all rules except those for files.
    pub dsp: Dsp,
    /// The file rules. Their numbers follow those of [`Dsp::rules`].
    pub files: Files,
    /// What the rules of [`Dsp::rules`] say about IP protocols.
    pub protocols: ProtocolRules,
    /// What the rules of [`Dsp::rules`] cover beyond their bodies.
    pub scopes: Scopes,
    /// The named sets of addresses and ports.
    pub sets: Sets,
    /// The zones and networks whose DNS answers count for `names`, if the policy lists them.
    pub resolvers: Option<Peers>,
}

impl From<Dsp> for Document {
    fn from(dsp: Dsp) -> Self {
        Self {
            dsp,
            files: Files::default(),
            protocols: ProtocolRules::new(),
            scopes: Scopes::new(),
            sets: Sets::default(),
            resolvers: None,
        }
    }
}

impl Document {
    /// Parses and checks a document, or several files that [`pack`](crate::input::files::pack) has packed. `name` is the
    /// document's name in error messages, usually its file name. Included files are named relative to it.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        parse::document(name, bytes, Edition::Current)
    }

    /// The image of the policy, ready to be signed.
    pub fn compile(&self, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
        compile::versioned(self.view(), &self.files, input)
    }

    /// The image of a boot policy. It has version 0, which only a kernel without a policy accepts.
    pub fn compile_for_boot(&self, cluster_uuid: [u8; 16]) -> Result<Vec<u8>, CompileError> {
        compile::for_boot(self.view(), &self.files, cluster_uuid)
    }

    /// The warnings about the document, which was parsed from `bytes` under `name`; `None` if there are none. `now` is in
    /// seconds since 1970.
    pub fn warnings(&self, name: &str, bytes: &[u8], now: u64) -> Option<Diagnostics> {
        crate::check::all_warnings(name, bytes, self, now)
    }

    /// Rejects paths that look like several paths with a `:` or `;` between them, unless the `active` policy has them too.
    /// [`Self::parse`] accepts them, because stored policies may have some. The document was parsed from `bytes` under `name`.
    pub fn check_separators(
        &self,
        name: &str,
        bytes: &[u8],
        active: Option<&Self>,
    ) -> Result<(), Diagnostics> {
        let mut found = Collector::default();
        crate::check::files::separators(&self.files, active.map(|it| &it.files), &mut found);
        match found.is_empty() {
            true => Ok(()),
            false => Err(Diagnostics::new(crate::check::source(name, bytes), found)),
        }
    }

    /// The names of its zones, nodes and rules.
    pub fn names(&self) -> Names {
        Names::of_all(self.view(), &self.files, &self.sets)
    }

    pub(crate) const fn view(&self) -> View<'_> {
        View {
            dsp: &self.dsp,
            protocols: &self.protocols,
            scopes: &self.scopes,
            resolvers: self.resolvers.as_ref(),
        }
    }

    /// Whether the meaning or location of a rule depends on more than the [`Dsp`].
    pub(crate) fn exceeds_dsp(&self) -> bool {
        !(self.files.rules.is_empty()
            && self.protocols.is_empty()
            && self.scopes.is_empty()
            && self.sets.is_empty()
            && self.resolvers.is_none())
    }

    /// The number of its rules.
    pub fn rule_count(&self) -> usize {
        self.dsp.rules.len() + self.files.rules.len()
    }
}
