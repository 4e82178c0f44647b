// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy's answer to a query, as `policy can`, `test` and `diff` report it.

use std::{
    cell::OnceCell,
    io::{self, Write},
};

use dsi_advisor::file_scan::{FileScan, path_of};
use dsi_advisor::{
    event::query::danger,
    policy::{NamedPolicy, RuleReport},
};
use dsi_engine::text::escape_unprintable;
use dsi_engine::{Reason, files::is_system, protocols::name_of};
use dsp_schema::analysis::{
    Answer, Case, Describer, FileAnalysis, FileCase, FileCause, FileQuestion, Finding,
    ProtocolAnalysis, ProtocolQuestion, Query, Question, Reach, SetSummary, Space, Span, Step,
    Topic, When, Within,
};
use serde::Serialize;

use super::reach::{self, ChainReport};
use crate::output::Output;

/// The most cases of an answer that the text report shows; JSON has all of them.
const SHOWN_CASES: usize = 12;
/// The most units, cgroups and users of one case that the text report shows.
const SHOWN_JOBS: usize = 6;

/// The nodes, addresses, ports and times that one case of a query's answer covers. An absent field is unrestricted.
#[derive(Serialize)]
pub struct Where {
    #[serde(skip_serializing_if = "Option::is_none")]
    source_nodes: Option<SetSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_nodes: Option<SetSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    addresses: Option<SetSummary>,
    /// The ports of the `outside` peer; for traffic between two zones, the source's ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    remote_ports: Option<SetSummary>,
    /// The zone's own ports in traffic with `outside`; for traffic between two zones, the target's ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    own_ports: Option<SetSummary>,
    /// The node lifecycle phases that this case of the answer covers.
    #[serde(skip_serializing_if = "Option::is_none")]
    phases: Option<Vec<&'static str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    times: Option<Vec<Span>>,
}

impl Where {
    /// Describes the nodes, addresses, ports and times in `space`, leaving out each of them that is the same as in
    /// `whole`.
    pub fn of(words: &Describer<'_>, space: &Space, whole: &Space) -> Self {
        Self {
            source_nodes: words.nodes(space.source_nodes(), whole.source_nodes()),
            target_nodes: words.nodes(space.target_nodes(), whole.target_nodes()),
            addresses: words.addresses(space.addresses(), whole.addresses()),
            remote_ports: words.ports(space.remote_ports(), whole.remote_ports()),
            own_ports: words.ports(space.own_ports(), whole.own_ports()),
            phases: words.phases(space.phases(), whole.phases()),
            times: words.times(space.times(), whole.times()),
        }
    }
}

#[derive(Serialize)]
struct FindingReport {
    step: &'static str,
    allowed: bool,
    reason: &'static str,
    rule: Option<RuleReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    becomes: Option<u32>,
    /// What decides an access to a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<FileCause>,
    /// The zone that the file is private to.
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<u32>,
    #[serde(skip)]
    text: String,
}

impl FindingReport {
    fn of(asked: &NamedPolicy, finding: &Finding, text: String) -> Self {
        Self {
            step: finding.step.name(),
            allowed: finding.is_allowed(),
            reason: finding.reason.name(),
            rule: asked.rule(finding.rule),
            becomes: finding.becomes.map(|scid| scid.0),
            cause: None,
            owner: None,
            text,
        }
    }
}

#[derive(Serialize)]
pub struct CaseReport {
    allowed: bool,
    #[serde(flatten)]
    place: Where,
    findings: Vec<FindingReport>,
    /// The processes, AF_UNIX sockets or owners of a file that this case of the answer covers; empty for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    jobs: Vec<String>,
    /// The source and target of this case, if the answer has several cases.
    #[serde(skip)]
    ends: Option<String>,
}

/// The answer to one query, case by case.
#[derive(Serialize)]
pub struct AnswerReport {
    /// The members of the question's groups that this answer is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) members: Option<String>,
    pub(super) class: &'static str,
    pub(super) permission: &'static str,
    pub(super) verdict: &'static str,
    pub(super) cases: Vec<CaseReport>,
    /// For a question about reach, the chains. It has no cases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) chains: Option<Vec<ChainReport>>,
    /// A rule that would allow the access, if it is denied only for lack of a grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) remedy: Option<String>,
    /// Why the proposed rule would undo the zone's confinement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warning: Option<String>,
}

/// Answers queries of any kind about one policy.
pub struct Answerer<'p> {
    asked: &'p NamedPolicy,
    files: OnceCell<FileAnalysis<'p>>,
    protocols: OnceCell<ProtocolAnalysis<'p>>,
    reach: OnceCell<Reach<'p>>,
    /// This machine's files, if their permissions count.
    machine: Option<FileScan>,
}

impl<'p> Answerer<'p> {
    pub const fn new(asked: &'p NamedPolicy) -> Self {
        Self {
            asked,
            files: OnceCell::new(),
            protocols: OnceCell::new(),
            reach: OnceCell::new(),
            machine: None,
        }
    }

    /// Lets this machine say whether every user may read a file. Otherwise that is assumed.
    pub fn on_this_machine(self) -> Self {
        let machine = Some(FileScan::new("/".as_ref()));
        Self { machine, ..self }
    }

    pub fn answer(&self, query: &Query) -> AnswerReport {
        let (asked, when, within) = (self.asked, &query.when, &query.within);
        let report = match &query.topic {
            Topic::Access(question) => AnswerReport::within(asked, question, when, within),
            Topic::File(question) => {
                let files = self.files.get_or_init(|| FileAnalysis::new(&asked.policy));
                let (mut question, path) = (question.clone(), path_of(question.path.as_bytes()));
                question.is_restricted = is_system(question.path.as_bytes())
                    && self
                        .machine
                        .as_ref()
                        .is_some_and(|it| it.is_restricted(&path));
                AnswerReport::of_file(asked, files, &question, when)
            }
            Topic::Protocol(question) => {
                let protocols = self
                    .protocols
                    .get_or_init(|| ProtocolAnalysis::new(&asked.policy));
                AnswerReport::of_protocol(asked, protocols, question, when, within)
            }
            Topic::Association(question) => {
                AnswerReport::of_association(asked, question, when, within)
            }
            Topic::Reach(question) => {
                let reach = self
                    .reach
                    .get_or_init(|| Reach::new(&asked.policy, dsi_advisor::time::now()));
                let chains = reach.chains(question, reach::LIMIT).into_iter();
                AnswerReport::of_chains(chains.map(|chain| ChainReport::of(asked, chain)).collect())
            }
        };
        AnswerReport {
            members: query.members.clone(),
            ..report
        }
    }
}

impl AnswerReport {
    fn of_chains(chains: Vec<ChainReport>) -> Self {
        use dsp_schema::analysis::Verdict::{Allowed, Denied};
        Self {
            members: None,
            class: "chain",
            permission: "reach",
            verdict: if chains.is_empty() { Denied } else { Allowed }.name(),
            cases: Vec::new(),
            chains: Some(chains),
            remedy: None,
            warning: None,
        }
    }

    pub fn of(asked: &NamedPolicy, question: &Question, when: &When, answer: &Answer) -> Self {
        let (class, permission) = match question {
            Question::Permission { receive: true, .. } => ("network", "receive"),
            Question::Permission { deed, .. } => (deed.class(), deed.permission()),
            Question::Execute { .. } => ("transition", "execute"),
            Question::Host { .. } => ("hosting", "host"),
            Question::Unix { permission, .. } => ("process", permission.name()),
            Question::Start { .. } => ("workload", "start"),
        };
        let words = Describer::of(asked.policy.names());
        let case = |case: &Case| CaseReport {
            allowed: case.is_allowed(),
            place: Where::of(&words, &case.space, &answer.asked),
            findings: case
                .findings
                .iter()
                .map(|it| {
                    FindingReport::of(asked, it, asked.policy.in_words(question, it, &asked.name))
                })
                .collect(),
            jobs: case.jobs.clone(),
            ends: match (
                ends(&words, question, &case.space, answer),
                in_short(&case.jobs),
            ) {
                (Some(ends), Some(jobs)) => Some(format!("{ends}, {jobs}")),
                (ends, jobs) => ends.or(jobs),
            },
        };
        // Adding a rule helps if no rule grants the access, but not if a rule denies it.
        let helps = |finding: &Finding| {
            !finding.is_allowed() && finding.rule == 0 && finding.becomes.is_none()
        };
        let remedy = match answer.cases.as_slice() {
            [only]
                if only.findings.iter().all(|f| f.is_allowed() || helps(f))
                    && !only.is_allowed() =>
            {
                asked.policy.remedy_of(question, &when.whose)
            }
            _ => None,
        };
        Self {
            members: None,
            class,
            permission,
            verdict: answer.verdict().name(),
            cases: answer.cases.iter().map(case).collect(),
            chains: None,
            warning: danger(&[*question]).filter(|_| remedy.is_some()),
            remedy,
        }
    }

    /// Answers a question that may name sets or a host.
    fn within(asked: &NamedPolicy, question: &Question, when: &When, within: &Within) -> Self {
        let answer = asked.policy.answer_for_any_host(question, when, within);
        let mut report = Self::of(asked, question, when, &answer);
        // The proposed rule would allow all addresses or ports.
        if !within.is_any() {
            let named = within.only_host().filter(|_| report.remedy.is_some());
            let grant = named.and_then(|name| asked.policy.grant_by_name(question, name));
            (report.remedy, report.warning) = (grant.map(|it| it.xml("", None)), None);
        }
        report
    }

    /// Answers a question about an SCTP association, which is spelled as a connection.
    fn of_association(
        asked: &NamedPolicy,
        question: &Question,
        when: &When,
        within: &Within,
    ) -> Self {
        let answer = asked.policy.answer_association(question, when, within);
        let report = Self::of(asked, question, when, &answer);
        // With a set, the rule would allow all addresses or ports.
        let rules = report.remedy.as_ref().filter(|_| within.is_any());
        let rules = rules.and_then(|_| asked.policy.missing_for_association(question).ok());
        Self {
            class: "protocol",
            permission: "sctp",
            remedy: rules.and_then(|it| Some(it.last()?.0.xml("", None))),
            ..report
        }
    }

    /// Answers a question about a file. `files` has the rules of `asked`.
    fn of_file(
        asked: &NamedPolicy,
        files: &FileAnalysis<'_>,
        question: &FileQuestion,
        when: &When,
    ) -> Self {
        let answer = files.answer(question, when);
        let words = Describer::of(asked.policy.names());
        let owner = |is_own: &Option<bool>| {
            is_own.map(|it| match it {
                true => "if the account owns the file",
                false => "if another uid owns it",
            })
        };
        let case = |FileCase {
                        space,
                        finding,
                        is_own,
                    }: &FileCase| CaseReport {
            allowed: finding.outcome.is_allowed(),
            place: Where::of(&words, space, &answer.asked),
            findings: vec![FindingReport {
                step: Step::Permission.name(),
                allowed: finding.outcome.is_allowed(),
                reason: finding.reason.name(),
                rule: asked.rule(finding.rule),
                becomes: None,
                cause: Some(finding.cause),
                owner: finding.owner.map(|scid| scid.0),
                text: files.in_words(question, finding, &asked.name),
            }],
            jobs: Vec::from_iter(owner(is_own).map(str::to_owned)),
            ends: (answer.cases.len() > 1).then(|| {
                let text = owner(is_own).unwrap_or_default().to_owned()
                    + &words.when(space, &answer.asked);
                text.trim_start().to_owned()
            }),
        };
        let lacks_rule = |case: &FileCase| {
            matches!(
                case.finding.reason,
                Reason::NoPermission | Reason::DeniedByRule
            )
        };
        let helped = answer
            .cases
            .first()
            .filter(|_| answer.cases.iter().all(lacks_rule));
        let (remedy, warning) = helped
            .and_then(|it| files.remedy(question, it.finding.cause))
            .unzip();
        Self {
            members: None,
            class: "file",
            permission: question.access.name(),
            verdict: answer.verdict().name(),
            cases: answer.cases.iter().map(case).collect(),
            chains: None,
            remedy,
            warning: warning.flatten(),
        }
    }

    /// Answers a question about an IP protocol. `protocols` has the rules of `asked`.
    fn of_protocol(
        asked: &NamedPolicy,
        protocols: &ProtocolAnalysis<'_>,
        question: &ProtocolQuestion,
        when: &When,
        within: &Within,
    ) -> Self {
        let answer = protocols.answer_within(question, when, within);
        let words = Describer::of(asked.policy.names());
        let finding = |it: &Finding| {
            FindingReport::of(asked, it, protocols.in_words(question, it, &asked.name))
        };
        let limits = |space: &Space| {
            let addresses = words.named_addresses(space.addresses(), answer.asked.addresses());
            let addresses = addresses.map(|it| format!("outside ({it})"));
            let nodes = Some(space.source_nodes()).filter(|it| *it != answer.asked.source_nodes());
            let nodes = nodes.map(|it| words.on_nodes(it)).unwrap_or_default();
            let text = addresses.unwrap_or_default() + &nodes + &words.when(space, &answer.asked);
            text.trim_start().to_owned()
        };
        let case = |case: &Case| CaseReport {
            allowed: case.is_allowed(),
            place: Where::of(&words, &case.space, &answer.asked),
            findings: case.findings.iter().map(finding).collect(),
            jobs: Vec::new(),
            ends: (answer.cases.len() > 1).then(|| limits(&case.space)),
        };
        let grant = protocols.missing(question, when).ok().flatten();
        let grant =
            grant.filter(|_| within.is_any() && answer.cases.iter().all(|it| !it.is_allowed()));
        Self {
            members: None,
            class: "protocol",
            permission: name_of(question.protocol).unwrap_or("other"),
            verdict: answer.verdict().name(),
            cases: answer.cases.iter().map(case).collect(),
            chains: None,
            remedy: grant.map(|it| it.xml("", None)),
            warning: None,
        }
    }

    /// Writes the details of a query's answer, which follow the line with its verdict.
    pub fn text(&self, out: &mut dyn Write, indent: &str) -> io::Result<()> {
        for chain in self.chains.iter().flatten() {
            writeln!(out, "{indent}{}", chain.title())?;
            chain.write_steps(out)?;
        }
        if self.chains.as_ref().is_some_and(Vec::is_empty) {
            writeln!(out, "{indent}no chain leads there")?;
        }
        for case in self.cases.iter().take(SHOWN_CASES) {
            // If a case has several findings, its hosting check is shown only if a rule decided that check.
            let shown_findings: Vec<&str> = case
                .findings
                .iter()
                .filter(|f| {
                    case.findings.len() == 1
                        || f.step == Step::Permission.name()
                        || f.rule.is_some()
                })
                .map(|finding| finding.text.as_str())
                .collect();
            match &case.ends {
                None => {
                    for text in shown_findings {
                        writeln!(out, "{indent}{text}")?;
                    }
                }
                Some(ends) => writeln!(
                    out,
                    "{indent}{}: {}",
                    escape_unprintable(ends),
                    shown_findings.join("; ")
                )?,
            }
        }
        if let more @ 1.. = self.cases.len().saturating_sub(SHOWN_CASES) {
            writeln!(out, "{indent}and {more} more cases; --json shows all")?;
        }
        if let Some(rule) = &self.remedy {
            let place = if self.class == "file" {
                ", in the zone"
            } else {
                ""
            };
            writeln!(out, "{indent}this would allow it{place}: {rule}")?;
        }
        match &self.warning {
            Some(warning) => writeln!(out, "{indent}WARNING: {warning}"),
            None => Ok(()),
        }
    }
}

/// Lists the first few processes or sockets that a case covers, and counts the rest. `None` if the list is empty.
pub fn in_short(jobs: &[String]) -> Option<String> {
    let shown = jobs.len().min(SHOWN_JOBS);
    match jobs.len() - shown {
        0 if shown == 0 => None,
        0 => Some(jobs.join("; ")),
        more => Some(format!("{}; and {more} more", jobs[..shown].join("; "))),
    }
}

/// Describes the source and target of a case; `None` if the answer has only one case.
fn ends(
    words: &Describer<'_>,
    question: &Question,
    space: &Space,
    answer: &Answer,
) -> Option<String> {
    let (access, _) = question.scope().filter(|_| answer.cases.len() > 1)?;
    let (source, target) = words.ends(&access, space, &answer.asked);
    let when = words.when(space, &answer.asked);
    Some(match access.deed.is_system() {
        true => format!("{source}{when}"),
        false => format!("{source} -> {target}{when}"),
    })
}

/// Notes that a permissive policy, or a permissive zone, does not enforce its denials.
pub fn note_mode(asked: &NamedPolicy, output: &Output) {
    if asked.is_permissive() {
        output.note("the policy is permissive: denials are logged but not enforced");
    } else if let zones @ [_, ..] = &*asked.permissive_zones() {
        output.note(&format!(
            "permissive zones: {}; their traffic with outside and with each other is only logged if no rule covers it",
            zones.join(", ")
        ));
    }
}
