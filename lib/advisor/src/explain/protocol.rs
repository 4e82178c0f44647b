// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The part of an explanation that depends on the policy's rules for IP protocols.

use dsi_engine::{ScId, protocols::SCTP};
use dsp_schema::analysis::{Addition, ProposalError, ProtocolAnalysis, ProtocolQuestion, When};

use super::report::{Decision, ProposedRules};
use crate::{event::protocol::ends, policy::NamedPolicy};

/// Evaluates a question under a policy.
pub(super) fn evaluate(
    asked: &NamedPolicy,
    question: &ProtocolQuestion,
    when: &When,
) -> Option<Decision> {
    let analysis = ProtocolAnalysis::new(&asked.policy);
    // The denied cases come last.
    let finding = analysis
        .answer(question, when)
        .cases
        .pop()?
        .findings
        .pop()?;
    Some(Decision {
        policy: asked.name.clone(),
        mode: asked.policy.model().mode().name(),
        allowed: finding.is_allowed(),
        rule: asked.rule(finding.rule),
        text: analysis.in_words(question, &finding, &asked.name),
        is_reply: false,
        is_audited: false,
    })
}

/// The rule with which a policy allows a denied access. It is tested against that policy.
pub(super) fn propose(
    newest: &NamedPolicy,
    question: &ProtocolQuestion,
    when: &When,
) -> Result<ProposedRules, ProposalError> {
    let grant = ProtocolAnalysis::new(&newest.policy).missing(question, when)?;
    let additions = Vec::from_iter(grant.map(|grant| Addition {
        grant,
        comment: None,
        about: Vec::new(),
    }));
    let proposal = newest.policy.try_out(&newest.source, &additions, &[])?;
    if !ProtocolAnalysis::new(&proposal.policy)
        .answer(question, when)
        .goes_ahead()
    {
        return Err(ProposalError::Refused);
    }
    let mut remarks = vec![match ends(question).and_then(|(_, far)| far) {
        Some(far) if far.scid == ScId::OUTSIDE => {
            "the rule covers both directions, and multicast groups"
        }
        Some(_) => {
            "these packets have no labels, so the rule covers all nodes, and multicast groups"
        }
        None => {
            "the rule covers all nodes, and multicast groups; for a peer outside the cluster, name its address instead"
        }
    }];
    if question.protocol == SCTP && !question.opens {
        remarks.push(
            "only the end in from may open an association; swap the ends if the other one does",
        );
    }
    Ok(ProposedRules {
        policy: newest.name.clone(),
        zone: None,
        rules: proposal.rules,
        remarks,
        warning: None,
    })
}
