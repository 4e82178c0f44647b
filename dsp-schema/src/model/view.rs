// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy's rules with all that is kept beside them, as the checks and the compiler read them.

use super::lower;
use super::policy::Dsp;
use super::protocols::ProtocolRules;
use super::rule::{Rule, RuleBody};
use super::scope::{Scope, Scopes};
use std::ops::Deref;

/// A [`Dsp`], and the parts of its rules that it cannot hold.
#[derive(Clone, Copy)]
pub(crate) struct View<'d> {
    pub(crate) dsp: &'d Dsp,
    pub(crate) protocols: &'d ProtocolRules,
    pub(crate) scopes: &'d Scopes,
}

impl Deref for View<'_> {
    type Target = Dsp;

    fn deref(&self) -> &Dsp {
        self.dsp
    }
}

impl<'d> View<'d> {
    /// The view of a policy that has nothing beyond its [`Dsp`].
    pub(crate) fn of(dsp: &'d Dsp) -> Self {
        static PROTOCOLS: ProtocolRules = ProtocolRules::new();
        static SCOPES: Scopes = Scopes::new();
        Self {
            dsp,
            protocols: &PROTOCOLS,
            scopes: &SCOPES,
        }
    }

    pub(crate) fn scope(self, rule: &Rule) -> Option<&'d Scope> {
        self.scopes.get(&rule.id)
    }

    /// Calls `each` with every [piece](lower) of a rule, and with its socket path if it has one. The rule must have passed
    /// the size check.
    #[inline]
    pub(crate) fn pieces<'r>(
        self,
        rule: &'r Rule,
        mut each: impl FnMut(&RuleBody, Option<&'r str>),
    ) {
        match self.scope(rule) {
            None => lower::pieces(&rule.body, each),
            Some(scope) => lower::pieces(&rule.body, |piece, path| {
                scope.expand(piece, |piece| each(piece, path));
            }),
        }
    }
}
