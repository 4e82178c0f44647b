// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Feeds recorded flows to the learner. Unlike events, they state which end is the server.

use dsp_schema::analysis::{Operation, ProtocolAnalysis, Question};

use super::{learner::Learner, occurrences::Occurrences};
use crate::{
    event::{denial::Denial, query::Query},
    flows::{
        evaluate::Evaluation,
        gaps::Gaps,
        live::{LiveFlow, LiveFlows, Renumbering},
    },
    policy::NamedPolicy,
    text::protocol_name,
};

impl Learner<'_> {
    /// Learns from flows, which have the ScIDs of the `active` policy.
    pub fn take_flows(&mut self, live: &LiveFlows, active: &NamedPolicy, gaps: Gaps) {
        self.account.flow_history = Some(gaps);
        let zones = Renumbering::between(active.policy.names(), self.policy.names());
        let accounts = self.policy.names().accounts();
        let protocols = ProtocolAnalysis::new(&active.policy);
        for (recorded, seen) in &live.flows {
            let seen = Occurrences {
                // A flow that began before the period has a count of 0, but counts as seen once.
                count: seen.count.max(1),
                last: seen.last_ms.saturating_mul(1_000_000),
                ..Occurrences::default()
            };
            let mut flow = recorded.renumbered(&zones);
            if !self.is_chosen([flow.source.scid, flow.target.scid]) {
                continue;
            }
            self.account.events = self.account.events.saturating_add(seen.count);
            if let Ok(classes) = accounts.classes(flow.source.scid, flow.target.scid) {
                (flow.source.scid, flow.target.scid) = classes;
            }
            let event = event_of(&flow);
            let mut questions = flow.questions(self.policy);
            // An access that a temporary rule allows now must not get a permanent rule.
            let when = live.when(recorded);
            if self.take_protocol_flow(
                [recorded, &flow],
                (active, &protocols),
                &when,
                &event,
                &seen,
            ) {
                continue;
            }
            questions.retain(|question| {
                let answer = flow.answer(self.policy, question, &when);
                !answer.goes_ahead() || answer.rests_on_a_staged_grant()
            });
            let now = Evaluation::of(recorded, &active.policy, &when);
            let is_blocked = || {
                let passing = Evaluation::relaxed(recorded, &active.policy, &when).allowed;
                passing.is_empty() && !active.is_permissive()
            };
            let obstacle = match &flow.fault {
                Some(reason) => format!("{reason}: not caused by a missing rule"),
                None if questions.is_empty() => {
                    self.account.allowed += seen.count;
                    continue;
                }
                // An older policy allowed the flow, and the administrator has since blocked it.
                None if now.allowed.is_empty() && !self.options.enforced && is_blocked() => {
                    "the active policy denies it; --enforced includes it".to_owned()
                }
                // If the flow's outside address is unknown, a rule would cover all of `outside`. Propose that only in
                // place of an equally broad rule.
                None if flow.lacks_address() && !now.denied.is_empty() => {
                    "its outside address was not recorded".to_owned()
                }
                None => {
                    for question in questions {
                        let query = query_of(question, now.allowed.is_empty());
                        self.learn(&event, Some(query), &seen);
                    }
                    continue;
                }
            };
            self.leave_out(self.what(&event), obstacle, seen.count);
        }
    }
}

/// A synthetic event with the fields that the learner needs to describe a flow.
fn event_of(flow: &LiveFlow) -> Denial {
    Denial {
        class: flow.deed.class().to_owned(),
        permission: flow.deed.permission().to_owned(),
        protocol: protocol_name(flow.protocol.into()),
        target_port: flow.port.into(),
        sscid: flow.source.scid.0,
        tscid: flow.target.scid.0,
        path: flow.hosts.first().cloned().unwrap_or_default(),
        ..Denial::default()
    }
}

/// Converts a flow's question to the query that an event would give, in which a reply is the permission to receive. A
/// reply that the active policy denies is treated as unsolicited.
fn query_of(mut question: Question, is_denied: bool) -> Query {
    let mut taken = None;
    if let Question::Permission { deed, receive, .. } = &mut question
        && *deed == Operation::Reply
    {
        (*deed, *receive) = (Operation::Datagram, true);
        taken = is_denied.then_some("the node recorded it as a reply");
    }
    Query { question, taken }
}
