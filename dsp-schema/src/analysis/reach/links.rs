// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The ways in which one zone affects another directly, according to the engine.

use super::super::answer::{Answer, Case, Step};
use super::super::files::{FileCause, FileQuestion};
use super::super::operation::{Family, Operation};
use super::super::protocols::{ProtocolAnalysis, ProtocolQuestion};
use super::super::question::{End, Question, When, Within};
use super::super::set::Set;
use super::super::space::Space;
use super::{Link, Reach, Way};
use crate::policy::{Body, FilePath, spell_protocol};
use dsi_engine::files::Access;
use dsi_engine::{ProcessPermission, ScId, SnId, SocketPermission, SystemPermission};
use std::rc::Rc;

/// The most ranges of ports that a way lists.
const MAX_PORTS: usize = 4;

/// One kind of check for a pair of zones.
type Check<'p> = fn(&Reach<'p>, ScId, ScId) -> Vec<Way>;

fn way(kind: &'static str, action: String, rules: impl IntoIterator<Item = u32>) -> Way {
    let mut rules = Vec::from_iter(rules.into_iter().filter(|rule| *rule != 0));
    rules.dedup();
    Way {
        kind,
        action,
        rules,
    }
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
    const CHECKS: [Check<'p>; 8] = [
        Self::by_network,
        Self::by_socket,
        Self::by_process,
        Self::by_transition,
        Self::by_protocol,
        Self::by_machine,
        Self::by_answer,
        Self::by_files,
    ];

    /// Whether one zone affects another directly.
    pub(super) fn is_linked(&self, from: ScId, to: ScId) -> bool {
        let known = self.linked.borrow().get(&(from, to)).copied();
        known.unwrap_or_else(|| {
            let is_root = from == ScId::DEFAULT && to != ScId::OUTSIDE;
            let is_linked = is_root
                || Self::CHECKS
                    .iter()
                    .rev()
                    .any(|check| !check(self, from, to).is_empty());
            self.linked.borrow_mut().insert((from, to), is_linked);
            is_linked
        })
    }

    /// The link between two zones that are linked, with all of its ways.
    pub(super) fn link(&self, from: ScId, to: ScId) -> Link {
        let mut ways = Vec::from_iter(Self::CHECKS.iter().flat_map(|check| check(self, from, to)));
        if from == ScId::DEFAULT && to != ScId::OUTSIDE {
            ways.push(way(
                "root",
                "manages its programs and files, as root does for every zone".to_owned(),
                None,
            ));
        }
        Link {
            from,
            to: self.graph.class_of(to),
            ways,
        }
    }

    fn is_current(&self, space: &Space) -> bool {
        space
            .times()
            .ranges()
            .last()
            .is_some_and(|(_, last)| *last >= self.now.into())
    }

    /// The cases of an answer in which the access goes ahead, apart from what every zone may do on its node.
    fn granted(&self, question: &Question, answer: Answer) -> Vec<Case> {
        let policy = self.policy;
        let mut cases = answer.cases;
        cases.retain(|case| {
            let is_relaxed = case
                .findings
                .iter()
                .all(|finding| finding.is_allowed() || policy.is_relaxed(question, finding));
            let is_implied = match policy.model.rule(rule_of(case)) {
                Some(rule) => matches!(rule.body, Body::Zone { .. }),
                None => case.is_allowed() && !policy.model.default_allow,
            };
            is_relaxed && !is_implied && self.is_current(&case.space)
        });
        cases
    }

    fn cases(&self, deed: Operation, from: ScId, to: ScId) -> Vec<Case> {
        let question = asking(deed, from, to);
        self.granted(&question, self.policy.answer(&question))
    }

    fn by_network(&self, from: ScId, to: ScId) -> Vec<Way> {
        let connection = asking(Operation::Connection, from, to);
        let association =
            self.policy
                .answer_association(&connection, &When::default(), &Within::default());
        let kinds = [
            (
                "connects to tcp",
                self.cases(Operation::Connection, from, to),
            ),
            ("sends to udp", self.cases(Operation::Datagram, from, to)),
            ("connects to sctp", self.granted(&connection, association)),
        ];
        let mut ways = Vec::new();
        for (action, cases) in kinds.into_iter().filter(|(_, cases)| !cases.is_empty()) {
            let ports = |case: &Case| {
                if to == ScId::OUTSIDE {
                    case.space.remote_ports()
                } else {
                    case.space.own_ports()
                }
                .clone()
            };
            let ports: Set = cases.iter().map(ports).collect();
            let action = match ports.only() {
                Some(0) => "sends ping".to_owned(),
                _ => format!("{action}{}", spell_ports(&ports)),
            };
            ways.push(way("network", action, cases.iter().map(rule_of)));
        }
        let mut named = self.policy.host_claims.between(Family::Network, from, to);
        ways.extend(named.find_map(|claim| {
            Some(way(
                "network",
                format!("connects to {}", claim.host()?),
                [claim.rule],
            ))
        }));
        ways
    }

    fn by_socket(&self, from: ScId, to: ScId) -> Vec<Way> {
        let permissions = [ProcessPermission::UnixConnect, ProcessPermission::UnixSend];
        let permissions = permissions
            .into_iter()
            .filter(|_| from.is_zone() && to.is_zone());
        let cases =
            permissions.flat_map(|permission| self.cases(Operation::Process(permission), from, to));
        let mut ways = Vec::new();
        for case in cases {
            let paths =
                Vec::from_iter(case.jobs.iter().filter_map(|job| job.strip_prefix("path ")));
            let action = match paths.as_slice() {
                [] => "connects to its AF_UNIX sockets".to_owned(),
                paths => format!("connects to {}", paths.join(" ")),
            };
            let way = way("socket", action, [rule_of(&case)]);
            if !ways.contains(&way) {
                ways.push(way);
            }
        }
        ways
    }

    /// A server decides what its clients get. That is not counted for `default` and `outside`, which are clients of nearly
    /// every server.
    fn by_answer(&self, from: ScId, to: ScId) -> Vec<Way> {
        if !from.is_zone() || !to.is_zone() || to == ScId::DEFAULT {
            return Vec::new();
        }
        let requests = [self.by_network(to, from), self.by_socket(to, from)].concat();
        let rules = requests.iter().flat_map(|request| request.rules.clone());
        Vec::from_iter(
            (!requests.is_empty()).then(|| way("answer", "answers its requests".to_owned(), rules)),
        )
    }

    fn by_process(&self, from: ScId, to: ScId) -> Vec<Way> {
        let processes = ProcessPermission::ALL
            .iter()
            .copied()
            .map(Operation::Process);
        let sockets = SocketPermission::ALL.iter().copied().map(Operation::Socket);
        let deeds = processes.filter(|deed| !deed.is_unix()).chain(sockets);
        let deeds = deeds.filter(|_| from.is_zone() && to.is_zone());
        self.by_permissions("process", deeds, from, to)
    }

    /// One way with all of these permissions that a zone has.
    fn by_permissions(
        &self,
        kind: &'static str,
        deeds: impl Iterator<Item = Operation>,
        from: ScId,
        to: ScId,
    ) -> Vec<Way> {
        let granted = deeds.filter_map(|deed| {
            let rule = rule_of(self.cases(deed, from, to).first()?);
            Some((format!("{}:{}", deed.class(), deed.permission()), rule))
        });
        let (names, rules): (Vec<_>, Vec<_>) = granted.unzip();
        Vec::from_iter(
            (!names.is_empty()).then(|| way(kind, format!("has {}", names.join(" ")), rules)),
        )
    }

    fn by_transition(&self, from: ScId, to: ScId) -> Vec<Way> {
        let binaries = self.graph.binaries.get(&(from, to)).into_iter().flatten();
        let mut entering = binaries.filter_map(|&binary| {
            let answer = self.policy.answer(&Question::Execute {
                parent: from,
                binary,
                becomes: Some(to),
            });
            let rule = rule_of(answer.cases.first().filter(|case| case.is_allowed())?);
            Some(way(
                "transition",
                "starts programs in it".to_owned(),
                [rule],
            ))
        });
        Vec::from_iter(entering.next())
    }

    fn by_protocol(&self, from: ScId, to: ScId) -> Vec<Way> {
        let ends = [from, to].map(|zone| self.graph.class_of(zone));
        let shared = self
            .graph
            .protocols
            .iter()
            .filter(|(_, zones)| ends.iter().all(|end| zones.contains(end)));
        let ways = shared.filter_map(|(&protocol, _)| {
            let question = ProtocolQuestion::new(
                protocol,
                End::of(from, SnId::NONE),
                Some(End::of(to, SnId::NONE)),
            );
            let analysis = self
                .protocols
                .get_or_init(|| ProtocolAnalysis::new(self.policy));
            let cases = analysis.answer(&question, &When::default()).cases;
            let case = cases
                .iter()
                .find(|case| case.is_allowed() && self.is_current(&case.space))?;
            Some(way(
                "network",
                format!("sends {} packets", spell_protocol(protocol)),
                [rule_of(case)],
            ))
        });
        ways.collect()
    }

    /// What acts on the machine affects `default`.
    fn by_machine(&self, from: ScId, to: ScId) -> Vec<Way> {
        if to != ScId::DEFAULT || !from.is_zone() {
            return Vec::new();
        }
        let permissions = SystemPermission::ALL.iter().copied().map(Operation::System);
        let mut ways = self.by_permissions("system", permissions, from, ScId::KERNEL);
        let unmediated = Operation::Socket(SocketPermission::CreateUnmediated);
        ways.extend(self.by_permissions("system", [unmediated].into_iter(), from, from));
        let way_out = self.graph.ways_out.get(&from);
        ways.extend(
            way_out
                .map(|(path, rule, reason)| way("file", format!("has {path}: {reason}"), [*rule])),
        );
        ways
    }

    /// The rule by which a zone can use a file that another zone or account uses too.
    fn may(&self, zone: ScId, access: Access, path: &FilePath, is_own_file: bool) -> Option<u32> {
        let answer = self.files.answer(
            &FileQuestion::new(zone, access, path.clone()),
            &When::default(),
        );
        let mut cases = answer
            .cases
            .iter()
            .filter(|case| case.finding.outcome.is_allowed() && self.is_current(&case.space));
        // In a shared place, each zone gets only its own files.
        let case = cases.find(|case| {
            case.finding.cause != FileCause::SharedPlace
                && (is_own_file || case.is_own != Some(true))
        })?;
        Some(case.finding.rule)
    }

    /// The listed paths that a zone can write, each with the rule.
    fn writable(&self, zone: ScId) -> Rc<[(&'p FilePath, u32)]> {
        let mut known = self.writable.borrow_mut();
        let paths = known.entry(zone).or_insert_with(|| {
            let listed = self
                .graph
                .written
                .get(&self.graph.class_of(zone))
                .into_iter()
                .flatten();
            let paths = listed.flat_map(|directory| self.graph.paths_within(directory));
            paths
                .filter_map(|(path, _)| Some((*path, self.may(zone, Access::Write, path, true)?)))
                .collect()
        });
        paths.clone()
    }

    /// A path that one zone can write and another can read, with the two rules.
    fn shared_path(&self, writer: ScId, reader: ScId) -> Option<(&'p FilePath, [u32; 2])> {
        let is_one_class = self.graph.class_of(writer) == self.graph.class_of(reader);
        let writable = self.writable(writer);
        let mut paths = writable.iter();
        paths.find_map(|&(path, rule)| {
            Some((
                path,
                [rule, self.may(reader, Access::Read, path, !is_one_class)?],
            ))
        })
    }

    /// `default` can read every file, which counts only where it takes instructions from one.
    fn by_files(&self, from: ScId, to: ScId) -> Vec<Way> {
        if !from.is_zone() || !to.is_zone() || from == ScId::DEFAULT {
            return Vec::new();
        }
        let programs = FilePath::new(b"/usr/bin").ok();
        let rule = programs.and_then(|programs| self.may(from, Access::Write, &programs, true));
        let mut ways = Vec::from_iter(
            rule.map(|rule| way("file", "writes /usr/bin, which it runs".to_owned(), [rule])),
        );
        if to != ScId::DEFAULT {
            let written = self.shared_path(from, to);
            ways.extend(
                written.map(|(path, rules)| {
                    way("file", format!("writes {path}, which it reads"), rules)
                }),
            );
            let read = self.shared_path(to, from);
            ways.extend(read.map(|(path, [theirs, own])| {
                way(
                    "file",
                    format!("reads {path}, which it writes"),
                    [own, theirs],
                )
            }));
        }
        ways
    }
}
