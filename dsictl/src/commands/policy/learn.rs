// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy learn`: rules that would allow what kernels noted, each as narrow as the language can say it, or as wide
//! as was asked for and no wider. Changes no policy. Never proposes what a rule denies, what a node that does not host a
//! zone did in its name, what the module could not prove of a labelled packet, or that a zone may go out because a packet
//! from outside looks like an answer. What it proposes of `outside` rests on addresses and ports that packets claim.

mod exchanges;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    net::IpAddr,
    path::Path,
};

use dsi_engine::ScId;
use dsp_schema::foresight::{
    Addition, Compiled, Deed, End, Obstacle, Proposal, ProposalError, Question, Words,
};
use serde::Serialize;

use self::exchanges::{Exchanges, MAX_FLOWS};
use super::Asked;
use crate::{
    cli::PolicyLearn,
    event::{Refusal, printable},
    failure::Failure,
    output::{Output, Report, moment_ns},
    questions::{
        self, FIRST_EPHEMERAL, asked, asked_of_packet, danger, is_answer, is_for_the_rules,
    },
    recorded::{self, Account},
};

/// Most rules that are proposed for what comes from outside: strangers choose what they try.
const MAX_STRANGE_RULES: usize = 1000;
/// Most that is remembered of what came from outside, and of everything.
const MAX_STRANGE: usize = 10_000;
const MAX_WANTED: usize = 50_000;
/// Most ports that are proposed for one pair: an image has room for 64, with those that the policy has already.
const MAX_PORTS: usize = 48;
/// Most answers that are remembered so that they need not be asked for again.
const MAX_KNOWN: usize = 100_000;
/// Most kinds of things that are told apart of what is not proposed.
const MAX_LEFT_OUT: usize = 10_000;
/// Programs that a comment names, and that are told apart.
const NAMED: usize = 4;
const MAX_BINARIES: usize = 100;
/// What is left out that people are shown; machines get all of it.
const SHOWN: usize = 12;

/// Why no rule is proposed for a packet that looks like an answer.
const UNASKED: &str = "by its ports it is an answer, which anybody can send unasked: what its target may open or receive is \
                       learned only from the target's own requests";

/// How much wider than what was seen the rules may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wider {
    /// Name no node.
    pub any_node: bool,
    /// Name no port.
    pub any_port: bool,
    /// Name the network of so many bits instead of an IPv4 address.
    pub ipv4: Option<u8>,
    /// The same of IPv6.
    pub ipv6: Option<u8>,
}

impl Wider {
    /// What a rule is to be about instead of a question.
    fn of(self, question: &Question, policy: &Compiled) -> Question {
        let mut wider = policy.narrowest(question);
        if let Question::Permission { source, target, .. } = &mut wider {
            self.widen(source);
            self.widen(target);
        }
        wider
    }

    fn widen(self, end: &mut End) {
        if self.any_node {
            end.node = dsi_engine::SnId::NONE;
        }
        if self.any_port {
            end.ports = None;
        }
        if let Some((address, bits)) = end.network {
            end.network = Some(match address {
                IpAddr::V4(v4) => {
                    let bits = self.ipv4.map_or(bits, |wider| wider.min(bits));
                    let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
                    (IpAddr::V4((v4.to_bits() & mask).into()), bits)
                }
                IpAddr::V6(v6) => {
                    let bits = self.ipv6.map_or(bits, |wider| wider.min(bits));
                    let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
                    (IpAddr::V6((v6.to_bits() & mask).into()), bits)
                }
            });
        }
    }

    fn remarks(self) -> Vec<String> {
        let mut remarks = Vec::new();
        if self.any_node {
            remarks.push("rules name no node: what was seen on one is proposed for all".to_owned());
        }
        if self.any_port {
            remarks.push("rules name no port".to_owned());
        }
        for (family, bits) in [("IPv4", self.ipv4), ("IPv6", self.ipv6)] {
            if let Some(bits) = bits {
                remarks.push(format!(
                    "an address of {family} stands for its network of {bits} bits"
                ));
            }
        }
        remarks
    }
}

/// How often something was seen.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    count: u64,
    last: i64,
    binaries: BTreeSet<String>,
    unknown: bool,
}

impl Seen {
    fn of(refusal: &Refusal) -> Self {
        let mut seen = Self::default();
        seen.note(refusal);
        seen
    }

    fn note(&mut self, refusal: &Refusal) {
        self.count += 1;
        self.last = self.last.max(refusal.time_unix_ns);
        if refusal.is_arrival() || refusal.comm.is_empty() {
            self.unknown = true;
        } else if self.binaries.len() < MAX_BINARIES {
            self.binaries.insert(printable(&refusal.comm));
        }
    }

    fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.last = self.last.max(other.last);
        let room = MAX_BINARIES.saturating_sub(self.binaries.len());
        let new: Vec<String> = other
            .binaries
            .difference(&self.binaries)
            .take(room)
            .cloned()
            .collect();
        self.binaries.extend(new);
        self.unknown |= other.unknown;
    }

    fn times(&self) -> String {
        match self.count {
            1 => "once".to_owned(),
            count => format!("{count} times"),
        }
    }

    fn comment(&self) -> String {
        let mut comment = format!("learned: seen {}", self.times());
        if self.last > 0 {
            comment += &format!(", last {}", moment_ns(self.last.into()));
        }
        let mut by: Vec<&str> = self
            .binaries
            .iter()
            .map(String::as_str)
            .take(NAMED)
            .collect();
        let more = self.binaries.len().saturating_sub(NAMED);
        let others = format!("{more} more programs");
        if more > 0 {
            by.push(&others);
        }
        if self.unknown {
            by.push("programs not known where the packets arrived");
        }
        if !by.is_empty() {
            comment += &format!(", by {}", by.join(", "));
        }
        comment
    }
}

/// A rule that was learned.
#[derive(Serialize)]
struct Learned {
    xml: String,
    times: u64,
    /// RFC 3339.
    last: String,
    binaries: Vec<String>,
    /// Why it would undo the zone's confinement.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

/// What no rule is proposed for, and why.
#[derive(Serialize)]
struct LeftOut {
    what: String,
    why: String,
    times: u64,
}

#[derive(Serialize, Default)]
struct Counted {
    /// Events that were looked at.
    events: u64,
    #[serde(flatten)]
    told: Account,
    /// Events of the server's own refusals in enforcing mode, left out.
    enforced: u64,
    /// What the policy allows already.
    allowed: u64,
    /// Replies that the rules for their requests cover.
    replies: u64,
}

#[derive(Serialize)]
struct Lesson {
    policy: String,
    rules: Vec<Learned>,
    wider: Vec<String>,
    left_out: Vec<LeftOut>,
    seen: Counted,
    #[serde(skip_serializing_if = "Option::is_none")]
    document: Option<String>,
}

impl Report for Lesson {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.rules
            .iter()
            .try_for_each(|rule| writeln!(out, "{}", rule.xml))
    }
}

/// A rule, the events that it is for, and the warning about it.
type Draft = (Addition, Seen, Option<&'static str>);

/// What is made of events.
struct Made {
    proposal: Proposal,
    /// Of each rule what it was made of, and the warning about it.
    seen: Vec<(Seen, Option<&'static str>)>,
    left_out: Vec<LeftOut>,
    account: Counted,
}

/// Collects events and makes rules of them.
struct Learner<'p> {
    policy: &'p Compiled,
    name: &'p str,
    enforced: bool,
    wider: Wider,
    account: Counted,
    /// What a rule could allow, as it was asked.
    wanted: BTreeMap<Question, Seen>,
    /// Of what came from outside: the rules that it comes to, each with one of the questions that it is for.
    strange: BTreeMap<Question, Question>,
    /// How many questions there are of these.
    strangers: usize,
    /// Flows whose server is not known before all events are read.
    exchanges: Exchanges,
    /// Replies that get no rule of their own, each in words and with its count.
    replies: BTreeMap<Question, (String, u64)>,
    /// The ports that rules name, by their ends.
    ports: BTreeMap<[End; 2], BTreeSet<Question>>,
    /// What none is proposed for.
    left_out: BTreeMap<(String, String), u64>,
    /// What was asked before: whether the policy allows it.
    known: BTreeMap<Question, bool>,
}

impl<'p> Learner<'p> {
    fn new(policy: &'p Compiled, name: &'p str, enforced: bool, wider: Wider) -> Self {
        Self {
            policy,
            name,
            enforced,
            wider,
            account: Counted::default(),
            wanted: BTreeMap::new(),
            strange: BTreeMap::new(),
            strangers: 0,
            exchanges: Exchanges::default(),
            replies: BTreeMap::new(),
            ports: BTreeMap::new(),
            left_out: BTreeMap::new(),
            known: BTreeMap::new(),
        }
    }

    /// Takes one event.
    fn take(&mut self, refusal: &Refusal) {
        self.account.told.note(refusal);
        if refusal.reason == "lost" {
            return;
        }
        self.account.events += 1;
        if refusal.enforced && !self.enforced {
            self.account.enforced += 1;
            return;
        }
        if !is_for_the_rules(refusal) {
            let why = format!("{}: not for want of a rule", printable(&refusal.reason));
            return self.leave_out(self.what(refusal), why, 1);
        }
        if refusal.reason == "not-hosted" {
            let why = "the node does not host the zone; `<hosting>` says so on purpose".to_owned();
            return self.leave_out(self.what(refusal), why, 1);
        }
        if Exchanges::is_ambiguous(refusal) {
            if !self.exchanges.keep(refusal) {
                let why = format!(
                    "{MAX_FLOWS} other flows were seen whose ports do not show the server; learn from fewer events at a time"
                );
                self.leave_out(self.what(refusal), why, 1);
            }
            return;
        }
        // The events may be older than the policy, so an answer is one even if its connection is allowed by now.
        let asked = match is_answer(refusal) {
            true => asked_of_packet(refusal, true),
            false => asked(refusal, Some(self.policy)),
        };
        self.learn(refusal, asked, &Seen::of(refusal));
    }

    /// Takes events that ask the same; `refusal` is one of them.
    fn learn(&mut self, refusal: &Refusal, asked: Option<questions::Asked>, seen: &Seen) {
        let outcome = match asked {
            Some(asked) => self.consider(refusal, &asked, seen),
            None => Err("no rule of the language is about it".to_owned()),
        };
        if let Err(why) = outcome {
            self.leave_out(self.what(refusal), why, seen.count);
        }
    }

    /// Notes that a rule is wanted or that none is needed, or says why none is proposed.
    fn consider(
        &mut self,
        refusal: &Refusal,
        asked: &questions::Asked,
        seen: &Seen,
    ) -> Result<(), String> {
        let question = from_any_client_port(self.policy.in_its_terms(&asked.question));
        let is_stranger = refusal.source().0 == ScId::OUTSIDE;
        // Whoever is outside chooses their ports, and so would choose what the zone is then allowed.
        let turned_by_a_stranger = asked.taken.is_some() && is_stranger;
        if !turned_by_a_stranger && let Some(all) = self.wanted.get_mut(&question) {
            all.add(seen);
            return Ok(());
        }
        if self.is_allowed(question) {
            self.account.allowed += seen.count;
            return Ok(());
        }
        let rules = self
            .policy
            .missing(&question)
            .map_err(|obstacle| match obstacle {
                Obstacle::Denied { rule } => format!(
                    "denied on purpose by {}",
                    self.policy.rule_in_words(rule, self.name)
                ),
                other => other.to_string(),
            })?;
        if rules
            .iter()
            .any(|(_, about)| matches!(about, Question::Host { .. }))
        {
            return Err("a node does not host its zone; `<hosting>` says so on purpose".to_owned());
        }
        // A reply never gets its request allowed: it only adds the replies to a request that is.
        if matches!(
            question,
            Question::Permission {
                deed: Deed::Reply,
                ..
            }
        ) && (is_stranger || !self.is_allowed(self.policy.narrowest(&question)))
        {
            if self.replies.len() >= MAX_WANTED && !self.replies.contains_key(&question) {
                return Err(UNASKED.to_owned());
            }
            let what = self.what(refusal);
            self.replies.entry(question).or_insert((what, 0)).1 += seen.count;
            return Ok(());
        }
        if turned_by_a_stranger {
            return Err(UNASKED.to_owned());
        }
        let has_lost_its_path = !refusal.path.is_empty() && question.path().is_none();
        if has_lost_its_path && self.policy.document().uses_short_form() {
            return Err("no rule can name this socket alone".to_owned());
        }
        self.want(question, is_stranger, seen)
    }

    /// What a staged grant lets pass is learned as if it did not: the grant is there to see what is needed.
    fn is_allowed(&mut self, question: Question) -> bool {
        if self.known.len() >= MAX_KNOWN {
            self.known.clear();
        }
        *self.known.entry(question).or_insert_with(|| {
            let answer = self.policy.answer(&question);
            answer.goes_ahead() && !answer.rests_on_a_staged_grant()
        })
    }

    /// Notes what a rule could allow, as long as there is room.
    fn want(
        &mut self,
        mut question: Question,
        is_stranger: bool,
        seen: &Seen,
    ) -> Result<(), String> {
        let rule = self.wider.of(&question, self.policy);
        if is_stranger
            && self.strange.len() >= MAX_STRANGE_RULES
            && !self.strange.contains_key(&rule)
        {
            return Err(format!(
                "{MAX_STRANGE_RULES} rules are proposed already for what came from outside, where anybody can try \
                 anything; --any-port and --ipv4-networks make fewer of them"
            ));
        }
        if self.wanted.len() >= MAX_WANTED {
            return Err(format!(
                "{MAX_WANTED} other things were seen before; learn of one --node at a time"
            ));
        }
        if let Question::Permission { source, target, .. } = rule
            && source.ports.or(target.ports).is_some()
        {
            let ends = [source, target].map(|end| End { ports: None, ..end });
            let ports = self.ports.entry(ends).or_default();
            if ports.len() >= MAX_PORTS && !ports.contains(&rule) {
                return Err(format!(
                    "{MAX_PORTS} other ports are proposed for this pair already; write a range, or use --any-port"
                ));
            }
            ports.insert(rule);
        }
        if is_stranger {
            let first = *self.strange.entry(rule).or_insert(question);
            match self.strangers >= MAX_STRANGE {
                // The rule that is for the first one is for this one, too.
                true => question = first,
                false => self.strangers += 1,
            }
        }
        self.wanted.entry(question).or_default().add(seen);
        Ok(())
    }

    /// What an event is about, in words.
    fn what(&self, refusal: &Refusal) -> String {
        let words = Words::of(self.policy.names());
        let [source, target] = [refusal.sscid, refusal.tscid].map(|scid| words.zone(ScId(scid)));
        let (permission, path) = (&refusal.permission, &refusal.path);
        printable(&match refusal.class.as_str() {
            "system" => format!("{source} {permission}"),
            class if path.is_empty() => format!("{source} {class}:{permission} {target}"),
            class => format!("{source} {class}:{permission} {target} path {path}"),
        })
    }

    fn leave_out(&mut self, what: String, why: String, times: u64) {
        let mut key = (what, why);
        if self.left_out.len() >= MAX_LEFT_OUT && !self.left_out.contains_key(&key) {
            key = (
                "all else".to_owned(),
                "more kinds of it than are told apart".to_owned(),
            );
        }
        *self.left_out.entry(key).or_default() += times;
    }

    /// One rule for all that is wanted between the same ends. A dangerous one stays apart, so that it is easy to delete.
    fn additions(&self) -> Result<Vec<Draft>, Obstacle> {
        let mut by_rule: BTreeMap<Question, Seen> = BTreeMap::new();
        for (question, seen) in &self.wanted {
            let rule = self.wider.of(question, self.policy);
            by_rule.entry(rule).or_default().add(seen);
        }
        let mut made = Vec::new();
        for (about, seen) in by_rule {
            made.push((danger(&about), self.policy.grant(&about)?, about, seen));
        }
        // Those about the same ends follow each other.
        made.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        let mut additions: Vec<(Addition, Seen, _)> = Vec::new();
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
        Ok(additions)
    }

    /// Makes rules of what was taken, and tries them.
    fn make(mut self, source: &[u8]) -> Result<Made, ProposalError> {
        for flow in std::mem::take(&mut self.exchanges).settle() {
            let asked = asked_of_packet(&flow.event, flow.is_reply);
            self.learn(&flow.event, asked, &flow.seen);
        }
        let (mut additions, mut seen) = (Vec::new(), Vec::new());
        for (mut addition, events, warning) in self.additions()? {
            addition.comment = Some(match warning {
                Some(warning) => format!("WARNING: {warning}; {}", events.comment()),
                None => events.comment(),
            });
            additions.push(addition);
            seen.push((events, warning));
        }
        let questions: Vec<Question> = self.wanted.keys().copied().collect();
        let proposal = self.policy.try_out(source, &additions, &questions)?;
        for (reply, (what, times)) in std::mem::take(&mut self.replies) {
            match proposal.policy.answer(&reply).goes_ahead() {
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
        Ok(Made {
            proposal,
            seen,
            left_out,
            account: self.account,
        })
    }
}

/// A question about a datagram with all ephemeral ports in place of the client's, which is another one each time.
fn from_any_client_port(mut question: Question) -> Question {
    if let Question::Permission {
        deed,
        receive,
        source,
        target,
    } = &mut question
    {
        let client = match *receive || *deed == Deed::Reply {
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

/// `dsictl policy learn`
pub fn learn(arguments: &PolicyLearn, profile: &Path, output: &Output) -> Result<(), Failure> {
    let base = Asked::open(arguments.policy.as_deref(), profile)?;
    let wider = Wider {
        any_node: arguments.any_node,
        any_port: arguments.any_port,
        ipv4: arguments.ipv4_networks,
        ipv6: arguments.ipv6_networks,
    };
    let mut learner = Learner::new(&base.policy, &base.name, arguments.enforced, wider);
    let (files, node) = (&arguments.events, arguments.node.as_deref());
    recorded::each(files, node, profile, &mut |refusal| learner.take(refusal))?;
    let made = learner
        .make(&base.source)
        .map_err(|source| Failure::Proposal {
            policy: base.name.clone(),
            source: Box::new(source),
        })?;
    let rules = made.proposal.rules.iter().zip(&made.seen);
    let lesson = Lesson {
        policy: base.name.clone(),
        rules: rules
            .map(|(xml, (seen, warning))| Learned {
                warning: *warning,
                xml: xml.clone(),
                times: seen.count,
                last: moment_ns(seen.last.into()),
                binaries: seen.binaries.iter().cloned().collect(),
            })
            .collect(),
        wider: wider.remarks(),
        left_out: made.left_out,
        seen: made.account,
        document: (arguments.policy.is_some()).then(|| made.proposal.main.clone()),
    };
    if lesson.document.is_some() && !output.is_json() {
        output.raw(&made.proposal.main_file())?;
    } else {
        output.report(&lesson)?;
    }
    remarks(&lesson)
        .iter()
        .for_each(|remark| output.note(remark));
    Ok(())
}

/// What is to be said beside the rules.
fn remarks(lesson: &Lesson) -> Vec<String> {
    let seen = &lesson.seen;
    let period = seen.told.period().map_or_else(String::new, |period| {
        format!(" {period}; of what was before, nothing is known")
    });
    let mut remarks = vec![format!(
        "rules: {}, of events: {}{period}",
        lesson.rules.len(),
        seen.events
    )];
    if seen.told.missing > 0 {
        remarks.push(format!(
            "there are gaps, so some rule may be missing: refusals that no event tells of: {}",
            seen.told.missing
        ));
    }
    if seen.enforced > 0 {
        remarks.push(format!(
            "left out, as they were carried out: {}; --enforced learns of them too",
            seen.enforced
        ));
    }
    if seen.allowed > 0 {
        remarks.push(format!(
            "about what {} allows already: {}",
            lesson.policy, seen.allowed
        ));
    }
    if seen.replies > 0 {
        remarks.push(format!(
            "replies, which the rules for their requests cover: {}",
            seen.replies
        ));
    }
    remarks.extend(
        lesson
            .rules
            .iter()
            .filter_map(|rule| Some(format!("WARNING: {}: {}", rule.warning?, rule.xml))),
    );
    remarks.extend(
        lesson
            .wider
            .iter()
            .map(|wider| format!("wider than seen: {wider}")),
    );
    for left in lesson.left_out.iter().take(SHOWN) {
        let times = Seen {
            count: left.times,
            ..Seen::default()
        };
        remarks.push(format!(
            "not proposed, seen {}: {}: {}",
            times.times(),
            left.what,
            left.why
        ));
    }
    if let more @ 1.. = lesson.left_out.len().saturating_sub(SHOWN) {
        remarks.push(format!(
            "and {more} more that are not proposed; --json shows all"
        ));
    }
    remarks
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsi_engine::Reason;
    use dsp_schema::foresight::Verdict;
    use proptest::prelude::*;

    /// Two zones, what one may not have of the other, and a node that alone speaks for a third.
    const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive">
  <contexts>
    <context ScID="10" name="shop"/>
    <context ScID="20" name="till"/>
    <context ScID="30" name="vault"/>
  </contexts>
  <rules>
    <!-- what is there stays -->
    <hosting><SnID>1</SnID><ScID>vault</ScID></hosting>
    <network_permission id="banned"><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><address>198.51.100.0/24</address><deny>connect send</deny></network_permission>
    <network_permission id="apart"><source_ScID>till</source_ScID><target_ScID>shop</target_ScID><deny>connect</deny></network_permission>
    <socket_permission id="own"><source_ScID>shop</source_ScID><target_ScID>shop</target_ScID><grant>create</grant><deny>bind</deny></socket_permission>
  </rules>
</DSP>
"#;

    fn policy() -> Compiled {
        Compiled::new(dsp_schema::parse("policy", POLICY.as_bytes()).unwrap()).unwrap()
    }

    fn learned(refusals: &[Refusal], wider: Wider) -> Made {
        let policy = policy();
        let mut learner = Learner::new(&policy, "shop.xml", false, wider);
        refusals.iter().for_each(|refusal| learner.take(refusal));
        learner.make(POLICY.as_bytes()).unwrap()
    }

    fn socket(permission: &str, comm: &str, at: i64) -> Refusal {
        Refusal {
            time_unix_ns: at * 1_000_000_000,
            reason: "no-permission".into(),
            class: "socket".into(),
            permission: permission.into(),
            sscid: 10,
            ssnid: 1,
            tscid: 10,
            tsnid: 1,
            pid: 42,
            comm: comm.into(),
            hook: "socket_sendmsg".into(),
            ..Refusal::default()
        }
    }

    fn fetch(address: &str, port: u32) -> Refusal {
        Refusal {
            reason: "no-permission".into(),
            class: "network".into(),
            permission: "connect".into(),
            sscid: 10,
            ssnid: 1,
            tscid: u32::MAX,
            protocol: "tcp".into(),
            source_address: "10.0.0.1".into(),
            source_port: 40000,
            target_address: address.into(),
            target_port: port,
            comm: "curl".into(),
            pid: 42,
            hook: "socket_connect".into(),
            ..Refusal::default()
        }
    }

    #[test]
    fn permissions_of_one_pair_are_one_rule_that_says_how_often_when_last_and_by_whom() {
        let made = learned(
            &[
                socket("send", "curl", 1_700_000_000),
                socket("connect", "we<b", 1_700_000_001),
                socket("send", "curl", 1_699_999_999),
            ],
            Wider::default(),
        );
        assert_eq!(
            made.proposal.rules,
            [
                "<socket_permission comment=\"learned: seen 3 times, last 2023-11-14T22:13:21.000Z, by curl, we&lt;b\">\
              <source_ScID>shop</source_ScID><source_SnID>1</source_SnID><target_ScID>shop</target_ScID>\
              <grant>connect send</grant></socket_permission>"
            ]
        );
        // Nothing else of the document changes.
        let text = String::from_utf8(made.proposal.source).unwrap();
        let line = format!("    {}\n", made.proposal.rules[0]);
        assert_eq!(text.replacen(&line, "", 1), POLICY);
    }

    #[test]
    fn addresses_and_ports_are_united_only_where_that_is_asked_for() {
        let seen = [fetch("192.0.2.7", 443), fetch("192.0.2.8", 80)];
        let rules = |wider| learned(&seen, wider).proposal.rules;
        let narrow = rules(Wider::default());
        assert_eq!(narrow.len(), 2);
        assert!(
            narrow[0].contains("<address>192.0.2.7</address><port>443</port>"),
            "{narrow:?}"
        );
        let any_port = rules(Wider {
            any_port: true,
            ..Wider::default()
        });
        assert!(
            any_port.len() == 2 && !any_port[0].contains("<port>"),
            "{any_port:?}"
        );
        let networks = rules(Wider {
            ipv4: Some(24),
            any_port: true,
            ..Wider::default()
        });
        assert_eq!(networks.len(), 1);
        assert!(
            networks[0].contains("seen 2 times")
                && networks[0].contains("<address>192.0.2.0/24</address><grant>"),
            "{networks:?}"
        );
        let anywhere = rules(Wider {
            any_node: true,
            ..Wider::default()
        });
        assert!(!anywhere[0].contains("SnID"), "{anywhere:?}");
    }

    #[test]
    fn what_goes_by_a_staged_grant_is_learned_and_narrower() {
        let staged = "<socket_permission stage=\"audit\"><source_ScID>shop</source_ScID>\
                      <target_ScID>shop</target_ScID><grant>connect send receive</grant></socket_permission></rules>";
        let text = POLICY.replacen("</rules>", staged, 1);
        let document = dsp_schema::parse("shop.xml", text.as_bytes()).unwrap();
        let policy = Compiled::new(document).unwrap();
        let mut learner = Learner::new(&policy, "shop.xml", false, Wider::default());
        let mut seen = socket("send", "curl", 1);
        seen.reason = "staged-grant".into();
        learner.take(&seen);
        let made = learner.make(text.as_bytes()).unwrap();
        assert_eq!(made.proposal.rules.len(), 1);
        let rule = &made.proposal.rules[0];
        assert!(
            rule.contains("<source_SnID>1</source_SnID>") && rule.contains("<grant>send</grant>"),
            "{rule}"
        );
    }

    #[test]
    fn what_a_rule_denies_and_what_proves_nothing_is_named_and_not_proposed() {
        let mut banned = Refusal {
            sscid: u32::MAX,
            ssnid: 0,
            tscid: 10,
            tsnid: 1,
            source_address: "198.51.100.7".into(),
            target_address: "10.0.0.1".into(),
            target_port: 443,
            reason: "denied-by-rule".into(),
            hook: "socket_sock_rcv_skb".into(),
            ..fetch("", 443)
        };
        banned.target_address = "10.0.0.1".into();
        let bind = socket("bind", "x", 1);
        let mut hosted = socket("send", "x", 1);
        (hosted.reason, hosted.class) = ("not-hosted".into(), "network".into());
        let mut all = vec![banned, bind, hosted];
        for reason in Reason::ALL {
            let mut refusal = socket("send", "x", 1);
            refusal.reason = reason.name().to_owned();
            if !is_for_the_rules(&refusal) {
                all.push(refusal);
            }
        }
        let technical = all.len() - 3;
        assert!(technical >= 10, "{technical}");
        let made = learned(&all, Wider::default());
        assert_eq!(made.proposal.rules, [""; 0]);
        assert_eq!(made.proposal.source, POLICY.as_bytes());
        assert_eq!(made.left_out.len(), all.len());
        let why = |text: &str| {
            made.left_out
                .iter()
                .filter(|left| left.why.contains(text))
                .count()
        };
        assert_eq!(
            why("denied on purpose by network_permission \"banned\" (shop.xml:"),
            1
        );
        assert_eq!(
            why("denied on purpose by socket_permission \"own\" (shop.xml:"),
            1
        );
        assert_eq!(why("does not host"), 1);
        assert_eq!(why("not for want of a rule"), technical);
    }

    #[test]
    fn a_transition_is_learned_only_where_none_tells_processes_apart() {
        let executed = |binary| Refusal {
            reason: "no-transition".into(),
            class: "transition".into(),
            permission: "execute".into(),
            sscid: 2,
            tscid: binary,
            ..socket("", "sh", 1)
        };
        let of = |unit: &str, new: u32| {
            format!(
                "<transition{unit}><parent_ScID>default</parent_ScID><binary_ScID>shop</binary_ScID><new_ScID>{new}</new_ScID>\
                 </transition>"
            )
        };
        let some = of(" unit=\"shop.service\"", 10);
        for (rules, why) in [
            (some.clone(), "unit, cgroup or user"),
            // Everybody may execute it by now, and not everybody becomes the same.
            (some + &of("", 20), ""),
        ] {
            let text = POLICY.replacen("</rules>", &format!("{rules}</rules>"), 1);
            let document = dsp_schema::parse("shop.xml", text.as_bytes()).unwrap();
            let policy = Compiled::new(document).unwrap();
            let mut learner = Learner::new(&policy, "shop.xml", false, Wider::default());
            [executed(10), executed(20)]
                .iter()
                .for_each(|refusal| learner.take(refusal));
            let made = learner.make(text.as_bytes()).unwrap();
            // The twin is of another program.
            assert_eq!(made.proposal.rules.len(), 1, "{:?}", made.proposal.rules);
            assert!(made.proposal.rules[0].contains("<binary_ScID>till</binary_ScID>"));
            let left_out: Vec<&str> = made.left_out.iter().map(|left| left.why.as_str()).collect();
            match why {
                "" => assert_eq!((left_out.len(), made.account.allowed), (0, 1)),
                why => assert!(left_out[0].contains(why), "{left_out:?}"),
            }
        }
    }

    #[test]
    fn a_stranger_cannot_have_a_zone_allowed_to_go_out_by_what_looks_like_an_answer() {
        let stranger = |permission: &str, from: u32, to: u32| Refusal {
            permission: permission.into(),
            sscid: u32::MAX,
            ssnid: 0,
            tscid: 10,
            tsnid: 1,
            source_address: "192.0.2.66".into(),
            source_port: from,
            target_address: "10.0.0.1".into(),
            target_port: to,
            reason: "no-label".into(),
            hook: "socket_sock_rcv_skb".into(),
            comm: String::new(),
            ..fetch("", 0)
        };
        let answers = [stranger("connect", 443, 40000), stranger("send", 53, 40000)];
        let made = learned(&answers, Wider::default());
        assert_eq!(made.proposal.rules, [""; 0]);
        assert_eq!(made.proposal.source, POLICY.as_bytes());
        assert_eq!(made.left_out.len(), 2);
        for left in &made.left_out {
            assert!(left.why.contains("send unasked"), "{}", left.why);
        }
        // Nor does he add to what was learned of the zone's own doing, which is proposed.
        let own = fetch("192.0.2.66", 443);
        let made = learned(&[own, answers[0].clone()], Wider::default());
        assert_eq!(made.proposal.rules.len(), 1);
        assert!(
            made.proposal.rules[0].contains("seen once"),
            "{:?}",
            made.proposal.rules
        );
        // What comes in is proposed of him as of anybody: the zone is asked, and asks nobody.
        let made = learned(&[stranger("connect", 40000, 443)], Wider::default());
        assert!(
            made.proposal.rules[0].contains("<source_ScID>outside</source_ScID>"),
            "{:?}",
            made.proposal.rules
        );
    }

    #[test]
    fn strangers_have_so_many_rules_proposed_and_no_more() {
        let stranger = |n: usize| Refusal {
            sscid: u32::MAX,
            ssnid: 0,
            tscid: 10,
            tsnid: 1,
            source_address: format!("192.0.{}.{}", n / 250, n % 250),
            source_port: 40000,
            target_address: "10.0.0.1".into(),
            target_port: 443,
            reason: "no-label".into(),
            hook: "socket_sock_rcv_skb".into(),
            ..fetch("", 0)
        };
        let many: Vec<Refusal> = (0..MAX_STRANGE_RULES + 50).map(stranger).collect();
        let made = learned(&many, Wider::default());
        assert_eq!(made.proposal.rules.len(), MAX_STRANGE_RULES);
        assert_eq!(made.left_out.iter().map(|left| left.times).sum::<u64>(), 50);
        assert!(made.left_out[0].why.contains("--ipv4-networks"));
        // The twin: one rule for all of them, if that is asked for.
        let wider = Wider {
            ipv4: Some(16),
            ..Wider::default()
        };
        let made = learned(&many, wider);
        assert_eq!((made.proposal.rules.len(), made.left_out.len()), (1, 0));
    }

    #[test]
    fn gaps_and_what_was_carried_out_are_counted_and_told() {
        let mut carried_out = socket("send", "x", 1);
        carried_out.enforced = true;
        let lost = Refusal {
            reason: "lost".into(),
            suppressed: 5,
            ..Refusal::default()
        };
        let mut noted = socket("connect", "x", 2);
        noted.suppressed = 2;
        let all = [carried_out, lost, noted, socket("create", "x", 3)];
        let made = learned(&all, Wider::default());
        let account = &made.account;
        assert_eq!(
            (
                account.events,
                account.told.missing,
                account.enforced,
                account.allowed
            ),
            (3, 7, 1, 1)
        );
        assert_eq!(made.proposal.rules.len(), 1);
        let lesson = Lesson {
            policy: "shop.xml".into(),
            rules: vec![],
            wider: vec![],
            left_out: vec![],
            seen: made.account,
            document: None,
        };
        let told = remarks(&lesson).join("\n");
        for text in [
            "no event tells of: 7",
            "--enforced",
            "from 1970-01-01T00:00:01.000Z to",
        ] {
            assert!(told.contains(text), "{told}");
        }
        let policy = policy();
        let mut learner = Learner::new(&policy, "shop.xml", true, Wider::default());
        all.iter().for_each(|refusal| learner.take(refusal));
        let made = learner.make(POLICY.as_bytes()).unwrap();
        assert!(
            made.proposal.rules[0].contains("connect send"),
            "{:?}",
            made.proposal.rules
        );
    }

    /// What kernels note of a small world.
    fn noted() -> impl Strategy<Value = Refusal> {
        let zone = || prop::sample::select(vec![2_u32, 10, 20, 30, u32::MAX]);
        let permissions = vec![
            ("socket", "bind"),
            ("socket", "send"),
            ("process", "signal"),
            ("system", "bpf"),
            ("transition", "execute"),
            ("network", "send"),
            ("network", "connect"),
            ("network", "multicast"),
        ];
        let address = || {
            prop::sample::select(vec![
                "192.0.2.7",
                "192.0.2.200",
                "198.51.100.7",
                "2001:db8::1",
                "2001:db8:0:1::1",
            ])
        };
        // No event is the reverse of another.
        let from = prop::sample::select(vec![0_u32, 53, 40000]);
        let to = prop::sample::select(vec![0_u32, 443, 50000]);
        (
            (zone(), 1_u32..4, zone(), 1_u32..4),
            prop::sample::select(permissions),
            (address(), address(), from, to),
            any::<bool>(),
        )
            .prop_map(
                |((sscid, ssnid, tscid, tsnid), (class, permission), packet, arrives)| {
                    let node = |scid, snid| if scid == u32::MAX { 0 } else { snid };
                    let network = class == "network";
                    let ports =
                        network && !(permission == "connect" && (packet.2 == 0 || packet.3 == 0));
                    Refusal {
                        reason: match class {
                            "transition" => "no-transition",
                            _ if sscid == u32::MAX => "no-label",
                            _ => "no-permission",
                        }
                        .to_owned(),
                        class: class.to_owned(),
                        permission: permission.to_owned(),
                        sscid,
                        ssnid: node(sscid, ssnid),
                        tscid: if class == "system" { 0 } else { tscid },
                        tsnid: node(tscid, if network { tsnid } else { ssnid }),
                        source_address: if network { packet.0 } else { "" }.to_owned(),
                        target_address: if network { packet.1 } else { "" }.to_owned(),
                        source_port: if ports { packet.2 } else { 1 },
                        target_port: if ports { packet.3 } else { 2 },
                        hook: if arrives {
                            "socket_sock_rcv_skb"
                        } else {
                            "socket_sendmsg"
                        }
                        .to_owned(),
                        comm: "x".to_owned(),
                        ..Refusal::default()
                    }
                },
            )
            .prop_filter("nobody asks", |refusal| {
                let outside = [refusal.sscid, refusal.tscid].map(|scid| scid == u32::MAX);
                match refusal.class.as_str() {
                    "network" => outside != [true, true],
                    _ => outside == [false, false],
                }
            })
    }

    fn wider() -> impl Strategy<Value = Wider> {
        let bits = |of: Vec<u8>| prop::option::of(prop::sample::select(of));
        (
            any::<bool>(),
            any::<bool>(),
            bits(vec![0, 16, 24]),
            bits(vec![0, 32, 64]),
        )
            .prop_map(|(any_node, any_port, ipv4, ipv6)| Wider {
                any_node,
                any_port,
                ipv4,
                ipv6,
            })
    }

    /// Whether one question differs from another in nothing but what may be wider. Knows nothing of spaces.
    fn is_within(question: &Question, seen: &Question, wider: Wider) -> bool {
        let (
            Question::Permission {
                deed,
                source,
                target,
                ..
            },
            Question::Permission {
                deed: d,
                receive,
                source: s,
                target: t,
            },
        ) = (question, seen)
        else {
            return question == seen;
        };
        let turned = *receive;
        let same_network = |a: &End, b: &End| match (a.network, b.network) {
            (Some((IpAddr::V4(a), _)), Some((IpAddr::V4(b), _))) => {
                let differ = a.to_bits() ^ b.to_bits();
                differ.leading_zeros() >= u32::from(wider.ipv4.unwrap_or(32))
            }
            (Some((IpAddr::V6(a), _)), Some((IpAddr::V6(b), _))) => {
                let differ = a.to_bits() ^ b.to_bits();
                differ.leading_zeros() >= u32::from(wider.ipv6.unwrap_or(128))
            }
            (None, None) => true,
            _ => false,
        };
        let end = |a: &End, b: &End, named: bool| {
            a.scid == b.scid
                && (a.node == b.node || wider.any_node)
                && same_network(a, b)
                // A rule names the port of its target, if there is one.
                && (!named || wider.any_port || b.ports == Some((0, 0)) || a.ports == b.ports)
        };
        deed == d && end(source, s, turned) && end(target, t, !turned)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn what_was_seen_is_allowed_and_nothing_beyond_what_was_asked_for(
            seen in proptest::collection::vec(noted(), 1..12),
            others in proptest::collection::vec(noted(), 40),
            wider in wider(),
        ) {
            let before = policy();
            let made = learned(&seen, wider);
            let after = &made.proposal.policy;
            let mut learned_of = Vec::new();
            for refusal in &seen {
                let Some(asked) = asked(refusal, Some(&before)) else { continue };
                // Left out, unless something else asked the same.
                if refusal.sscid == u32::MAX && asked.taken.is_some() {
                    continue;
                }
                let obstacle = match before.missing(&asked.question) {
                    Err(_) => true,
                    Ok(rules) => rules.iter().any(|(_, about)| matches!(about, Question::Host { .. })),
                };
                let allowed = after.answer(&asked.question).verdict() == Verdict::Allowed;
                prop_assert_eq!(allowed, !obstacle, "{:?}", refusal);
                if !obstacle {
                    learned_of.push(before.in_its_terms(&asked.question));
                }
            }
            for refusal in seen.iter().chain(&others) {
                let Some(asked) = asked(refusal, Some(&before)) else { continue };
                let verdict = |policy: &Compiled| policy.answer(&asked.question).verdict();
                if verdict(&before) != verdict(after) {
                    prop_assert_eq!(verdict(after), Verdict::Allowed);
                    prop_assert!(
                        learned_of.iter().any(|seen| is_within(&before.in_its_terms(&asked.question), seen, wider)),
                        "{:?} is allowed by {:?}",
                        asked.question,
                        made.proposal.rules
                    );
                }
            }
        }
    }
}
