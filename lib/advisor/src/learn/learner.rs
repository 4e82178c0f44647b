// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Turns events into rules, in bounded memory, and tests the rules against the policy.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    path::PathBuf,
};

use dsi_engine::{AuditClass, ScId, text::escape_unprintable};
use dsp_schema::analysis::{
    Addition, Compiled, Describer, End, Grant, Obstacle, Operation, ProposalError,
    ProtocolAnalysis, Question, When, Within, commented,
};

use super::{
    direction::{Exchanges, MAX_FLOWS},
    file_rules::FileLearner,
    hosts::HostAccesses,
    occurrences::Occurrences,
    protocols::ProtocolAccesses,
    rejected::{REJECTED, with_rejected},
    report::{EventCounts, LearnedRules, LeftOut},
    widening::Widening,
};
use crate::event::{
    account::{RESERVED_PORT, about_classes, reserving_rule},
    denial::Denial,
    query::{
        FIRST_EPHEMERAL, Query, answer, asked, asked_of_packet, danger, in_terms_of, is_answer,
        is_for_the_rules, lasting, way_out,
    },
};
use crate::{file_scan::FileScan, paths::machine::Machine, policy::NamedPolicy};

/// The maximum number of rules proposed for traffic from outside, where anyone can choose what to send.
pub(super) const MAX_STRANGE_RULES: usize = 1000;
/// The maximum number of distinct accesses that the learner keeps: from `outside`, and in total.
const MAX_OUTSIDE_ACCESSES: usize = 10_000;
const MAX_WANTED: usize = 50_000;
/// The maximum number of ports proposed for one pair of client and server. A policy image has room for 64, including
/// those already in the policy.
const MAX_PORTS: usize = 48;
/// The maximum number of cached query results.
const MAX_KNOWN: usize = 100_000;
/// The maximum number of distinct entries in the list of accesses that get no rule.
const MAX_LEFT_OUT: usize = 10_000;

/// Why no rule is proposed for a packet that looks like a reply.
const UNASKED: &str = "the ports suggest a reply, which anyone can send unsolicited; the target's access is learned \
     only from its own requests";

/// A proposed rule, the events that it was derived from, and any warning about the rule.
type Draft = (Addition, Occurrences, Option<String>);

/// What to learn from, and what to propose.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether denials that were enforced count too.
    pub enforced: bool,
    /// Whether to add the rules that let a zone leave, or read what belongs to others.
    pub dangerous: bool,
    /// How much more than what was seen the rules allow.
    pub wider: Widening,
    /// Only accesses by or to these zones count; all if it is empty.
    pub zones: BTreeSet<ScId>,
    /// Only events from this time on count, in milliseconds since 1970.
    pub since: Option<i64>,
    /// Only events before this time count.
    pub until: Option<i64>,
    /// The root directory under which installed programs are found, without symbolic links in its path.
    pub root: PathBuf,
}

/// Collects events and derives rules from them.
pub struct Learner<'p> {
    pub(super) policy: &'p Compiled,
    pub(super) name: &'p str,
    source: &'p [u8],
    /// Whether the policy uses the short form.
    pub(super) is_short: bool,
    pub(super) protocol_analysis: ProtocolAnalysis<'p>,
    pub(super) options: Options,
    /// The policy with the rules that were rejected.
    pub(super) rejected: Option<Compiled>,
    pub(super) account: EventCounts,
    /// The accesses that need a rule, before any widening.
    wanted: BTreeMap<Question, Occurrences>,
    /// The same for SCTP associations, which are spelled as connections.
    pub(super) associations: BTreeMap<Question, Occurrences>,
    /// The proposed rules for traffic from outside, each with the first access that needs it.
    outside_rules: BTreeMap<Question, Question>,
    /// The number of distinct accesses from outside that are kept.
    outside_accesses: usize,
    /// Flows whose server is not known before all events are read.
    exchanges: Exchanges,
    /// Replies that get no rule of their own, each with a description, its server's name and a count.
    replies: BTreeMap<Question, (String, Within, u64)>,
    /// The ports that the proposed rules name, for each pair of source and target.
    ports: BTreeMap<[End; 2], BTreeSet<Question>>,
    /// The number of events that get no rule, by description and reason.
    left_out: BTreeMap<(String, String), u64>,
    /// A cache of the queries that the policy allows.
    allowed: BTreeSet<Question>,
    files: FileLearner<'p>,
    pub(super) protocols: ProtocolAccesses,
    pub(super) hosts: HostAccesses,
}

impl<'p> Learner<'p> {
    /// Starts learning for a policy.
    pub fn new(base: &'p NamedPolicy, options: Options) -> Self {
        let rejected = with_rejected(base);
        Self {
            policy: &base.policy,
            name: &base.name,
            source: &base.source,
            is_short: base.policy.uses_short_form(),
            protocol_analysis: ProtocolAnalysis::new(&base.policy),
            options,
            files: FileLearner::new(&base.policy, rejected.as_ref()),
            rejected,
            account: EventCounts::default(),
            wanted: BTreeMap::new(),
            associations: BTreeMap::new(),
            outside_rules: BTreeMap::new(),
            outside_accesses: 0,
            exchanges: Exchanges::default(),
            replies: BTreeMap::new(),
            ports: BTreeMap::new(),
            left_out: BTreeMap::new(),
            allowed: BTreeSet::new(),
            protocols: ProtocolAccesses::default(),
            hosts: HostAccesses::default(),
        }
    }

    /// Whether an access between these zones counts.
    pub(super) fn is_chosen(&self, ends: [ScId; 2]) -> bool {
        let zones = &self.options.zones;
        zones.is_empty()
            || ends
                .iter()
                .any(|it| zones.contains(&self.policy.policy().class_of(*it)))
    }

    /// Learns from one event.
    pub fn take(&mut self, refusal: &Denial) {
        let (time, Options { since, until, .. }) =
            (refusal.time_unix_ns / 1_000_000, &self.options);
        if since.is_some_and(|it| time < it) || until.is_some_and(|it| time >= it) {
            return;
        }
        self.files.running.note(refusal);
        // The target of an event about a file is its owner, which needs no rule.
        let other = if refusal.is_file() {
            refusal.sscid
        } else {
            refusal.tscid
        };
        if refusal.reason != "lost" && !self.is_chosen([refusal.sscid, other].map(ScId)) {
            // What the node has suppressed before it may be of any zone.
            self.account.told.missing += refusal.suppressed;
            return;
        }
        self.account.told.note(refusal);
        if refusal.reason == "lost" {
            return;
        }
        self.account.events += 1;
        if refusal.enforced && !self.options.enforced {
            self.account.enforced += 1;
            return;
        }
        let about_classes = about_classes(refusal, self.policy);
        let refusal = about_classes.as_ref().unwrap_or(refusal);
        if reserving_rule(refusal, self.policy).is_some() {
            return self.leave_out(self.what(refusal), RESERVED_PORT.says.to_owned(), 1);
        }
        if refusal.class == AuditClass::File.name() {
            return match self.files.take(refusal) {
                Ok(is_allowed) => self.account.allowed += u64::from(is_allowed),
                Err(why) => self.leave_out(self.what(refusal), why.to_owned(), 1),
            };
        }
        if refusal.cause() == Some(dsi_engine::Reason::UnverifiedProgram) {
            let why = "neither signed nor pinned; if you trust the program, use `dsictl program pin` or `dsictl \
                       program sign`";
            return self.leave_out(self.what(refusal), why.to_owned(), 1);
        }
        if !is_for_the_rules(refusal) {
            let why = format!(
                "{}: not caused by a missing rule",
                escape_unprintable(&refusal.reason)
            );
            return self.leave_out(self.what(refusal), why, 1);
        }
        if refusal.reason == "not-hosted" {
            let why = "`<hosting>` explicitly excludes the node from this zone".to_owned();
            return self.leave_out(self.what(refusal), why, 1);
        }
        if self.sorts_addresses(refusal) {
            return self.account.allowed += 1;
        }
        if self.take_protocol(refusal) {
            return;
        }
        if Exchanges::is_ambiguous(refusal) {
            if !self.exchanges.keep(refusal) {
                let why = format!(
                    "limit of {MAX_FLOWS} flows reached whose ports do not identify the server; learn from fewer \
                     events at a time"
                );
                self.leave_out(self.what(refusal), why, 1);
            }
            return;
        }
        // The events may be older than the policy, so a reply counts as a reply even if its connection is allowed by now.
        let asked = match is_answer(refusal) {
            true => asked_of_packet(refusal, true),
            false => asked(refusal, Some(self.policy)),
        };
        self.learn(refusal, asked, &Occurrences::of(refusal));
    }

    /// Learns from a group of events with the same query; `refusal` is one of the events.
    pub(super) fn learn(&mut self, refusal: &Denial, asked: Option<Query>, seen: &Occurrences) {
        let outcome = match asked {
            Some(asked) => self.consider(refusal, &asked, seen),
            None => Err("the policy language has no rule for this access".to_owned()),
        };
        if let Err(why) = outcome {
            self.leave_out(self.what(refusal), why, seen.count);
        }
    }

    /// Records that an access needs a rule or is already allowed. The error says why no rule is proposed.
    fn consider(
        &mut self,
        refusal: &Denial,
        asked: &Query,
        seen: &Occurrences,
    ) -> Result<(), String> {
        let question = from_any_client_port(in_terms_of(self.policy, refusal, &asked.question));
        let is_from_outside = refusal.source().0 == ScId::OUTSIDE;
        // An outside sender chooses the ports, so by faking a reply it could choose which outbound access the zone gets.
        let is_reply_from_outside = asked.taken.is_some() && is_from_outside;
        let is_sctp = refusal.is_association();
        let host =
            (refusal.host()).filter(|_| !is_sctp && !self.policy.asks_for_metadata(&question));
        if !is_reply_from_outside
            && host.is_none()
            && let Some(all) = self.wanted_of(is_sctp).get_mut(&question)
        {
            all.add(seen);
            return Ok(());
        }
        let rules = if is_sctp {
            self.policy.missing_for_association(&question)
        } else if host.is_some_and(|name| self.is_allowed_by_name(&question, name)) {
            Ok(Vec::new())
        } else {
            self.missing(question)
        };
        let rules = rules.map_err(|obstacle| match obstacle {
            Obstacle::Denied { rule } => format!(
                "explicitly denied by {}",
                self.policy.rule_in_words(rule, self.name)
            ),
            other => other.to_string(),
        })?;
        if rules.is_empty() {
            self.account.allowed += seen.count;
            return Ok(());
        }
        let allows = |policy| answer(policy, refusal, &question, &When::default()).goes_ahead();
        if self.rejected.as_ref().is_some_and(allows) && !allows(self.policy) {
            return Err(REJECTED.to_owned());
        }
        if refusal.lacks_peer_zone() {
            self.hold_without_peer(refusal, seen);
            return Ok(());
        }
        if rules
            .iter()
            .any(|(_, about)| matches!(about, Question::Host { .. }))
        {
            return Err(
                "`<hosting>` explicitly excludes one of the nodes from its zone".to_owned(),
            );
        }
        // A reply never causes its request to be allowed. It only adds the replies to a request that is already allowed.
        if matches!(
            question,
            Question::Permission {
                deed: Operation::Reply,
                ..
            }
        ) && (is_from_outside
            || self.missing(self.policy.narrowest(&question)) != Ok(Vec::new()))
        {
            if self.replies.len() >= MAX_WANTED && !self.replies.contains_key(&question) {
                return Err(UNASKED.to_owned());
            }
            let new = (self.what(refusal), refusal.within(), 0);
            self.replies.entry(question).or_insert(new).2 += seen.count;
            return Ok(());
        }
        if is_reply_from_outside {
            return Err(UNASKED.to_owned());
        }
        if let Some(name) = host.filter(|_| self.is_short)
            && self.want_host(&question, name, seen)?
        {
            return Ok(());
        }
        let has_lost_its_path =
            !refusal.path.is_empty() && refusal.class == "process" && question.path().is_none();
        if has_lost_its_path && self.is_short {
            return Err("no rule can match only this socket".to_owned());
        }
        self.want(
            lasting(question, refusal.pid)?,
            is_sctp,
            is_from_outside,
            seen,
        )
    }

    fn wanted_of(&mut self, is_sctp: bool) -> &mut BTreeMap<Question, Occurrences> {
        match is_sctp {
            true => &mut self.associations,
            false => &mut self.wanted,
        }
    }

    /// The rules that an access lacks; none if the policy allows it. A staged grant does not count, because it exists to
    /// discover which rules are needed.
    fn missing(&mut self, question: Question) -> Result<Vec<(Grant, Question)>, Obstacle> {
        if self.allowed.contains(&question) {
            return Ok(Vec::new());
        }
        let rules = self.policy.missing(&question)?;
        if rules.is_empty() {
            if self.allowed.len() >= MAX_KNOWN {
                self.allowed.clear();
            }
            self.allowed.insert(question);
        }
        Ok(rules)
    }

    /// Records an access that needs a rule, unless a limit is reached.
    fn want(
        &mut self,
        mut question: Question,
        is_sctp: bool,
        is_from_outside: bool,
        seen: &Occurrences,
    ) -> Result<(), String> {
        let rule = self.options.wider.of(&question, self.policy);
        if is_from_outside
            && self.outside_rules.len() >= MAX_STRANGE_RULES
            && !self.outside_rules.contains_key(&rule)
        {
            return Err(format!(
                "limit of {MAX_STRANGE_RULES} rules reached for traffic from outside, which anyone can send; \
                 --any-port and --ipv4-networks produce fewer rules"
            ));
        }
        if self.wanted.len() + self.associations.len() >= MAX_WANTED {
            return Err(format!(
                "limit of {MAX_WANTED} distinct accesses reached; learn from one --node at a time"
            ));
        }
        if let Question::Permission { source, target, .. } = rule
            && source.ports.or(target.ports).is_some()
        {
            let ends = [source, target].map(|end| End { ports: None, ..end });
            let ports = self.ports.entry(ends).or_default();
            if ports.len() >= MAX_PORTS && !ports.contains(&rule) {
                return Err(format!(
                    "limit of {MAX_PORTS} ports reached for this pair; write a port range, or use --any-port"
                ));
            }
            ports.insert(rule);
        }
        if is_from_outside {
            let first = *self.outside_rules.entry(rule).or_insert(question);
            match self.outside_accesses >= MAX_OUTSIDE_ACCESSES {
                // The limit on accesses from outside is reached, so count this access under the first one that needs
                // the same rule.
                true => question = first,
                false => self.outside_accesses += 1,
            }
        }
        self.wanted_of(is_sctp)
            .entry(question)
            .or_default()
            .add(seen);
        Ok(())
    }

    /// Describes an event's access for the report.
    pub(super) fn what(&self, refusal: &Denial) -> String {
        let words = Describer::of(self.policy.names());
        let class = |scid| self.policy.policy().class_of(ScId(scid));
        let [source, target] = [refusal.sscid, refusal.tscid].map(|scid| words.zone(class(scid)));
        let (permission, path) = (&refusal.permission, &refusal.path);
        escape_unprintable(&match refusal.class.as_str() {
            "system" => format!("{source} {permission}"),
            "file" if !path.is_empty() => format!("{source} file:{permission} {path}"),
            class if path.is_empty() => format!("{source} {class}:{permission} {target}"),
            "network" => format!("{source} network:{permission} {target}:{path}"),
            class => format!("{source} {class}:{permission} {target} path {path}"),
        })
    }

    pub(super) fn leave_out(&mut self, what: String, why: String, times: u64) {
        let mut key = (what, why);
        if self.left_out.len() >= MAX_LEFT_OUT && !self.left_out.contains_key(&key) {
            key = (
                "other events".to_owned(),
                "too many kinds to list separately".to_owned(),
            );
        }
        *self.left_out.entry(key).or_default() += times;
    }

    /// One rule for all accesses between the same source and target. A dangerous rule stays separate, so that it is
    /// easy to delete.
    fn additions(&self) -> Result<Vec<Draft>, Obstacle> {
        let mut by_rule: BTreeMap<(Question, bool), Occurrences> = BTreeMap::new();
        for (wanted, is_sctp) in [(&self.wanted, false), (&self.associations, true)] {
            for (question, seen) in wanted {
                let rule = self.options.wider.of(question, self.policy);
                by_rule.entry((rule, is_sctp)).or_default().add(seen);
            }
        }
        let mut made = Vec::new();
        for ((about, is_sctp), seen) in by_rule {
            let grant = match is_sctp {
                true => self.policy.association_grant(&about),
                false => self.policy.grant(&about),
            };
            made.push((way_out(&about), grant?, about, seen));
        }
        // Sort, so that rules with the same source and target are adjacent.
        made.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        let mut additions: Vec<(Addition, Occurrences, _)> = Vec::new();
        for (warning, grant, about, seen) in made {
            if let Some((last, all, warned)) = additions.last_mut()
                && *warned == warning
                && last.grant.unite(&grant)
            {
                last.about.push(about);
                all.add(&seen);
            } else {
                let addition = Addition {
                    grant,
                    comment: None,
                    about: vec![about],
                };
                additions.push((addition, seen, warning));
            }
        }
        let with_warning = |(addition, seen, _): (Addition, _, _)| {
            let warning = danger(&addition.about);
            (addition, seen, warning)
        };
        Ok(additions.into_iter().map(with_warning).collect())
    }

    /// Derives rules from the collected events, and tests them against the policy.
    pub fn make(mut self) -> Result<LearnedRules, ProposalError> {
        for flow in std::mem::take(&mut self.exchanges).settle() {
            let asked = asked_of_packet(&flow.event, flow.is_reply);
            self.learn(&flow.event, asked, &flow.seen);
        }
        let others = self.protocol_rules().into_iter().chain(self.host_rules());
        let others = others.map(|(grant, seen)| {
            let (comment, about) = (None, Vec::new());
            (
                Addition {
                    grant,
                    comment,
                    about,
                },
                seen,
                None,
            )
        });
        let varying = match self.options.wider.any_port {
            true => Vec::new(),
            false => super::varying::take_out(&mut self.wanted, self.policy),
        };
        let (mut additions, mut seen) = (Vec::new(), Vec::new());
        for (mut addition, events, warning) in self.additions()?.into_iter().chain(others) {
            addition.comment = Some(events.comment_with(warning.as_deref()));
            let is_dangerous = addition.about.iter().any(|it| way_out(it).is_some());
            seen.push((events, warning, is_dangerous && !self.options.dangerous));
            additions.push(addition);
        }
        let questions: Vec<Question> = self.wanted.keys().copied().collect();
        let mut proposal = self.policy.try_out(self.source, &additions, &questions)?;
        if !(self.associations.keys()).all(|it| proposal.policy.allows_association(it)) {
            return Err(ProposalError::Refused);
        }
        let rules = proposal.rules.iter().zip(&seen);
        let withheld = rules.filter_map(|(rule, (.., is_withheld))| is_withheld.then_some(&**rule));
        proposal.main = comment_out(&proposal.main, withheld.collect());
        let scan = FileScan::new(&self.options.root);
        let files = std::mem::replace(&mut self.files, FileLearner::new(self.policy, None));
        let mut files =
            files.add_to(&mut proposal, &Machine::new(&scan), self.options.dangerous)?;
        let by_hand = std::mem::take(&mut files.left_out);
        for (reply, (what, within, times)) in std::mem::take(&mut self.replies) {
            let answer = proposal
                .policy
                .answer_within(&reply, &When::default(), &within);
            match answer.goes_ahead() {
                true => self.account.replies += times,
                false => self.leave_out(what, UNASKED.to_owned(), times),
            }
        }
        let mut left_out: Vec<LeftOut> = self
            .left_out
            .into_iter()
            .map(|((what, why), times)| LeftOut { what, why, times })
            .collect();
        left_out.sort_by_key(|left| std::cmp::Reverse(left.times));
        // These come first, because the text output lists only a few.
        left_out.splice(..0, varying.into_iter().chain(by_hand));
        Ok(LearnedRules {
            files,
            proposal,
            seen,
            left_out,
            account: self.account,
        })
    }
}

/// Turns added rules into comments. Each is on a line of its own.
fn comment_out(text: &str, mut rules: HashSet<&str>) -> String {
    let mut whole = String::new();
    for line in text.split_inclusive('\n') {
        match rules.take(line.trim()) {
            Some(rule) => whole += &line.replacen(rule, &commented(rule), 1),
            None => whole += line,
        }
    }
    whole
}

/// Merges the neighbours that can be merged.
pub(super) fn united(mut rules: Vec<(Grant, Occurrences)>) -> Vec<(Grant, Occurrences)> {
    rules.dedup_by(|(grant, seen), (last, all)| {
        let is_merged = last.unite(grant);
        if is_merged {
            all.add(seen);
        }
        is_merged
    });
    rules
}

/// Replaces the client's port in a datagram query with all ephemeral ports, because that port differs each time.
fn from_any_client_port(mut question: Question) -> Question {
    if let Question::Permission {
        deed,
        receive,
        source,
        target,
    } = &mut question
    {
        let client = match *receive || *deed == Operation::Reply {
            true => target,
            false => source,
        };
        if client
            .ports
            .is_some_and(|(port, _)| u32::from(port) >= FIRST_EPHEMERAL)
        {
            client.ports = Some((FIRST_EPHEMERAL as u16, u16::MAX));
        }
    }
    question
}
