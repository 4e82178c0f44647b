// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Explains a flow with [`dsi_advisor::explain`], and quotes its deciding rule from the policy version that decided.

use dsi_advisor::{
    event::{
        denial::Denial,
        query::{FIRST_EPHEMERAL, answer, asked_of_packet},
    },
    explain::{Context, explain_denial},
    policy::NamedPolicy,
    rule_text,
};
use dsi_engine::ScId;
use dsp_schema::analysis::{ProtocolAnalysis, When, Within};
use serde_json::{Value, json};

use super::{
    flows::{Row, Verdict},
    zones::ZoneId,
};

/// The rule, and the explanation of a flow.
pub fn explain(flow: &Row, context: &Context) -> Value {
    let decided_by = context.versions.get(&flow.policy_version);
    let policy = decided_by.and_then(|found| found.as_ref().ok());
    let mut answer = json!({
        "rule": policy.and_then(|policy| quote(policy, flow.rule)),
        "unavailable": decided_by.and_then(|found| found.as_ref().err()),
    });
    let event = as_event(flow);
    match flow.verdict {
        Verdict::Denied | Verdict::WouldDeny => {
            answer["denial"] = json!(explain_denial(event, context));
            let has_outside = [event_target(flow), flow.source.scid()].contains(&ScId::OUTSIDE.0);
            if has_outside && flow.address.is_empty() && answer["denial"]["no_rule"].is_string() {
                answer["denial"]["no_rule"] = "the outside address was not recorded".into();
            }
        }
        Verdict::Allowed => answer["still_allowed"] = json!(is_allowed_now(flow, &event, context)),
        Verdict::Closed | Verdict::Filtered => {}
    }
    answer
}

fn event_target(flow: &Row) -> u32 {
    flow.target.map_or(0, ZoneId::scid)
}

/// The event that the flow's first packet would cause. Flows are summed over client ports, so the event gets a typical
/// port.
fn as_event(flow: &Row) -> Denial {
    let (source_port, target_port) = match (flow.port, flow.reply) {
        (0, _) => (0, 0),
        (port, false) => (FIRST_EPHEMERAL, port),
        (port, true) => (port, FIRST_EPHEMERAL),
    };
    let permission = match (flow.multicast, flow.protocol.as_str()) {
        (true, _) => "multicast",
        (false, "tcp") => "connect",
        (false, "sctp") if flow.port != 0 => "connect",
        (false, _) => "send",
    };
    let hook = match event_target(flow) == ScId::OUTSIDE.0 {
        true => "local_out",
        false => "socket_sock_rcv_skb",
    };
    Denial {
        time_unix_ns: flow.last.saturating_mul(1_000_000),
        node_snid: flow.node,
        enforced: flow.verdict == Verdict::Denied,
        reason: flow.reason.clone(),
        class: "network".to_owned(),
        permission: permission.to_owned(),
        sscid: flow.source.scid(),
        ssnid: flow.source_node,
        tscid: event_target(flow),
        tsnid: flow.target_node,
        protocol: flow.protocol.trim_start_matches("protocol ").to_owned(),
        source_address: flow.address.clone(),
        source_port,
        target_address: flow.address.clone(),
        target_port,
        rule: flow.rule,
        policy_version: flow.policy_version,
        hook: hook.to_owned(),
        path: flow.hosts.first().cloned().unwrap_or_default(),
        ..Denial::default()
    }
}

/// Whether the active policy allows the flow, evaluated as by `policy can`.
fn is_allowed_now(flow: &Row, event: &Denial, context: &Context) -> Option<bool> {
    let policy = &context.newest.as_ref()?.policy;
    let now = When {
        phase: context.phases.get(&flow.node).copied(),
        time: Some(context.now),
        ..When::default()
    };
    if let Some(question) = dsi_advisor::event::protocol::question(event, policy) {
        return Some(
            ProtocolAnalysis::new(policy)
                .answer(&question, &now)
                .goes_ahead(),
        );
    }
    let question = asked_of_packet(event, flow.reply)?.question;
    if event.is_association() {
        return Some(answer(policy, event, &question, &now).goes_ahead());
    }
    let question = policy.in_its_terms(&question);
    let decided_by = context.versions.get(&flow.policy_version);
    let patterns = match decided_by.and_then(|found| found.as_ref().ok()) {
        Some(it) if flow.hosts.is_empty() => it.policy.names().hosts_of_rule(flow.rule),
        _ => &[],
    };
    let known = patterns.is_empty().then_some(&flow.hosts[..]);
    let mut each = patterns.chunks(1).chain(known).map(Within::of_hosts);
    Some(each.all(|it| policy.answer_within(&question, &now, &it).goes_ahead()))
}

/// A rule's XML and its location.
fn quote(policy: &NamedPolicy, number: u32) -> Option<Value> {
    let mut rule = json!(policy.rule(number)?);
    rule["text"] = json!(rule_text::texts(policy).remove(&number));
    Some(rule)
}
