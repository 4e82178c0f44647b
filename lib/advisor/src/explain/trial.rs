// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the rules that would allow denied accesses, and tests them against the policy.

use std::{cell::LazyCell, collections::BTreeMap, mem::discriminant};

use dsp_schema::analysis::{
    Addition, Grant, ProposalError, ProtocolAnalysis, ProtocolQuestion, Question, When, Within,
};

use super::{Context, batch::Indexed};
use crate::policy::NamedPolicy;

/// An access that a rule should allow.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    /// Any that is none of the following.
    Plain(Question),
    /// One for which the rule should have this host name.
    Host(Question, String),
    /// An SCTP association, spelled as a connection.
    Association(Question),
    /// A packet or socket of an IP protocol, in the current phase of the node with this SnID.
    Protocol(ProtocolQuestion, u32),
}

/// The untested rules for one access.
pub(super) struct Trial {
    access: Access,
    /// Each rule with the decisions that it may change.
    rules: Vec<(Grant, Option<Question>)>,
}

impl Trial {
    pub(super) fn of(
        access: Access,
        newest: &Indexed<'_>,
        context: &Context,
    ) -> Result<Self, ProposalError> {
        let policy = &newest.named.policy;
        let with_questions = |rules: Vec<(Grant, Question)>| {
            Vec::from_iter(rules.into_iter().map(|(grant, about)| (grant, Some(about))))
        };
        let rules = match &access {
            Access::Plain(question) => with_questions(policy.missing(question)?),
            Access::Association(question) => {
                with_questions(policy.missing_for_association(question)?)
            }
            Access::Host(question, _) if policy.missing(question)?.is_empty() => Vec::new(),
            Access::Host(question, name) => {
                let grant = policy.grant_by_name(question, name);
                vec![(grant.ok_or(ProposalError::Refused)?, None)]
            }
            Access::Protocol(question, node) => {
                let grant = newest
                    .protocols()
                    .missing(question, &context.today(*node))?;
                Vec::from_iter(grant.map(|grant| (grant, None)))
            }
        };
        Ok(Self { access, rules })
    }

    pub(super) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    pub(super) fn is_of_same_kind(&self, other: &Self) -> bool {
        discriminant(&self.access) == discriminant(&other.access)
    }

    /// Adds the rules of all trials to a policy. If it then allows each access, returns the XML of that access's rules.
    pub(super) fn run(
        trials: &[Self],
        newest: &NamedPolicy,
        context: &Context,
    ) -> Result<Vec<(Access, Vec<String>)>, ProposalError> {
        let mut grants: BTreeMap<&Grant, Vec<Question>> = BTreeMap::new();
        for (grant, about) in trials.iter().flat_map(|trial| &trial.rules) {
            grants.entry(grant).or_default().extend(about);
        }
        let additions = Vec::from_iter(grants.iter().map(|(grant, about)| Addition {
            grant: (*grant).clone(),
            comment: None,
            about: about.clone(),
        }));
        let proposal = newest.policy.try_out(&newest.source, &additions, &[])?;
        let policy = &proposal.policy;
        let protocols = LazyCell::new(|| ProtocolAnalysis::new(policy));
        let is_allowed = |trial: &Self| match &trial.access {
            Access::Plain(question) => policy.answer(question).goes_ahead(),
            Access::Association(question) => policy.allows_association(question),
            Access::Host(question, name) => {
                let within = Within::of_hosts([name]);
                policy
                    .answer_within(question, &When::default(), &within)
                    .goes_ahead()
            }
            Access::Protocol(question, node) => protocols
                .answer(question, &context.today(*node))
                .goes_ahead(),
        };
        if !trials.iter().all(is_allowed) {
            return Err(ProposalError::Refused);
        }
        let xml = BTreeMap::from_iter(grants.into_keys().zip(&proposal.rules));
        let tested = trials.iter().map(|trial| {
            let mut texts = Vec::from_iter(trial.rules.iter().map(|(grant, _)| xml[grant].clone()));
            texts.dedup();
            (trial.access.clone(), texts)
        });
        Ok(tested.collect())
    }
}
