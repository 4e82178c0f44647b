// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The part of an explanation that depends on the policy's rules for IP protocols.

use dsi_engine::{ScId, protocols::SCTP};
use dsp_schema::analysis::{ProposalError, ProtocolQuestion, When};

use super::{
    batch::{Batch, Indexed},
    report::{Decision, ProposedRules},
    trial::Access,
};
use crate::{
    event::{denial::Denial, protocol::ends, query::Query},
    policy::NamedPolicy,
};

/// Evaluates a question under a policy.
pub(super) fn evaluate(
    indexed: &Indexed<'_>,
    question: &ProtocolQuestion,
    when: &When,
) -> Option<Decision> {
    let asked = indexed.named;
    let analysis = indexed.protocols();
    // The denied cases come last.
    let finding = analysis
        .answer(question, when)
        .cases
        .pop()?
        .findings
        .pop()?;
    Some(Decision {
        policy: asked.name.clone(),
        mode: asked.policy.model().mode.name(),
        allowed: finding.is_allowed(),
        rule: asked.rule(finding.rule),
        text: analysis.in_words(question, &finding, &asked.name),
        is_reply: false,
        is_audited: false,
    })
}

/// The rule with which a policy allows a denied access. It is tested against that policy.
pub(super) fn propose(
    newest: &Indexed<'_>,
    batch: &Batch<'_>,
    question: &ProtocolQuestion,
    node: u32,
) -> Result<ProposedRules, ProposalError> {
    let tested = batch.rules_for(newest, Access::Protocol(*question, node))?;
    let mut remarks = vec![match ends(question).and_then(|(_, far)| far) {
        Some(far) if far.scid == ScId::OUTSIDE => {
            "the rule covers both directions, and multicast groups"
        }
        Some(_) => "protocols ignores labels, so the rule covers all nodes, and multicast groups",
        None => {
            "the rule covers all nodes, and multicast groups; for a peer outside the cluster, name its address instead"
        }
    }];
    if question.protocol == SCTP && !question.opens {
        remarks.push(
            "only the end in from may open an association; swap the ends if the other one does",
        );
    }
    if question.protocol == SCTP {
        remarks.push("once all nodes are upgraded, prefer a rule with sctp and the server's port");
    }
    Ok(rules(newest.named, tested, remarks))
}

/// The same for an SCTP association.
pub(super) fn propose_association(
    newest: &Indexed<'_>,
    batch: &Batch<'_>,
    asked: &Query,
    refusal: &Denial,
) -> Result<ProposedRules, ProposalError> {
    let tested = batch.rules_for(newest, Access::Association(asked.question))?;
    let mut remarks = Vec::from_iter(asked.taken);
    remarks.push("the rule applies on every node");
    if refusal.lacks_peer_zone() {
        remarks.push("the node does not know the zone at the other end, so write that zone in place of default");
    }
    Ok(rules(newest.named, tested, remarks))
}

fn rules(newest: &NamedPolicy, rules: Vec<String>, remarks: Vec<&'static str>) -> ProposedRules {
    ProposedRules {
        policy: newest.name.clone(),
        zone: None,
        element: "",
        rules,
        remarks,
        warning: None,
    }
}
