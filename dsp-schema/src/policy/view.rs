// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy's rules with all that is kept beside them, as the checks and the compiler read them.

use super::declarations::Dsp;
use super::lower;
use super::protocols::ProtocolRules;
use super::rule::{Rule, RuleBody};
use super::scope::{Scope, Scopes};
use super::short_form::Peers;
use dsi_engine::condition::CONDITIONAL;
use std::borrow::Cow;
use std::ops::Deref;

/// A [`Dsp`], and the parts of its rules that it cannot hold.
#[derive(Clone, Copy)]
pub(crate) struct View<'d> {
    pub(crate) dsp: &'d Dsp,
    pub(crate) protocols: &'d ProtocolRules,
    pub(crate) scopes: &'d Scopes,
    pub(crate) resolvers: Option<&'d Peers>,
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
            resolvers: None,
        }
    }

    pub(crate) fn scope(self, rule: &Rule) -> Option<&'d Scope> {
        self.scopes.get(&rule.id)
    }

    /// The scope of a rule that is limited to some nodes.
    pub(crate) fn limited(self, rule: &Rule) -> Option<&'d Scope> {
        self.scope(rule).filter(|it| it.is_limited())
    }

    /// What keeps a selector apart from identical ones: its rule's id if it names nodes.
    pub(crate) fn apart(self, rule: &Rule) -> Option<u32> {
        self.limited(rule).map(|_| rule.id)
    }

    /// The rule's id as its image entries store it. A permission that names nodes is conditional too.
    pub(crate) fn number(self, rule: &Rule) -> u32 {
        match (&rule.body, self.limited(rule)) {
            (RuleBody::Access(_), Some(_)) => rule.id | CONDITIONAL,
            _ => rule.number(),
        }
    }

    /// A piece of a rule as the image stores it, where the rule's nodes are kept apart.
    #[inline]
    pub(crate) fn stored<'p>(self, rule: &Rule, piece: &'p RuleBody) -> Cow<'p, RuleBody> {
        match self.limited(rule) {
            Some(scope) => Cow::Owned(scope.without_limits(piece)),
            None => Cow::Borrowed(piece),
        }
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
