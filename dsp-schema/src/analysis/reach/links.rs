// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The ways in which one zone affects another directly, according to the engine.

use super::super::answer::{Answer, Case, Step};
use super::super::compiled::Compiled;
use super::super::operation::{Family, Operation};
use super::super::protocols::{ProtocolAnalysis, ProtocolQuestion};
use super::super::question::{End, Question, When, Within};
use super::super::set::Set;
use super::super::space::{IPV4, Space, TIME};
use super::{Link, Reach, Way};
use crate::policy::{Body, spell_protocol};
use dsi_engine::protocols::SCTP;
use dsi_engine::{Interface, ProcessPermission, ScId, SnId, SocketPermission, SystemPermission};

/// The most ranges of ports that a way lists.
const MAX_PORTS: usize = 4;

/// One kind of check for a pair of zones.
type Check<'p> = fn(&Reach<'p>, ScId, ScId) -> Vec<Way>;

pub(super) fn way(kind: &'static str, action: String, all: impl IntoIterator<Item = u32>) -> Way {
    let mut rules = Vec::new();
    for rule in all {
        if rule != 0 && !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    Way {
        kind,
        action,
        rules,
    }
}

/// Whether a rule is a `<zone>`, which grants only what every zone needs in order to run.
pub(super) fn is_implied(policy: &Compiled, rule: u32) -> bool {
    let rule = policy.model.rule(rule);
    rule.is_some_and(|rule| matches!(rule.body, Body::Zone { .. }))
}

/// All ports of UDP. Port 0 stands for ping.
pub(super) fn udp_ports() -> Set {
    Set::range(1, u16::MAX.into())
}

/// Whether one of the addresses is a multicast group, or may be the broadcast address of a network.
pub(super) fn has_group_address(addresses: &Set) -> bool {
    let groups = Set::of(vec![
        (IPV4.0 | 0xE000_0000, IPV4.0 | 0xEFFF_FFFF),
        (0xFF << 120, u128::MAX),
    ]);
    let ipv4 = addresses.intersection(&Set::range(IPV4.0, IPV4.1));
    let may_broadcast = |&(first, last): &(u128, u128)| last - first >= 3 || (first | 0xFF) <= last;
    !addresses.intersection(&groups).is_empty() || ipv4.ranges().iter().any(may_broadcast)
}

fn asking(deed: Operation, from: ScId, to: ScId) -> Question {
    Question::Permission {
        deed,
        receive: false,
        source: End::of(from, SnId::NONE),
        target: End::of(to, SnId::NONE),
    }
}

/// The rule that decides the permission in a case.
fn rule_of(case: &Case) -> u32 {
    let mut findings = case.findings.iter();
    findings
        .rfind(|finding| !matches!(finding.step, Step::SourceHosting | Step::TargetHosting))
        .map_or(0, |finding| finding.rule)
}

fn spell_ports(ports: &Set) -> String {
    let spell = |&(first, last): &(u128, u128)| {
        if first == last {
            format!(" {first}")
        } else {
            format!(" {first}-{last}")
        }
    };
    match ports.ranges() {
        [(0 | 1, 65535)] => " on any port".to_owned(),
        ranges if ranges.len() > MAX_PORTS => ranges[..MAX_PORTS]
            .iter()
            .map(spell)
            .chain([" and more".to_owned()])
            .collect(),
        ranges => ranges.iter().map(spell).collect(),
    }
}

impl<'p> Reach<'p> {
    const CHECKS: [Check<'p>; 11] = [
        Self::by_network,
        Self::by_socket,
        Self::by_answer,
        Self::by_files,
        Self::by_process,
        Self::by_transition,
        Self::by_multicast,
        Self::by_protocol,
        Self::by_unchecked_packets,
        Self::by_machine,
        Self::by_root,
    ];

    /// Whether one zone affects another directly.
    pub(super) fn is_linked(&self, from: ScId, to: ScId) -> bool {
        let known = self.linked.borrow().get(&(from, to)).copied();
        known.unwrap_or_else(|| {
            let is_linked = !self.by_root(from, to).is_empty()
                || (Self::CHECKS.iter()).any(|check| !check(self, from, to).is_empty());
            self.linked.borrow_mut().insert((from, to), is_linked);
            is_linked
        })
    }

    /// The link between two zones that are linked, with all of its ways.
    pub(super) fn link(&self, from: ScId, to: ScId) -> Link {
        let ways = Self::CHECKS.iter().flat_map(|check| check(self, from, to));
        Link {
            from,
            to: self.graph.class_of(to),
            ways: ways.collect(),
        }
    }

    /// What a way calls the zone that it affects.
    pub(super) fn name(&self, zone: ScId) -> String {
        match self.graph.class_of(zone) == zone {
            true => self.policy.names.spell_context(zone.0),
            false => "another account".to_owned(),
        }
    }

    pub(super) fn is_current(&self, space: &Space) -> bool {
        space
            .times()
            .ranges()
            .last()
            .is_some_and(|(_, last)| *last >= self.now.into())
    }

    /// The cases of an answer in which the access goes ahead, apart from what every zone may do on its node.
    fn granted(&self, question: &Question, answer: Answer, may_relax: bool) -> Vec<Case> {
        let policy = self.policy;
        let mut cases = answer.cases;
        cases.retain(|case| {
            let goes_ahead = case.findings.iter().all(|finding| {
                finding.is_allowed() || (may_relax && policy.is_relaxed(question, finding))
            });
            let is_implied = match rule_of(case) {
                0 => case.is_allowed() && !policy.model.default_allow,
                rule => is_implied(policy, rule),
            };
            goes_ahead && !is_implied && self.is_current(&case.space)
        });
        cases
    }

    /// The bits that the rules of a family grant between two zones, apart from what every zone has.
    fn granted_bits(&self, family: Family, from: ScId, to: ScId) -> u16 {
        let claims = self.policy.claims.between(family, from, to);
        let explicit = claims.filter(|claim| !is_implied(self.policy, claim.rule));
        explicit.fold(0, |bits, claim| bits | claim.allow)
    }

    /// The cases in which each of some operations of one family goes ahead. The engine is asked only where one can.
    fn cases_of_each(
        &self,
        deeds: impl IntoIterator<Item = Operation>,
        from: ScId,
        to: ScId,
    ) -> impl Iterator<Item = (Operation, Vec<Case>)> {
        let needs_no_rule =
            self.policy.model.default_allow || self.policy.policy().relaxes([from, to]);
        let mut bits = None;
        let possible = deeds.into_iter().filter(move |deed| {
            let bits = *bits.get_or_insert_with(|| self.granted_bits(deed.family(), from, to));
            needs_no_rule || bits & deed.bits() != 0
        });
        let answered = possible.map(move |deed| {
            let question = asking(deed, from, to);
            let answer = self.policy.answer(&question);
            (deed, self.granted(&question, answer, true))
        });
        answered.filter(|(_, cases)| !cases.is_empty())
    }

    fn cases(&self, deed: Operation, from: ScId, to: ScId) -> Vec<Case> {
        let found = self.cases_of_each([deed], from, to).next();
        found.map(|(_, cases)| cases).unwrap_or_default()
    }

    fn associations(&self, from: ScId, to: ScId) -> Vec<Case> {
        let policy = self.policy;
        if !policy.meta.has_sctp() && !self.grants.protocols.contains_key(&SCTP) {
            return Vec::new();
        }
        let question = asking(Operation::Connection, from, to);
        let answer = policy.answer_association(&question, &When::default(), &Within::default());
        let may_relax = [from, to].map(|zone| policy.policy().has_sctp_grant(zone));
        let mut cases = self.granted(&question, answer, may_relax.contains(&true));
        // Only ends with unchecked sockets need no rule.
        cases.retain(|case| rule_of(case) != 0 || !case.is_allowed());
        cases
    }

    fn by_network(&self, from: ScId, to: ScId) -> Vec<Way> {
        let kinds = [
            (
                "connects to tcp",
                self.cases(Operation::Connection, from, to),
            ),
            ("sends to udp", self.cases(Operation::Datagram, from, to)),
            ("connects to sctp", self.associations(from, to)),
        ];
        let mut ways = Vec::new();
        for (action, cases) in kinds.into_iter().filter(|(_, cases)| !cases.is_empty()) {
            let ports = cases.iter().map(|case| match to {
                ScId::OUTSIDE => case.space.remote_ports().clone(),
                _ => case.space.own_ports().clone(),
            });
            let ports = Set::from_iter(ports).intersection(&udp_ports());
            let action = match ports.is_empty() {
                true => "sends ping".to_owned(),
                false => format!("{action}{}", spell_ports(&ports)),
            };
            ways.push(way("network", action, cases.iter().map(rule_of)));
        }
        let named = self.policy.host_claims.between(Family::Network, from, to);
        let mut named = named.filter(|claim| {
            let times = claim.sides[TIME].as_ref();
            times.is_none_or(|times| times.contains(self.now.into()))
        });
        ways.extend(named.find_map(|claim| {
            let action = format!("connects to {}", claim.host()?);
            Some(way("network", action, [claim.rule]))
        }));
        ways
    }

    /// A datagram to a multicast or broadcast address has no label. It leaves its sender by a rule to `outside`, and reaches
    /// each zone that has a rule from `outside` for its port.
    fn by_multicast(&self, from: ScId, to: ScId) -> Vec<Way> {
        let is_outside = [from, to].contains(&ScId::OUTSIDE);
        if is_outside && !self.cases(Operation::Datagram, from, to).is_empty() {
            return Vec::new();
        }
        let ports_and_rules = |zone: ScId, is_sender: bool| match zone {
            ScId::OUTSIDE => vec![(udp_ports(), 0)],
            _ if is_sender => {
                let cases = self.cases(Operation::Multicast, zone, ScId::OUTSIDE);
                let cases = (cases.iter()).filter(|it| has_group_address(it.space.addresses()));
                Vec::from_iter(cases.map(|it| (it.space.remote_ports().clone(), rule_of(it))))
            }
            _ => {
                let cases = self.cases(Operation::Multicast, ScId::OUTSIDE, zone);
                Vec::from_iter((cases.iter()).map(|it| (it.space.own_ports().clone(), rule_of(it))))
            }
        };
        let (mut ports, mut rules) = (Set::default(), Vec::new());
        let receiving = ports_and_rules(to, false);
        for (sent, sender) in ports_and_rules(from, true) {
            for (received, receiver) in &receiving {
                let common = sent.intersection(received).intersection(&udp_ports());
                if !common.is_empty() {
                    ports = ports.union(&common);
                    rules.extend([sender, *receiver]);
                }
            }
        }
        let action = || format!("sends multicast or broadcast to udp{}", spell_ports(&ports));
        Vec::from_iter((!ports.is_empty()).then(|| way("network", action(), rules)))
    }

    fn by_socket(&self, from: ScId, to: ScId) -> Vec<Way> {
        let deeds = [ProcessPermission::UnixConnect, ProcessPermission::UnixSend];
        let deeds = deeds.map(Operation::Process).into_iter();
        let deeds = deeds.filter(|_| from.is_zone() && to.is_zone());
        let mut ways = Vec::new();
        for case in (self.cases_of_each(deeds, from, to)).flat_map(|(_, cases)| cases) {
            let paths =
                Vec::from_iter(case.jobs.iter().filter_map(|job| job.strip_prefix("path ")));
            let action = match paths.as_slice() {
                [] => format!("connects to the AF_UNIX sockets of {}", self.name(to)),
                paths => format!("connects to {}", paths.join(" ")),
            };
            let way = way("socket", action, [rule_of(&case)]);
            if !ways.contains(&way) {
                ways.push(way);
            }
        }
        ways
    }

    /// A server decides what its clients get. That is not counted for the clients `default` and `outside`, which use nearly
    /// every server.
    fn by_answer(&self, from: ScId, to: ScId) -> Vec<Way> {
        if !to.is_zone() || to == ScId::DEFAULT {
            return Vec::new();
        }
        let requests = [self.by_network(to, from), self.by_socket(to, from)].concat();
        let rules = requests.iter().flat_map(|request| request.rules.clone());
        let action = || format!("answers the requests of {}", self.name(to));
        Vec::from_iter((!requests.is_empty()).then(|| way("answer", action(), rules)))
    }

    fn by_process(&self, from: ScId, to: ScId) -> Vec<Way> {
        if !from.is_zone() || !to.is_zone() {
            return Vec::new();
        }
        let processes = ProcessPermission::ALL.iter().copied();
        let processes = processes.map(Operation::Process).filter(|it| !it.is_unix());
        let sockets = SocketPermission::ALL.iter().copied().map(Operation::Socket);
        let granted = self.cases_of_each(processes, from, to);
        Self::of_permissions(
            "process",
            granted.chain(self.cases_of_each(sockets, from, to)),
        )
    }

    /// One way with all of these permissions.
    fn of_permissions(
        kind: &'static str,
        granted: impl Iterator<Item = (Operation, Vec<Case>)>,
    ) -> Vec<Way> {
        let granted = granted.filter_map(|(deed, cases)| {
            let rule = rule_of(cases.first()?);
            Some((format!("{}:{}", deed.class(), deed.permission()), rule))
        });
        let (names, rules): (Vec<_>, Vec<_>) = granted.unzip();
        Vec::from_iter(
            (!names.is_empty()).then(|| way(kind, format!("has {}", names.join(" ")), rules)),
        )
    }

    fn by_transition(&self, from: ScId, to: ScId) -> Vec<Way> {
        let binaries = self.grants.binaries.get(&(from, to)).into_iter().flatten();
        let mut entering = binaries.filter_map(|&binary| {
            let answer = self.policy.answer(&Question::Execute {
                parent: from,
                binary,
                becomes: Some(to),
            });
            let rule = rule_of(answer.cases.first().filter(|case| case.is_allowed())?);
            Some(way(
                "transition",
                format!("starts programs in {}", self.name(to)),
                [rule],
            ))
        });
        Vec::from_iter(entering.next())
    }

    /// The IP protocols of which one end has a grant. The other end may need none.
    fn by_protocol(&self, from: ScId, to: ScId) -> Vec<Way> {
        let ends = [from, to].map(|zone| self.graph.class_of(zone));
        let protocols = self.grants.protocols.iter();
        let granted = protocols.filter(|(_, zones)| ends.iter().any(|end| zones.contains(end)));
        let ways = granted.filter_map(|(&protocol, _)| {
            let question = ProtocolQuestion::new(
                protocol,
                End::of(from, SnId::NONE),
                Some(End::of(to, SnId::NONE)),
            );
            let analysis = self
                .protocols
                .get_or_init(|| ProtocolAnalysis::new(self.policy));
            let cases = analysis.answer(&question, &When::default()).cases;
            let mut cases = cases.iter();
            let case = cases.find(|case| case.is_allowed() && self.is_current(&case.space))?;
            Some(way(
                "network",
                format!("sends {} packets", spell_protocol(protocol)),
                [rule_of(case)],
            ))
        });
        ways.collect()
    }

    /// The permissions with which a zone can create sockets whose traffic is not checked.
    fn unchecked_sockets(&self, zone: ScId) -> Vec<(Operation, Vec<Case>)> {
        let may_have = self.policy.model.default_allow
            || self.grants.unchecked.contains(&self.graph.class_of(zone));
        if !may_have || !zone.is_zone() || zone == ScId::DEFAULT {
            return Vec::new();
        }
        let unmediated = Operation::Socket(SocketPermission::CreateUnmediated);
        let mut granted = Vec::from_iter(self.cases_of_each([unmediated], zone, zone));
        for interface in Interface::ALL.iter().filter(|it| it.is_unlabelled()) {
            let deed = Operation::Interface(*interface);
            if self.granted_bits(deed.family(), zone, ScId::KERNEL) & deed.bits() != 0 {
                granted.extend(self.cases_of_each([deed], zone, ScId::KERNEL));
            }
        }
        granted
    }

    /// Zones with such sockets exchange packets with each other and with `outside`. Root can send such packets too.
    fn by_unchecked_packets(&self, from: ScId, to: ScId) -> Vec<Way> {
        if (from, to) == (ScId::DEFAULT, ScId::OUTSIDE) {
            let root = End::of(from, SnId::NONE);
            let is_allowed = self.policy.is_unmediated(root, &When::default());
            let action = "sends packets that DSI does not check, as root";
            return Vec::from_iter(is_allowed.then(|| way("root", action.to_owned(), None)));
        }
        let mut rules = Vec::new();
        for zone in [from, to].into_iter().filter(|end| *end != ScId::OUTSIDE) {
            let granted = self.unchecked_sockets(zone);
            let Some(case) = granted.first().and_then(|(_, cases)| cases.first()) else {
                return Vec::new();
            };
            rules.push(rule_of(case));
        }
        let action = "sends packets that DSI does not check".to_owned();
        vec![way("network", action, rules)]
    }

    /// What acts on the machine affects `default`.
    fn by_machine(&self, from: ScId, to: ScId) -> Vec<Way> {
        if to != ScId::DEFAULT || !from.is_zone() {
            return Vec::new();
        }
        let permissions = SystemPermission::ALL.iter().copied().map(Operation::System);
        let granted = self.cases_of_each(permissions, from, ScId::KERNEL);
        Self::of_permissions("system", granted.chain(self.unchecked_sockets(from)))
    }

    /// Root is in `default`, where no file rule applies.
    fn by_root(&self, from: ScId, to: ScId) -> Vec<Way> {
        let is_root = from == ScId::DEFAULT && to != ScId::OUTSIDE;
        let action = || {
            format!(
                "controls the programs and files of {}, as root",
                self.name(to)
            )
        };
        Vec::from_iter(is_root.then(|| way("root", action(), None)))
    }
}
