// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The part of an explanation that depends on the name of a host outside.

use dsi_engine::{Reason, ScId, host::HostId};
use dsp_schema::analysis::{Question, When};

use super::{
    batch::{Batch, Indexed},
    report::ProposedRules,
    trial::Access,
};
use crate::{event::denial::Denial, policy::NamedPolicy};

/// The rule with `names` that allows a denied access, if there is one. It is tested against the policy.
pub(super) fn propose(
    newest: &Indexed<'_>,
    batch: &Batch<'_>,
    question: &Question,
    name: &str,
) -> Option<ProposedRules> {
    let policy = Some(&newest.named.policy).filter(|policy| policy.uses_short_form())?;
    let access = Access::Host(policy.in_its_terms(question), name.to_owned());
    Some(ProposedRules {
        policy: newest.named.name.clone(),
        zone: None,
        element: "",
        rules: batch.rules_for(newest, access).ok()?,
        remarks: vec![
            "the rule applies on every node, and covers each address that the name resolves to",
        ],
        warning: None,
    })
}

/// Why the zone's rules with `names` have not applied, where that is not obvious.
pub(super) fn hint(newest: &NamedPolicy, question: &Question, denial: &Denial) -> Option<String> {
    let (policy, zone) = (newest.policy.policy(), denial.source().0);
    let is_unlisted =
        denial.target().0 == ScId::OUTSIDE && denial.cause() == Some(Reason::NoPermission);
    let mut grants = policy.host_grants_of(zone, HostId::ANY).filter(|it| {
        is_unlisted && (it.ports.0.into()..=it.ports.1.into()).contains(&denial.target_port)
    });
    let Some(name) = denial.host() else {
        return grants.next().map(|_| {
            "the zone may reach some names on this port, but the event has no name for this address: the program used \
             a bare address, or a resolver that `resolvers` on <DSP> does not cover, or smd was stopped during the lookup"
                .to_owned()
        });
    };
    let is_named =
        grants.any(|it| dsi_engine::host::covers(policy.host_pattern(&it), name.as_bytes()));
    let answer = newest
        .policy
        .answer_within(question, &When::default(), &denial.within());
    let address = dsi_engine::outside::Address::of(denial.target_address.parse().ok()?);
    let is_private = dsi_engine::host::required_prefix(address) != Some(0);
    (is_named && is_private && !answer.goes_ahead()).then(|| {
        format!("a rule has {name}, but a name opens a private address only if the rule's `to` lists that range")
    })
}
