// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the live flows that pass under one policy and not under the next.

use std::collections::{BTreeMap, BTreeSet};

use dsi_engine::ScId;
use dsp_schema::analysis::{Describer, Operation, ProtocolAnalysis, SetSummary, Verdict, When};
use serde::Serialize;

use super::{
    evaluate::Evaluation,
    gaps::Gaps,
    live::{LiveFlow, LiveFlows, Renumbering, Seen},
};
use crate::{
    event::protocol,
    policy::{NamedPolicy, RuleReport},
    text::protocol_name,
    time::moment_ms,
};

/// The maximum number of cut-off flows in the text output. The JSON output has all of them.
const SHOWN: usize = 20;

/// Why the new policy denies a flow.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Cause {
    /// Whether the denial depends on details of the flow that were not recorded.
    uncertain: bool,
    /// The unrecorded details that the denial depends on.
    depends_on: BTreeSet<&'static str>,
    /// Whether the policy denies only processes that still have their zone's former ScID.
    until_restart: bool,
    /// The denial reason, named as in an audit event.
    reason: String,
    /// The explanation for the text output.
    why: String,
    #[serde(skip)]
    rule: u32,
}

/// The zones, protocol and port by which flows are listed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Service {
    source: String,
    sscid: u32,
    target: String,
    tscid: u32,
    protocol: String,
    port: u16,
    reply: bool,
    multicast: bool,
}

/// The nodes and addresses of a service's flows.
#[derive(Default, Serialize)]
struct Places {
    source_nodes: BTreeSet<String>,
    target_nodes: BTreeSet<String>,
    addresses: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    hosts: BTreeSet<String>,
}

/// The flows to one service that a policy change would cut off.
#[derive(Serialize)]
struct CutFlow {
    #[serde(flatten)]
    service: Service,
    #[serde(flatten)]
    places: Places,
    count: u64,
    /// When the flows were last seen, in RFC 3339.
    last_seen: String,
    #[serde(flatten)]
    cause: Cause,
    /// The rule that would deny the flows.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<RuleReport>,
}

/// The effect of a policy change on live flows.
#[derive(Serialize)]
pub struct CutOffReport {
    /// Whether the new policy is enforcing. Otherwise it only logs these flows.
    pub enforcing: bool,
    /// The number of distinct flows that were evaluated under the old and the new policy.
    pub checked: usize,
    cut_off: Vec<CutFlow>,
    /// The period that was checked, and the gaps in its history.
    #[serde(flatten)]
    pub gaps: Gaps,
}

impl CutOffReport {
    /// The report on a period without flows.
    pub fn empty(after: &NamedPolicy, gaps: Gaps) -> Self {
        Self {
            enforcing: !after.is_permissive(),
            checked: 0,
            cut_off: Vec::new(),
            gaps,
        }
    }

    /// Evaluates flows, which have the ScIDs of `before`, under both policies.
    pub fn new(live: &LiveFlows, before: &NamedPolicy, after: &NamedPolicy, gaps: Gaps) -> Self {
        let change = Change {
            before,
            after,
            protocols: [before, after].map(|named| ProtocolAnalysis::new(&named.policy)),
            zones: Renumbering::between(before.policy.names(), after.policy.names()),
        };
        let words = Describer::of(before.policy.names());
        let mut found: BTreeMap<(Service, Cause), (Places, Seen)> = BTreeMap::new();
        for (flow, seen) in &live.flows {
            let Some(cause) = change.cause(flow, &live.when(flow)) else {
                continue;
            };
            let (places, all) = found.entry((Service::of(flow, &words), cause)).or_default();
            all.add(*seen);
            places.add(flow, live);
        }
        // The report omits a cut-off reply if it already lists the request that the reply depends on.
        let certain = found.keys().filter(|(_, cause)| !cause.uncertain);
        let requests = certain.filter(|(service, _)| !service.reply);
        let replies: BTreeSet<Service> = requests.map(|(service, _)| service.reply()).collect();
        let mut cut_off: Vec<CutFlow> = found
            .into_iter()
            .filter(|((service, _), _)| !replies.contains(service))
            .map(|((service, cause), (places, seen))| CutFlow {
                service,
                places,
                count: seen.count,
                last_seen: moment_ms(seen.last_ms),
                rule: after.rule(cause.rule),
                cause,
            })
            .collect();
        cut_off.sort_by_key(|flow| (flow.cause.uncertain, std::cmp::Reverse(flow.count)));
        Self {
            checked: live.flows.len(),
            cut_off,
            ..Self::empty(after, gaps)
        }
    }

    /// Whether the report lists no flow as cut off.
    pub fn is_empty(&self) -> bool {
        self.cut_off.is_empty()
    }

    /// The report as text, without the [gaps](Gaps::line). `None` if the history could not be read.
    pub fn text(&self) -> Option<String> {
        if self.gaps.unavailable.is_some() {
            return None;
        }
        let since = &self.gaps.since;
        if self.checked == 0 {
            return Some(format!("no live flows were recorded since {since}"));
        }
        let when = match self.enforcing {
            true => "",
            false => ", if it were enforcing,",
        };
        if self.is_empty() {
            return Some(format!(
                "the new policy{when} keeps all live flows recorded since {since} (kinds checked: {})",
                self.checked
            ));
        }
        let mut text =
            format!("the new policy{when} would cut off live flows recorded since {since}:");
        for flow in self.cut_off.iter().take(SHOWN) {
            text += &flow.text();
        }
        if let more @ 1.. = self.cut_off.len().saturating_sub(SHOWN) {
            text += &format!("\n  and {more} more; --json shows all");
        }
        Some(text)
    }
}

/// The policies before and after a change.
struct Change<'p> {
    before: &'p NamedPolicy,
    after: &'p NamedPolicy,
    protocols: [ProtocolAnalysis<'p>; 2],
    zones: Renumbering,
}

impl Change<'_> {
    /// Why the change would cut off a flow; `None` if it would not.
    fn cause(&self, flow: &LiveFlow, when: &When) -> Option<Cause> {
        if let Some(reason) = &flow.fault {
            return self.starts_enforcing().then(|| Cause {
                reason: reason.clone(),
                why: format!("denied as {reason}, which no rule can allow"),
                ..Cause::default()
            });
        }
        let restarted = flow.renumbered(&self.zones);
        if let Some(cause) = self.denial(flow, &restarted, when) {
            return Some(cause);
        }
        // A running process keeps its old ScID when its zone is renumbered.
        let cause = (restarted != *flow).then(|| self.denial(flow, flow, when))??;
        Some(Cause {
            until_restart: true,
            ..cause
        })
    }

    fn starts_enforcing(&self) -> bool {
        self.before.is_permissive() && !self.after.is_permissive()
    }

    /// Like [`Self::denial`], where the rules for protocols decide.
    fn protocol_denial(&self, flow: &LiveFlow, next: &LiveFlow, when: &When) -> Option<Cause> {
        let [former, analysis] = &self.protocols;
        let question = next.as_protocol();
        let after = analysis.answer(&question, when);
        let mut findings = after.cases.iter().flat_map(|case| &case.findings);
        let finding = findings.find(|it| !it.is_allowed())?;
        let before = former.answer(&flow.as_protocol(), when);
        let is_lost =
            self.starts_enforcing() || (before.verdict() != Verdict::Denied && before != after);
        let uncertain = after.verdict() == Verdict::Depends;
        let open = if next.lacks_address() {
            "address"
        } else {
            "phase"
        };
        is_lost.then(|| Cause {
            uncertain,
            depends_on: uncertain.then_some(open).into_iter().collect(),
            until_restart: false,
            reason: finding.reason.name().to_owned(),
            why: analysis.in_words(&question, finding, &self.after.name),
            rule: finding.rule,
        })
    }

    /// Why the new policy denies a flow that the old policy allows. `flow` has the old policy's ScIDs, and `next` the
    /// new one's.
    fn denial(&self, flow: &LiveFlow, next: &LiveFlow, when: &When) -> Option<Cause> {
        if !next.is_association() && protocol::applies(&next.as_protocol(), &self.after.policy) {
            return self.protocol_denial(flow, next, when);
        }
        let after = Evaluation::relaxed(next, &self.after.policy, when);
        if after.denied.is_empty() {
            return None;
        }
        let passed = match self.starts_enforcing() {
            true => vec![after.whole.clone()],
            false => Evaluation::relaxed(flow, &self.before.policy, when).allowed,
        };
        let among_passed = |region| passed.iter().find_map(|part| part.overlap(region));
        let (lost, question, finding) =
            (after.denied.iter()).find_map(|(region, question, finding)| {
                Some((among_passed(region)?, question, finding))
            })?;
        let kept = after.allowed.iter().find_map(among_passed);
        let mut why = self
            .after
            .policy
            .in_words(question, finding, &self.after.name);
        if let Some((request, _)) = question.scope()
            && request.target != next.target.scid
        {
            let label = Describer::of(self.after.policy.names()).zone(request.target);
            why += &format!(" (the socket has the label {label})");
        }
        Some(Cause {
            uncertain: kept.is_some(),
            depends_on: kept
                .iter()
                .flat_map(|kept| kept.differs_in(&lost))
                .collect(),
            until_restart: false,
            reason: finding.reason.name().to_owned(),
            why,
            rule: finding.rule,
        })
    }
}

impl Service {
    fn of(flow: &LiveFlow, words: &Describer<'_>) -> Self {
        Self {
            source: words.zone(flow.source.scid),
            sscid: flow.source.scid.0,
            target: words.zone(flow.target.scid),
            tscid: flow.target.scid.0,
            protocol: protocol_name(flow.protocol.into()),
            port: flow.port,
            reply: flow.deed == Operation::Reply,
            multicast: flow.deed == Operation::Multicast,
        }
    }

    /// The same service in the reverse direction, under which the replies to its requests are listed.
    fn reply(&self) -> Self {
        Self {
            source: self.target.clone(),
            sscid: self.tscid,
            target: self.source.clone(),
            tscid: self.sscid,
            reply: true,
            ..self.clone()
        }
    }
}

impl Places {
    fn add(&mut self, flow: &LiveFlow, live: &LiveFlows) {
        let ends = [
            (flow.source, &mut self.source_nodes),
            (flow.target, &mut self.target_nodes),
        ];
        self.hosts.extend(flow.hosts.iter().cloned());
        for (end, nodes) in ends {
            nodes.extend((!end.node.is_none()).then(|| live.node_name(end.node)));
            self.addresses
                .extend(end.network.map(|(address, _)| address.to_string()));
        }
    }

    /// One end of the flows, in the syntax of `policy can`.
    fn end(&self, name: &str, scid: u32, nodes: &BTreeSet<String>) -> String {
        let (sign, all, plural) = match ScId(scid) {
            ScId::OUTSIDE => (':', &self.addresses, "addresses"),
            _ => ('@', nodes, "nodes"),
        };
        match (all.first(), all.len()) {
            (None, _) => name.to_owned(),
            (Some(only), 1) => format!("{name}{sign}{only}"),
            (_, count) => format!("{name} ({count} {plural})"),
        }
    }
}

impl CutFlow {
    /// This group of cut-off flows as text, each line preceded by a newline.
    fn text(&self) -> String {
        let (service, places, cause) = (&self.service, &self.places, &self.cause);
        let source = places.end(&service.source, service.sscid, &places.source_nodes);
        let target = places.end(&service.target, service.tscid, &places.target_nodes);
        let hosts = match Vec::from_iter(places.hosts.iter().cloned()) {
            hosts if hosts.is_empty() => String::new(),
            hosts => format!(" ({})", SetSummary::Only(hosts)),
        };
        let kind = match (service.reply, service.multicast) {
            (true, _) => "replies from ",
            (_, true) => "multicast ",
            _ => "",
        };
        let port = match service.port {
            0 => String::new(),
            port => format!("/{port}"),
        };
        let count = match self.count {
            0 => "long-lived".to_owned(),
            1 => "1 flow".to_owned(),
            count => format!("{count} flows"),
        };
        let mut text = format!(
            "\n  {source} -> {target}{hosts} {kind}{}{port}: {count}, last seen {}\n    {}",
            service.protocol, self.last_seen, cause.why
        );
        if cause.uncertain {
            let unknown = Vec::from_iter(cause.depends_on.iter().copied()).join(" and ");
            text +=
                &format!("\n    uncertain: it depends on the {unknown}, which the record lacks");
        }
        if cause.until_restart {
            text += "\n    until its processes restart: a zone's ScID changes, and they keep the old one";
        }
        text
    }
}
