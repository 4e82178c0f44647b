// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Answers whether two ends may exchange the packets of a protocol, and proposes the rule that allows it.

use crate::analysis::allow::Traffic;
use crate::analysis::files::{always, periods};
use crate::analysis::nodes::{limit, split};
use crate::analysis::partition::{Parts, slices};
use crate::analysis::space::{ADDRESS, SOURCE_NODE, network, numbers_of};
use crate::analysis::{
    Answer, Case, Compiled, Describer, End, Finding, Grant, Obstacle, Operation, Point, Question,
    Set, Space, Step, Verdict, When, Within,
};
use crate::check::protocols::bare_denies;
use crate::policy::{Access, Peers, Rule};
use dsi_engine::broad::{self, BroadPermission};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{NodeLimit, OutsideEntry, SystemEntry};
use dsi_engine::permission::SCTP_SOCKETS;
use dsi_engine::protocols::{Far, MASK, Opener, SCTP};
use dsi_engine::{Condition, Decision, Image, Policy, Reason, ScId, SnId, SocketPermission};
use std::collections::BTreeMap;

/// May the source send packets of a protocol to the target? Without a target: may it create that protocol's sockets?
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProtocolQuestion {
    /// The number of the IP protocol.
    pub protocol: u8,
    /// The sender.
    pub source: End,
    /// The receiver.
    pub target: Option<End>,
    /// Whether the source opens an SCTP association.
    pub opens: bool,
}

impl ProtocolQuestion {
    /// A question about the first packet. A multicast group needs the same grant as a socket, so it counts as no target.
    pub fn new(protocol: u8, source: End, target: Option<End>) -> Self {
        let is_group = |end: &End| {
            let shortest = |address: std::net::IpAddr| if address.is_ipv4() { 4 } else { 8 };
            (end.network).is_some_and(|(it, bits)| it.is_multicast() && bits >= shortest(it))
        };
        let target = target.filter(|end| !is_group(end));
        Self {
            protocol,
            source,
            target,
            opens: protocol == SCTP && target.is_some(),
        }
    }

    /// The same question about a packet that opens nothing, for which a rule of either direction suffices.
    #[must_use]
    pub const fn in_association(mut self) -> Self {
        self.opens = false;
        self
    }

    /// The ends that are zones, each with its role. The sockets of `default` are not checked.
    fn zones(&self) -> impl Iterator<Item = (End, Opener)> {
        let role = |opener| if self.opens { opener } else { Opener::Unknown };
        let target = self.target.map(|end| (end, role(Opener::Far)));
        let ends = [(self.source, role(Opener::Zone))]
            .into_iter()
            .chain(target);
        ends.filter(|(end, _)| ![ScId::DEFAULT, ScId::OUTSIDE].contains(&end.scid))
    }

    fn outside(&self) -> Option<End> {
        let mut ends = [self.source].into_iter().chain(self.target);
        ends.find(|end| end.scid == ScId::OUTSIDE)
    }
}

/// A broad entry for protocols, which is about some networks outside.
pub(in crate::analysis) struct ProtocolList {
    pub(in crate::analysis) zones: Set,
    pub(in crate::analysis) addresses: Set,
    pub(in crate::analysis) protocols: Set,
    pub(in crate::analysis) rule: u32,
}

impl ProtocolList {
    pub(in crate::analysis) fn all(policy: Policy<'_>) -> impl Iterator<Item = Self> {
        broad::permissions(policy).filter_map(
            move |BroadPermission {
                      entry,
                      sources,
                      targets,
                  }| {
                ((entry.allow | entry.deny) & MASK != 0).then_some(())?;
                Some(Self {
                    zones: Set::of_runs(if entry.lane.is_of_source() {
                        sources
                    } else {
                        targets
                    }),
                    addresses: policy
                        .spans(entry.far)
                        .map(|span| network(span.first, span.prefix()))
                        .collect(),
                    protocols: numbers_of(&policy, entry.ports)?,
                    rule: entry.rule,
                })
            },
        )
    }
}

/// A policy's entries for protocols, arranged for questions.
pub struct ProtocolAnalysis<'p> {
    pub(super) policy: &'p Compiled,
    pub(super) entries: BTreeMap<ScId, Vec<OutsideEntry>>,
    lists: Vec<ProtocolList>,
    /// The `<deny>` rules without traffic attributes.
    bare_denies: Vec<(&'p Rule, &'p Access)>,
    /// The zones that a grant of `sctp` names, each with such a rule.
    pub(super) with_sctp: BTreeMap<ScId, u32>,
}

impl<'p> ProtocolAnalysis<'p> {
    /// Collects the entries of each zone from the image.
    pub fn new(policy: &'p Compiled) -> Self {
        let mut entries: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let image = Image::from_validated(&policy.image, policy.meta);
        for entry in image.entries::<OutsideEntry>() {
            if (entry.allow | entry.deny) & MASK != 0 {
                // The other end is outside, which has the highest ScID.
                let zone = entry.source.min(entry.target);
                entries.entry(zone).or_default().push(entry);
            }
        }
        let marks = policy
            .meta
            .has_sctp()
            .then(|| image.entries::<SystemEntry>());
        let marks = marks.into_iter().flatten();
        let marks = marks.filter(|it| it.marks(SCTP_SOCKETS) && it.subject != ScId::DEFAULT);
        Self {
            policy,
            entries,
            lists: ProtocolList::all(policy.policy()).collect(),
            bare_denies: bare_denies(&policy.model).collect(),
            with_sctp: marks
                .map(|it| (it.subject, it.rule & !CONDITIONAL))
                .collect(),
        }
    }

    /// The engine's decision for one end. A grant of `sctp` gives its zones their sockets too.
    pub(super) fn ask(
        &self,
        (zone, protocol): (ScId, u8),
        far: Far,
        opener: Opener,
        at: &Point,
    ) -> Decision {
        let policy = self.policy.policy().at(at.moment);
        let decision = policy.protocol_packet(zone, at.source_node, protocol, far, opener);
        match self.with_sctp.get(&policy.class_of(zone)) {
            Some(&rule) if (protocol, far) == (SCTP, Far::Group) => decision.or(|| Decision {
                rule,
                ..Decision::PERMIT
            }),
            _ => decision,
        }
    }

    /// Answers a question for the phase and time in `when`. A zone with `create_unmediated` counts as allowed, because
    /// the rules for protocols do not limit it.
    pub fn answer(&self, question: &ProtocolQuestion, when: &When) -> Answer {
        self.answer_within(question, when, &Within::default())
    }

    /// The same, for the addresses in `within`.
    pub fn answer_within(
        &self,
        question: &ProtocolQuestion,
        when: &When,
        within: &Within,
    ) -> Answer {
        let (mut asked, outside) = (when.within(always()), question.outside());
        if let Some(end) = outside {
            let any = || Set::range(0, u128::MAX);
            asked.0[ADDRESS] = within
                .addresses
                .clone()
                .or(end.addresses())
                .unwrap_or_else(any);
        }
        let zones = Vec::from_iter(question.zones());
        // Only a deny of addresses can name nodes, so the node that matters is that of the only zone.
        if let [(zone, _)] = zones[..]
            && !zone.node.is_none()
        {
            asked.0[SOURCE_NODE] = Set::one(zone.node.get().into());
        }
        let limits = zones
            .iter()
            .flat_map(|(end, _)| self.limits(end.scid, question.protocol));
        let limits = Vec::from_iter(limits);
        let is_free = |(end, _): &(End, _)| self.policy.is_unmediated(*end, when);
        let free = Vec::from_iter(zones.iter().map(is_free));
        let mut parts = Parts::new(|(), ()| ());
        for space in regions(&asked, &limits) {
            let Some(at) = space.point() else { continue };
            let far = match (outside, question.target) {
                (Some(_), _) => Far::Outside(at.address),
                (None, Some(_)) => Far::Node,
                (None, None) => Far::Group,
            };
            let decisions = zones.iter().zip(&free).map(|((end, opener), is_free)| {
                match self.ask((end.scid, question.protocol), far, *opener, &at) {
                    decision if *is_free && !decision.is_by_right() => Decision::PERMIT,
                    decision => decision,
                }
            });
            let decision = decisions.reduce(|source, target| source.and(|| target));
            let finding = Finding::of(Step::Permission, decision.unwrap_or(Decision::PERMIT));
            parts.push(finding, &space, ());
        }
        let cases = parts.finish().into_iter();
        let mut cases = Vec::from_iter(cases.map(|(finding, space, ())| Case {
            space,
            findings: vec![finding],
            jobs: Vec::new(),
        }));
        cases.sort_by_key(|case| !case.is_allowed());
        Answer { asked, cases }
    }

    /// The addresses, the condition and the nodes of each entry that can decide for a zone and a protocol.
    pub(super) fn limits(&self, zone: ScId, protocol: u8) -> impl Iterator<Item = Limit> {
        let class = self.policy.policy().class_of(zone);
        let entries = self.entries.get(&class).into_iter().flatten();
        let entries = entries.filter(move |it| (it.first..=it.last).contains(&protocol.into()));
        let entries = entries.map(|entry| (network(entry.address, entry.prefix), entry.rule));
        let lists = self.lists.iter().filter(move |list| {
            list.zones.contains(class.0.into()) && list.protocols.contains(protocol.into())
        });
        let lists = lists.map(|list| (list.addresses.clone(), list.rule));
        entries.chain(lists).map(|(addresses, rule)| {
            let policy = self.policy.policy();
            let mut ends = [NodeLimit::SOURCE, NodeLimit::TARGET].into_iter();
            let nodes = ends.find_map(|end| limit(&policy, rule, end));
            (addresses, policy.condition(rule).unwrap_or_default(), nodes)
        })
    }

    /// The rule that the access still needs; `None` if enforced rules allow it.
    ///
    /// # Errors
    /// A rule denies the access, or no rule can name one of its ends.
    pub fn missing(
        &self,
        question: &ProtocolQuestion,
        when: &When,
    ) -> Result<Option<Grant>, Obstacle> {
        let answer = self.answer(question, when);
        let mut findings = answer.cases.iter().flat_map(|case| &case.findings);
        if let Some(denied) = findings.find(|it| it.reason == Reason::DeniedByRule) {
            return Err(Obstacle::Denied { rule: denied.rule });
        }
        if answer.goes_ahead() && !answer.rests_on_a_staged_grant() {
            return Ok(None);
        }
        if let Some(rule) = self.bare_deny(question, when) {
            return Err(Obstacle::Denied { rule });
        }
        // Any zone at the far end stands for all nodes. The zone itself reads best, but would make SCTP two-way.
        let (source, nodes) = (question.source, End::of(ScId::DEFAULT, SnId::NONE));
        let (from, to) = match (source, question.target.unwrap_or(nodes)) {
            (zone, other) | (other, zone)
                if other.scid == ScId::DEFAULT && question.protocol != SCTP =>
            {
                (zone, zone)
            }
            ends => ends,
        };
        let traffic = Traffic::of_protocol(question.protocol);
        self.policy.allow(traffic, &from, &to).map(Some)
    }

    /// A `<deny>` without traffic attributes that would override a new grant. The image has it only for the zones
    /// that have a grant already.
    fn bare_deny(&self, question: &ProtocolQuestion, when: &When) -> Option<u32> {
        let ((zone, _), outside) = (question.zones().next()?, question.outside()?);
        let class = self.policy.policy().class_of(zone.scid);
        let covers = |near: &Peers, far: &Peers| {
            let overlaps = |it: &(_, _)| {
                let named = End {
                    network: Some(*it),
                    ..outside
                };
                let both = named.addresses().zip(outside.addresses());
                both.is_none_or(|(named, asked)| !named.intersection(&asked).is_empty())
            };
            near.zones.as_ref().is_some_and(|it| it.contains(class))
                && (far.outside || far.networks.iter().any(overlaps))
        };
        let deny = self.bare_denies.iter().find(|(rule, it)| {
            let is_enforced =
                !rule.condition.staged && when.time.unwrap_or(0) < rule.condition.until;
            let ends = [&it.from_nodes, &it.to_nodes];
            let is_here = zone.node.is_none() || ends.iter().all(|it| it.contains(zone.node));
            is_enforced && is_here && (covers(&it.from, &it.to) || covers(&it.to, &it.from))
        });
        deny.map(|(rule, _)| rule.id)
    }

    /// Describes the engine's result. `file` is what the main document is called.
    pub fn in_words(&self, question: &ProtocolQuestion, finding: &Finding, file: &str) -> String {
        let rule = self.policy.rule_in_words(finding.rule, file);
        let is_free = |(end, _): &(End, _)| self.policy.is_unmediated(*end, &When::default());
        match finding.reason {
            Reason::None if finding.rule != 0 => format!("allowed by {rule}"),
            Reason::None => match question.zones().find(is_free) {
                Some((end, _)) => format!(
                    "allowed: {} has create_unmediated, so the rules for protocols do not limit it",
                    Describer::of(&self.policy.names).zone(end.scid)
                ),
                None => "allowed: the sockets of default are not checked".to_owned(),
            },
            Reason::StagedGrant => format!("allowed and logged by the staged {rule}"),
            Reason::StagedDeny => format!("allowed and logged: the staged {rule} would deny it"),
            Reason::DeniedByRule => format!("denied by {rule}"),
            _ => "denied: no rule grants it".to_owned(),
        }
    }
}

impl Compiled {
    /// Whether a zone has the socket permission `create_unmediated`, on some node and at some time that are left open.
    pub fn is_unmediated(&self, zone: End, when: &When) -> bool {
        let question = Question::Permission {
            deed: Operation::Socket(SocketPermission::CreateUnmediated),
            receive: false,
            source: zone,
            target: End::of(zone.scid, SnId::NONE),
        };
        self.answer_at(&question, when).verdict() != Verdict::Denied
    }
}

/// The addresses, the condition and the zone's nodes under which an entry applies.
pub(super) type Limit = (Set, Condition, Option<Set>);

/// Splits `whole` into regions in which no entry begins or ceases to apply.
pub(super) fn regions(whole: &Space, limits: &[Limit]) -> impl Iterator<Item = Space> {
    let slices = slices(limits.iter().map(|(addresses, ..)| addresses));
    slices.into_iter().flat_map(move |(covering, ranges)| {
        let mut space = whole.clone();
        space.0[ADDRESS] = Set::of(ranges).intersection(whole.addresses());
        let conditions = Vec::from_iter(covering.iter().map(|n| limits[*n].1));
        let nodes = covering.iter().filter_map(|n| limits[*n].2.as_ref());
        let classes = split(whole.source_nodes(), nodes).into_iter();
        let regions = classes.flat_map(move |(_, nodes)| {
            space.0[SOURCE_NODE] = nodes;
            periods(&space, &conditions)
        });
        regions.map(|(space, _)| space)
    })
}
