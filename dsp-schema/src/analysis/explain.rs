// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The sentences that describe a rule and explain a decision.

use super::answer::{Finding, Step};
use super::compiled::Compiled;
use super::describe::Describer;
use super::operation::{Family, Operation};
use super::processes::conditions;
use super::question::Question;
use super::set::Set;
use crate::input::files;
use crate::policy::{Body, Class, Permission};
use dsi_engine::interface::Standing;
use dsi_engine::text::escape_unprintable;
use dsi_engine::{NetworkPermission, Reason, ScId};

impl Compiled {
    /// A rule in words. `file` is what the main document is called.
    pub fn rule_in_words(&self, id: u32, file: &str) -> String {
        let Some(rule) = self.model.rule(id) else {
            return "no rule".to_owned();
        };
        let name = match &rule.body {
            Body::Zone { zone, .. } => self.names.context(zone.0),
            _ => rule.xml_id.as_deref(),
        };
        let part = self
            .model
            .part(rule)
            .map(|part| files::beside(file, &part.name));
        let file = part.as_deref().unwrap_or(file);
        let id = name.map_or_else(String::new, |id| format!(" \"{id}\""));
        let comment = rule.comment.as_ref();
        let comment = comment.map_or_else(String::new, |text| format!(": {text}"));
        let text = format!("{}{id} ({file}:{}){comment}", rule.body.kind(), rule.line);
        // The policy's author wrote the comment, which could forge a line or control the terminal.
        escape_unprintable(&text)
    }

    /// Whether the answer depends on the process's unit, cgroup or user.
    pub(super) fn depends_on_job(&self, question: &Question) -> bool {
        let Question::Execute { parent, binary, .. } = question else {
            return false;
        };
        !conditions(self.claims.between(Family::Transition, *parent, *binary)).is_empty()
    }

    /// The name of the group or range that has exactly these zones.
    pub fn group_of(&self, zones: &Set) -> Option<&str> {
        let is = |runs: &[(u32, u32)]| {
            let runs = runs.iter().map(|(a, b)| (u128::from(*a), u128::from(*b)));
            runs.eq(zones.ranges().iter().copied())
        };
        let range = self
            .model
            .contexts
            .iter()
            .find(|c| is(&[(c.scid.0, c.last.0)]));
        let group = || self.model.groups.iter().find(|g| is(g.members.runs()));
        (range.map(|range| &*range.name)).or_else(|| Some(&group()?.name))
    }

    /// Describes the engine's result for one check.
    pub fn in_words(&self, question: &Question, finding: &Finding, file: &str) -> String {
        let words = Describer::of(&self.names);
        let rule = self.rule_in_words(finding.rule, file);
        match (finding.step, finding.reason) {
            (Step::SourceHosting | Step::TargetHosting, reason) => {
                let zone = match (question, finding.step) {
                    (Question::Host { scid, .. }, _) => *scid,
                    (Question::Permission { target, .. }, Step::TargetHosting) => target.scid,
                    (Question::Permission { source, .. } | Question::Unix { source, .. }, _) => {
                        source.scid
                    }
                    (Question::Start { .. }, _) => ScId::DEFAULT,
                    (Question::Execute { parent, .. }, _) => *parent,
                };
                let zone = words.zone(zone);
                match (reason, finding.rule) {
                    (Reason::None, 0) => {
                        format!("any node may host {zone}: no hosting rule names it")
                    }
                    (Reason::None, _) => format!("the node may host {zone} by {rule}"),
                    _ => format!("denied: only other nodes may host {zone}, by {rule}"),
                }
            }
            (Step::Workload, _) => match finding.becomes.filter(|_| finding.rule != 0) {
                Some(scid) => format!("it runs in {}, by {rule}", words.zone(scid)),
                None => "no workload selects it, and it stays default".to_owned(),
            },
            (Step::Transition, reason) => match (reason, finding.becomes) {
                (Reason::None, Some(scid)) if finding.rule == 0 => {
                    format!(
                        "allowed: no rule is needed, and it stays {}",
                        words.zone(scid)
                    )
                }
                (Reason::None, Some(scid)) => {
                    format!("allowed by {rule}, and it becomes {}", words.zone(scid))
                }
                (_, Some(scid)) => format!("it becomes {}, by {rule}", words.zone(scid)),
                _ if self.depends_on_job(question) => {
                    "denied: no transition matches this unit, cgroup and user".to_owned()
                }
                _ => "denied: no transition grants it".to_owned(),
            },
            (Step::Permission, Reason::None) if finding.rule == 0 => match question.interface() {
                Some(it) if it.standing() == Standing::IpProtocol => {
                    "allowed: no rule closes it, so the rules for its traffic decide".to_owned()
                }
                _ => "allowed: no rule is needed and none denies it".to_owned(),
            },
            (Step::Permission, Reason::None) => {
                format!("allowed by {rule}{}", self.way(question, finding))
            }
            (Step::Permission, Reason::StagedGrant) => format!(
                "allowed and audited: only {rule}{} grants it, and that rule is staged",
                self.way(question, finding)
            ),
            (Step::Permission, Reason::StagedDeny) => format!(
                "allowed and audited: {rule}{} would deny it, but that rule is staged",
                self.way(question, finding)
            ),
            (Step::Permission, Reason::DeniedByRule) if self.is_accounts_rule(finding.rule) => {
                format!("denied: one account never reaches another, by {rule}")
            }
            (Step::Permission, Reason::DeniedByRule) => {
                format!("denied by {rule}{}", self.way(question, finding))
            }
            (Step::Permission, _) if self.asks_for_metadata(question) => {
                "denied: this is a cloud's metadata service, and no rule names its address"
                    .to_owned()
            }
            (Step::Permission, _) => "denied: no rule grants it".to_owned(),
        }
    }

    /// For a datagram, a note on which permission the rule names: the sender's or the receiver's.
    fn way(&self, question: &Question, finding: &Finding) -> String {
        if let Question::Permission {
            deed: Operation::Reply,
            ..
        } = question
        {
            return " [as a reply]".to_owned();
        }
        let (
            Question::Permission {
                deed: Operation::Datagram,
                source,
                target,
                ..
            },
            Some(Body::Permission(Permission {
                class: Class::Network,
                ends,
                permissions,
                ..
            })),
        ) = (
            question,
            self.model.rule(finding.rule).map(|rule| &rule.body),
        )
        else {
            return String::new();
        };
        let bits = match finding.reason {
            Reason::None | Reason::StagedGrant => permissions.grant,
            _ => permissions.deny,
        };
        let words = Describer::of(&self.names);
        let (sender, receiver) = (words.zone(source.scid), words.zone(target.scid));
        let sends = ends.source.contains(source.scid) && ends.target.contains(target.scid);
        if sends && bits & NetworkPermission::Send.bit() != 0 {
            format!(" [{sender} sends to {receiver}]")
        } else {
            format!(" [{receiver} receives from {sender}]")
        }
    }
}
