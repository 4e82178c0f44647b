// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Zones, nodes, addresses, ports and rules as people write them.

use super::jobs::conditions;
use super::set::Set;
use super::survey::{Family, IPV4, Space};
use super::{Compiled, Deed, Finding, Matter, Question, Step};
use crate::model::{Rule, RuleBody};
use crate::names::Names;
use crate::text::is_unprintable;
use dsi_engine::{NetworkPermission, Phase, Reason, ScId, SnId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, UNIX_EPOCH};

/// Members of a set that a sentence names; machines get all of them.
const SHOWN: usize = 6;
/// A run of nodes or ports up to this long is named one by one.
const SHORT_RUN: u128 = 3;

/// A part of a whole, said in the shorter way.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Brief {
    /// These.
    Only(Vec<String>),
    /// All but these.
    AnyBut(Vec<String>),
}

impl Brief {
    /// `None` for the whole.
    fn of(set: &Set, whole: &Set, spell: impl Fn(&Set) -> Vec<String>) -> Option<Self> {
        if set == whole {
            return None;
        }
        let (these, others) = (spell(set), spell(&whole.minus(set)));
        Some(if others.len() < these.len() {
            Self::AnyBut(others)
        } else {
            Self::Only(these)
        })
    }
}

impl fmt::Display for Brief {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Only(members) | Self::AnyBut(members)) = self;
        if matches!(self, Self::AnyBut(_)) {
            f.write_str("any but ")?;
        }
        let shown = members.len().min(SHOWN);
        f.write_str(&members[..shown].join(", "))?;
        match members.len() - shown {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// A time, without end or begin where it has none.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Span {
    /// The first second of it, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The first second after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.from, &self.until) {
            (None, None) => f.write_str("always"),
            (Some(from), None) => write!(f, "from {from} on"),
            (None, Some(until)) => write!(f, "until {until}"),
            (Some(from), Some(until)) => write!(f, "from {from} until {until}"),
        }
    }
}

/// A second since 1970 as RFC 3339 writes it.
pub(crate) fn rfc3339(second: u128) -> String {
    /// The end of the year 9999, the last that it can write.
    const LAST: u64 = 253_402_300_799;
    let second = u64::try_from(second).unwrap_or(LAST).min(LAST);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(second)).to_string()
}

/// The names of one policy, or of two.
#[derive(Clone, Debug)]
pub struct Words<'n> {
    names: &'n Names,
    /// The policy before, in which something may have had another name.
    before: Option<&'n Names>,
    /// ScIDs whose name is that of another one in the other policy.
    moved: BTreeSet<u32>,
}

impl<'n> Words<'n> {
    /// The names of a policy.
    pub fn of(names: &'n Names) -> Self {
        Self {
            names,
            before: None,
            moved: BTreeSet::new(),
        }
    }

    /// The names of a policy and of the one before. What the two call differently is told with its number.
    pub fn of_both(before: &'n Names, names: &'n Names) -> Self {
        let by_name: BTreeMap<&str, u32> =
            before.contexts().map(|(scid, name)| (name, scid)).collect();
        let moved = names
            .contexts()
            .filter_map(|(scid, name)| by_name.get(name).map(|other| (scid, *other)))
            .filter(|(scid, other)| scid != other)
            .flat_map(|(scid, other)| [scid, other])
            .collect();
        Self {
            names,
            before: Some(before),
            moved,
        }
    }

    /// A zone, or outside.
    pub fn zone(&self, scid: ScId) -> String {
        let now = self.names.context(scid.0);
        let before = self.before.and_then(|names| names.context(scid.0));
        match (now, before) {
            (Some(now), Some(before)) if now != before => {
                format!("{now} (ScID {scid}, before: {before})")
            }
            (Some(name), _) | (None, Some(name)) if self.moved.contains(&scid.0) => {
                format!("{name} (ScID {scid})")
            }
            (Some(name), _) | (None, Some(name)) => name.to_owned(),
            (None, None) => format!("ScID {scid}"),
        }
    }

    /// Zones: short runs of them by name, long ones by their numbers.
    pub fn zones(&self, set: &Set) -> Brief {
        let mut spelt = Vec::new();
        for (first, last) in set.ranges() {
            let run = (*first..=*last).filter_map(|n| u32::try_from(n).ok());
            if last - first < SHOWN as u128 {
                spelt.extend(run.map(|scid| self.zone(ScId(scid))));
            } else {
                spelt.push(format!("ScIDs {first}-{last}"));
            }
        }
        Brief::Only(spelt)
    }

    /// A node.
    pub fn node(&self, snid: u32) -> String {
        let name = self.names.node(snid);
        match name.or_else(|| self.before.and_then(|names| names.node(snid))) {
            Some(name) => name.to_owned(),
            None => snid.to_string(),
        }
    }

    /// Nodes; `None` for all that there may be.
    pub fn nodes(&self, set: &Set, whole: &Set) -> Option<Brief> {
        let node = |n: u128| u32::try_from(n).map_or_else(|_| n.to_string(), |n| self.node(n));
        Brief::of(set, whole, |set| runs(set, node))
    }

    /// Nodes, where any node would be possible.
    pub fn all_nodes(&self, set: &Set) -> Option<Brief> {
        self.nodes(set, &Set::range(1, u128::from(SnId::MAX)))
    }

    /// Ports and runs of them.
    pub fn port_list(&self, set: &Set) -> Vec<String> {
        runs(set, |port| port.to_string())
    }

    /// Addresses, as networks; `None` for all that there may be.
    pub fn addresses(&self, set: &Set, whole: &Set) -> Option<Brief> {
        Brief::of(set, whole, networks)
    }

    /// Ports; `None` for all that there may be. `none` is what has no port.
    pub fn ports(&self, set: &Set, whole: &Set) -> Option<Brief> {
        Brief::of(set, whole, |set| {
            let with = set.minus(&Set::one(0));
            let mut spelt = runs(&with, |port| port.to_string());
            if set.contains(0) {
                spelt.push("none".to_owned());
            }
            spelt
        })
    }

    /// Phases of a node's life; `None` for all that there may be.
    pub fn phases(&self, set: &Set, whole: &Set) -> Option<Vec<&'static str>> {
        let phases = Phase::ALL.iter();
        let within = phases.filter(|phase| set.contains(u128::from(phase.number())));
        (set != whole).then(|| within.map(|phase| phase.name()).collect())
    }

    /// Times; `None` for all that there may be.
    pub fn times(&self, set: &Set, whole: &Set) -> Option<Vec<Span>> {
        let last = whole.ranges().last().map(|(_, last)| *last);
        let span = |(first, end): &(u128, u128)| Span {
            from: (Some(*first) != whole.first()).then(|| rfc3339(*first)),
            until: (Some(*end) != last).then(|| rfc3339(end.saturating_add(1))),
        };
        (set != whole).then(|| set.ranges().iter().map(span).collect())
    }

    /// When a part of a whole is, with a space before it; nothing if that makes no difference.
    pub fn when(&self, space: &Space, whole: &Space) -> String {
        let mut text = String::new();
        if let Some(phases) = self.phases(space.phases(), whole.phases()) {
            text += &format!(" in phase {}", phases.join(" or "));
        }
        if let Some(times) = self.times(space.times(), whole.times()) {
            let times: Vec<String> = times.iter().map(Span::to_string).collect();
            text += &format!(" {}", times.join(" and "));
        }
        text
    }

    /// Source and target of a matter, in a part of the whole that it could be about.
    pub fn ends(&self, matter: &Matter, space: &Space, whole: &Space) -> (String, String) {
        let names = [matter.source, matter.target].map(|scid| self.zone(scid));
        self.ends_called(names, matter, space, whole)
    }

    /// The same, with these words for the two zones.
    pub fn ends_called(
        &self,
        [source, target]: [String; 2],
        matter: &Matter,
        space: &Space,
        whole: &Space,
    ) -> (String, String) {
        let [from, to] = matter
            .port_dimensions()
            .map(|port| ports_text(self.ports(&space.0[port], &whole.0[port])));
        let end = |scid: ScId, name: String, nodes: &Set, all: &Set| match scid {
            ScId::OUTSIDE => match self.addresses(space.addresses(), whole.addresses()) {
                None => "outside".to_owned(),
                Some(Brief::Only(only)) if only.len() == 1 => format!("outside:{}", only[0]),
                Some(brief) => format!("outside ({brief})"),
            },
            _ => match self.nodes(nodes, all) {
                None => name,
                Some(Brief::Only(only)) if only.len() == 1 => format!("{name}@{}", only[0]),
                Some(brief) => format!("{name} on nodes {brief}"),
            },
        };
        (
            end(
                matter.source,
                source,
                space.source_nodes(),
                whole.source_nodes(),
            ) + &from,
            end(
                matter.target,
                target,
                space.target_nodes(),
                whole.target_nodes(),
            ) + &to,
        )
    }
}

fn ports_text(brief: Option<Brief>) -> String {
    match brief {
        None => String::new(),
        Some(Brief::Only(only)) if only == ["none"] => " without a port".to_owned(),
        Some(Brief::AnyBut(but)) if but == ["none"] => " with a port".to_owned(),
        Some(brief) => format!(" port {brief}"),
    }
}

/// Runs of numbers, short ones by what each is called.
fn runs(set: &Set, call: impl Fn(u128) -> String) -> Vec<String> {
    let mut spelt = Vec::new();
    for (first, last) in set.ranges() {
        if last - first < SHORT_RUN {
            spelt.extend((*first..=*last).map(&call));
        } else {
            spelt.push(format!("{first}-{last}"));
        }
    }
    spelt
}

/// The fewest networks that hold these addresses and no other, IPv4 first.
fn networks(set: &Set) -> Vec<String> {
    let ipv4 = Set::range(IPV4.0, IPV4.1);
    let mut spelt = Vec::new();
    for (part, width, is_ipv4) in [
        (set.intersection(&ipv4), 32, true),
        (set.minus(&ipv4), 128, false),
    ] {
        // All of IPv6 is one network to people, although the numbers of IPv4's addresses lie in it.
        let part = if !is_ipv4 && part == Set::range(0, u128::MAX).minus(&ipv4) {
            Set::range(0, u128::MAX)
        } else {
            part
        };
        for (first, last) in part.ranges() {
            let mut next = Some(*first);
            while let Some(start) = next.filter(|start| start <= last) {
                let aligned = start.trailing_zeros().min(width);
                let fitting = match (last - start).checked_add(1) {
                    Some(len) => len.ilog2(),
                    None => 128,
                };
                let bits = aligned.min(fitting);
                let address = if is_ipv4 {
                    // Its last four bytes are the address.
                    IpAddr::V4(Ipv4Addr::from_bits(start as u32))
                } else {
                    IpAddr::V6(Ipv6Addr::from_bits(start))
                };
                spelt.push(match width - bits {
                    prefix if prefix == width => address.to_string(),
                    prefix => format!("{address}/{prefix}"),
                });
                next = 1_u128
                    .checked_shl(bits)
                    .and_then(|len| start.checked_add(len));
            }
        }
    }
    spelt
}

impl Rule {
    /// Element, id, place and comment; `file` is the one that it stands in.
    pub fn in_words(&self, file: &str) -> String {
        self.called(self.xml_id.as_deref(), file)
    }

    fn called(&self, name: Option<&str>, file: &str) -> String {
        let id = name.map_or_else(String::new, |id| format!(" \"{id}\""));
        let comment = self
            .comment
            .as_ref()
            .map_or_else(String::new, |text| format!(": {text}"));
        let text = format!("{}{id} ({file}:{}){comment}", self.body.kind(), self.line);
        // The comment is the author's, and may try to forge a line or to steer the terminal.
        text.replace(is_unprintable, "?")
    }
}

impl Compiled {
    /// A rule in words. `file` is what the main document is called.
    pub fn rule_in_words(&self, id: u32, file: &str) -> String {
        let Some(rule) = self.rule(id) else {
            return "no rule".to_owned();
        };
        let name = match &rule.body {
            RuleBody::Zone { zone, .. } => self.names.context(zone.0),
            _ => rule.xml_id.as_deref(),
        };
        match self.dsp.part(rule) {
            Some(part) => rule.called(name, &crate::files::beside(file, &part.name)),
            None => rule.called(name, file),
        }
    }

    /// Whether whose process it is makes a difference.
    pub(super) fn tells_jobs_apart(&self, question: &Question) -> bool {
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
            .dsp
            .contexts
            .iter()
            .find(|c| is(&[(c.scid.0, c.last.0)]));
        let group = || self.dsp.groups.iter().find(|g| is(g.members.runs()));
        (range.map(|range| &*range.name)).or_else(|| Some(&group()?.name))
    }

    /// What the engine said, in words.
    pub fn in_words(&self, question: &Question, finding: &Finding, file: &str) -> String {
        let words = Words::of(&self.names);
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
                        format!("any node may speak for {zone}: no hosting rule names it")
                    }
                    (Reason::None, _) => format!("the node may speak for {zone} by {rule}"),
                    _ => format!("denied: only other nodes may speak for {zone}, as by {rule}"),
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
                _ if self.tells_jobs_apart(question) => {
                    "denied: no transition is for processes of this unit, cgroup and user"
                        .to_owned()
                }
                _ => "denied: no transition grants it".to_owned(),
            },
            (Step::Permission, Reason::None) if finding.rule == 0 => {
                "allowed: no rule is needed and none denies it".to_owned()
            }
            (Step::Permission, Reason::None) => {
                format!("allowed by {rule}{}", self.way(question, finding))
            }
            (Step::Permission, Reason::StagedGrant) => format!(
                "allowed and told, by {rule}{} alone, which is staged for the audit",
                self.way(question, finding)
            ),
            (Step::Permission, Reason::StagedDeny) => format!(
                "allowed and told: {rule}{} would deny it, and is staged for the audit",
                self.way(question, finding)
            ),
            (Step::Permission, Reason::DeniedByRule) => {
                format!("denied by {rule}{}", self.way(question, finding))
            }
            (Step::Permission, _) => "denied: no rule grants it".to_owned(),
        }
    }

    /// Of a datagram, which of the two permissions the rule is about.
    fn way(&self, question: &Question, finding: &Finding) -> String {
        if let Question::Permission {
            deed: Deed::Reply, ..
        } = question
        {
            return " [as a reply]".to_owned();
        }
        let (
            Question::Permission {
                deed: Deed::Datagram,
                source,
                target,
                ..
            },
            Some(RuleBody::NetworkPermission {
                ends, permissions, ..
            }),
        ) = (question, self.rule(finding.rule).map(|rule| &rule.body))
        else {
            return String::new();
        };
        let bits = match finding.reason {
            Reason::None | Reason::StagedGrant => permissions.grant,
            _ => permissions.deny,
        };
        let words = Words::of(&self.names);
        let (sender, receiver) = (words.zone(source.scid), words.zone(target.scid));
        let sends = ends.source.contains(source.scid) && ends.target.contains(target.scid);
        if sends && bits & NetworkPermission::Send.bit() != 0 {
            format!(" [{sender} sends to {receiver}]")
        } else {
            format!(" [{receiver} receives from {sender}]")
        }
    }
}
