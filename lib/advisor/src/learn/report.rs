// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The result of learning: the rules, what was left out and why, and remarks for the reader.

use std::{
    io::{self, Write},
    time::Duration,
};

use dsp_schema::analysis::Proposal;
use serde::Serialize;

use super::{file_rules::LearnedFiles, occurrences::Occurrences, widening::Widening};
use crate::{event::coverage::Coverage, flows::gaps::Gaps, text::xml_comment, time::moment_ns};

/// The maximum number of accesses without a proposed rule that the text output lists. The JSON output has all of them.
const SHOWN: usize = 12;

const ALL_NODES: &str = "a learned <allow> names no node, so access seen on one node is allowed on all; to limit it, \
     add from_nodes or to_nodes with SnIDs or a group of nodes";

const A_DAY: Duration = Duration::from_hours(24);

const TOO_LITTLE: &str = "the events span less than a day, which may be too little: whatever has not happened yet gets no \
     rule; first restart and reload each service, and run its nightly jobs, backups and deployments";

/// The tested rules, and the events behind them.
pub struct LearnedRules {
    pub(super) proposal: Proposal,
    /// For each rule, the events that it was derived from, its warning, and whether it was added as a comment.
    pub(super) seen: Vec<(Occurrences, Option<String>, bool)>,
    pub(super) files: LearnedFiles,
    pub(super) left_out: Vec<LeftOut>,
    pub(super) account: EventCounts,
}

impl LearnedRules {
    /// The policy's main file with the rules added, in its original encoding.
    pub fn main_file(&self) -> Vec<u8> {
        self.proposal.main_file()
    }
}

/// A rule that was learned.
#[derive(Serialize)]
pub(super) struct LearnedRule {
    xml: String,
    times: u64,
    /// The time of the last event, in RFC 3339.
    last: String,
    binaries: Vec<String>,
    /// Why the rule would undo the zone's confinement.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    /// The zone whose element a `<files>` belongs in.
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    /// The included file that has this element.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
}

impl LearnedRule {
    fn new(xml: String, seen: &Occurrences, warning: Option<String>) -> Self {
        Self {
            xml,
            times: seen.count,
            last: moment_ns(seen.last.into()),
            binaries: seen.binaries.iter().cloned().collect(),
            warning,
            zone: None,
            file: None,
        }
    }

    /// The rule, and for a `<files>` a comment that says where it belongs.
    fn line(&self) -> String {
        let place = self
            .zone
            .as_ref()
            .map(|zone| xml_comment(&format!("in zone {zone}")));
        format!("{}{}", self.xml, place.unwrap_or_default().trim_end())
    }
}

/// An access for which no rule is proposed, and why.
#[derive(Serialize)]
pub(super) struct LeftOut {
    pub(super) what: String,
    pub(super) why: String,
    pub(super) times: u64,
}

/// Counts of the events, by how the learner handled them.
#[derive(Serialize, Default)]
pub(super) struct EventCounts {
    /// The number of events that were examined.
    pub(super) events: u64,
    #[serde(flatten)]
    pub(super) told: Coverage,
    /// Denials that were left out because they were enforced.
    pub(super) enforced: u64,
    /// Events whose access the policy already allows.
    pub(super) allowed: u64,
    /// The number of replies that need no rule, because the rules for their requests cover them.
    pub(super) replies: u64,
    /// The period of the flows, if flows were read instead of events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) flow_history: Option<Gaps>,
}

/// The report of `dsictl policy learn`.
#[derive(Serialize)]
pub struct LearnReport {
    pub(super) policy: String,
    pub(super) rules: Vec<LearnedRule>,
    /// The dangerous rules that are left out. The document has them as comments.
    pub(super) withheld: Vec<LearnedRule>,
    /// What may stop working when the policy is enforced, and how to decide.
    pub(super) checks: Vec<String>,
    pub(super) wider: Vec<String>,
    pub(super) left_out: Vec<LeftOut>,
    pub(super) seen: EventCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) document: Option<String>,
}

impl LearnReport {
    /// Reports on the rules for the policy called `policy`. `with_document` includes the whole extended policy.
    pub fn new(policy: &str, made: LearnedRules, wider: Widening, with_document: bool) -> Self {
        let rules = made.proposal.rules.iter().zip(&made.seen);
        let rules = rules.map(|(xml, (seen, warning, is_withheld))| {
            (
                LearnedRule::new(xml.clone(), seen, warning.clone()),
                *is_withheld,
            )
        });
        let files = made.files.rules.iter().map(|rule| {
            let warning = rule.kind.warning().map(str::to_owned);
            let learned = LearnedRule {
                zone: Some(rule.addition.zone.clone()),
                file: rule.part.clone(),
                ..LearnedRule::new(rule.addition.xml(""), &rule.seen, warning)
            };
            (learned, rule.addition.is_commented)
        });
        let [mut added, mut withheld] = [Vec::new(), Vec::new()];
        for (rule, is_withheld) in rules.chain(files) {
            if is_withheld {
                &mut withheld
            } else {
                &mut added
            }
            .push(rule);
        }
        let mut remarks = wider.remarks();
        let is_short = |xml: &String| xml.starts_with("<allow");
        if !wider.any_node && made.proposal.rules.iter().any(is_short) {
            remarks.push(ALL_NODES.to_owned());
        }
        Self {
            policy: policy.to_owned(),
            rules: added,
            withheld,
            checks: made.files.notes,
            wider: remarks,
            left_out: made.left_out,
            seen: made.account,
            document: with_document.then(|| made.proposal.main.clone()),
        }
    }

    /// Writes the rules, one a line.
    pub fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.rules
            .iter()
            .try_for_each(|rule| writeln!(out, "{}", rule.line()))
    }
}

/// The remarks to show beside the learned rules.
pub fn remarks(report: &LearnReport) -> Vec<String> {
    let seen = &report.seen;
    let (noun, period) = match &seen.flow_history {
        Some(history) => ("flows", Some(format!("since {}", history.since))),
        None => ("events", seen.told.period()),
    };
    let period = period.map_or_else(String::new, |period| {
        format!(" {period}; earlier activity is not covered")
    });
    let mut remarks = vec![format!(
        "rules proposed: {}, {noun} read: {}{period}",
        report.rules.len(),
        seen.events
    )];
    remarks.extend(seen.flow_history.as_ref().and_then(Gaps::line));
    if seen.flow_history.is_none() && !seen.told.spans(A_DAY) {
        remarks.push(TOO_LITTLE.to_owned());
    }
    if seen.told.missing > 0 {
        remarks.push(format!(
            "some rules may be missing; denials without an event: {}",
            seen.told.missing
        ));
    }
    if seen.enforced > 0 {
        remarks.push(format!(
            "enforced denials skipped: {}; --enforced includes them",
            seen.enforced
        ));
    }
    if seen.allowed > 0 {
        remarks.push(format!(
            "{noun} that {} already allows: {}",
            report.policy, seen.allowed
        ));
    }
    if seen.replies > 0 {
        remarks.push(format!(
            "replies covered by the rules for their requests: {}",
            seen.replies
        ));
    }
    remarks.extend(report.rules.iter().filter_map(|rule| {
        Some(format!(
            "WARNING: {}: {}",
            rule.warning.as_ref()?,
            rule.line()
        ))
    }));
    remarks.extend(report.withheld.iter().map(|rule| {
        format!(
            "LEFT OUT: {}: {}",
            rule.warning.as_deref().unwrap_or_default(),
            rule.line()
        )
    }));
    if !report.withheld.is_empty() {
        let how = match report.document {
            Some(_) => "remove <!-- and --> around it in the policy",
            None => "add it to the policy",
        };
        remarks.push(format!(
            "dangerous rules left out: {}; their accesses will be denied; if a service needs one, {how}, or add all with --dangerous",
            report.withheld.len()
        ));
    }
    remarks.extend(report.checks.iter().map(|it| format!("CHECK: {it}")));
    let included = report
        .rules
        .iter()
        .filter_map(|rule| Some((rule.file.as_ref()?, rule.line())));
    remarks.extend(included.map(|(file, line)| format!("add to the included file {file}: {line}")));
    remarks.extend(
        report
            .wider
            .iter()
            .map(|wider| format!("wider than seen: {wider}")),
    );
    for left in report.left_out.iter().take(SHOWN) {
        let times = Occurrences {
            count: left.times,
            ..Occurrences::default()
        };
        remarks.push(format!(
            "not proposed, seen {}: {}: {}",
            times.times(),
            left.what,
            left.why
        ));
    }
    if let more @ 1.. = report.left_out.len().saturating_sub(SHOWN) {
        remarks.push(format!(
            "and {more} more that are not proposed; --json shows all"
        ));
    }
    remarks
}
