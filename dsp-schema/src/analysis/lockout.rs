// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lockout checks: whether a TCP port of a node stays reachable, with every permission that a connection needs. They
//! cover one session, and the fail-safe ports. They query the engine, and use neither the cluster nor files.

use super::answer::Verdict;
use super::compiled::{AnalysisError, Compiled};
use super::describe::Describer;
use super::nodes::every_node;
use super::operation::Operation;
use super::question::{End, Question, When};
use super::set::Set;
use super::space::{Space, TARGET_NODE};
use crate::policy;
use dsi_engine::{Condition, Image, Phase, Policy, ScId, SnId, SocketPermission};
use std::{fmt, iter};

/// IP protocol number of TCP.
const TCP: u8 = 6;

/// The most rule expiry times that are checked, besides the end of time.
const MOST_ENDS: usize = 16;

/// A service that listens on a TCP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// The zone of the service's processes.
    pub zone: ScId,
    /// The service's node; none for any node.
    pub node: SnId,
    /// The TCP port that the service listens on.
    pub port: u16,
}

/// A port that a policy would make unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutOff {
    /// The TCP port that becomes unreachable.
    pub port: u16,
    /// The affected nodes, in words.
    pub nodes: String,
    /// Why the port is unreachable, with the responsible rule if there is one.
    pub why: String,
    /// The rule by which the active policy allows the port, in words.
    pub was: Option<String>,
    /// A rule that would keep the port reachable.
    pub rule: Option<String>,
}

impl fmt::Display for CutOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TCP port {} on {}: {}", self.port, self.nodes, self.why)?;
        match &self.was {
            Some(was) => write!(f, "; {was}"),
            None => Ok(()),
        }
    }
}

impl Compiled {
    /// Loads an image without parsing its document, which takes a hundred times as long. The result is only for
    /// [`cut_off`] with these ports: it makes the same decisions, but has no names.
    pub fn of_image(bytes: Vec<u8>, ports: &[u16]) -> Result<Self, AnalysisError> {
        let image = Image::validate(&bytes).map_err(AnalysisError::Image)?;
        let meta = image.meta();
        let zones: Vec<ScId> = zones(&image.policy(), ports).collect();
        let unread = policy::Policy {
            source_sha256: *meta.source_sha256(),
            ..policy::Policy::empty()
        };
        Ok(Self::about(unread, &image, |zone| zones.contains(&zone)).holding(bytes))
    }

    /// The accesses that a client's connection to a service needs: reaching its socket and its process, and that
    /// process's use of the socket. A connection's packets pass in both directions.
    pub fn connection(&self, client: End, service: Service) -> [Question; 4] {
        let Service { zone, node, port } = service;
        let labelled = self.policy().socket_label(TCP, port);
        let socket = labelled.map_or(zone, |(label, _)| label);
        let [to_socket, to_zone] = [socket, zone].map(|target| Question::Permission {
            deed: Operation::Connection,
            receive: false,
            source: client,
            target: End {
                ports: Some((port, port)),
                ..End::of(target, node)
            },
        });
        let uses = [SocketPermission::Receive, SocketPermission::Send];
        let [receives, sends] = uses.map(|permission| Question::Permission {
            deed: Operation::Socket(permission),
            receive: false,
            source: End::of(zone, node),
            target: End::of(socket, SnId::NONE),
        });
        [to_socket, to_zone, receives, sends]
    }

    /// The nodes on which the default zone is reachable on a port from outside the cluster at a given moment, directly
    /// or through other reachable nodes.
    fn reached(&self, port: u16, when: &When) -> Set {
        let mut reached = Set::default();
        if !self.policy().meta().enforcing() {
            return every_node();
        }
        for way in self.ways(ScId::OUTSIDE, port, when) {
            reached = reached.union(way.target_nodes());
        }
        let mut hops = self.ways(ScId::DEFAULT, port, when);
        loop {
            let (open, closed): (Vec<Space>, Vec<Space>) = hops
                .into_iter()
                .partition(|hop| !hop.source_nodes().intersection(&reached).is_empty());
            if open.is_empty() {
                return reached;
            }
            for hop in open {
                reached = reached.union(hop.target_nodes());
            }
            hops = closed;
        }
    }

    /// The regions of source and target nodes in which a zone, or `outside`, can connect to the default zone.
    fn ways(&self, client: ScId, port: u16, when: &When) -> Vec<Space> {
        let service = Service {
            zone: ScId::DEFAULT,
            node: SnId::NONE,
            port,
        };
        let allowed = |question: &Question| -> Vec<Space> {
            let cases = self.answer_at(question, when).cases.into_iter();
            cases
                .filter(|case| case.is_allowed())
                .map(|case| case.space)
                .collect()
        };
        let [to_socket, to_zone, receives, sends] =
            self.connection(End::of(client, SnId::NONE), service);
        let mut ways = allowed(&to_socket);
        if to_zone != to_socket {
            let others = allowed(&to_zone);
            let both = |way: &Space| -> Vec<Space> {
                others.iter().map(|other| way.intersection(other)).collect()
            };
            ways = ways.iter().flat_map(both).collect();
        }
        for used in [receives, sends] {
            let nodes = allowed(&used).iter().fold(Set::default(), |nodes, space| {
                nodes.union(space.source_nodes())
            });
            for way in &mut ways {
                way.0[TARGET_NODE] = way.0[TARGET_NODE].intersection(&nodes);
            }
        }
        ways.retain(|way| way.point().is_some());
        ways
    }
}

/// The zones that [`cut_off`] asks about.
pub(super) fn zones(policy: &Policy<'_>, ports: &[u16]) -> impl Iterator<Item = ScId> {
    let labels = ports
        .iter()
        .filter_map(|port| policy.socket_label(TCP, *port));
    [ScId::OUTSIDE, ScId::DEFAULT]
        .into_iter()
        .chain(labels.map(|(label, _)| label))
}

/// The moments to check: in each phase, now and after each expiry of the policy's rules.
fn moments(policy: &Compiled, now: u64) -> impl Iterator<Item = When> {
    let ends = iter::successors(Some(now), |time| policy.policy().next_end(*time));
    // No rule expires after the last second that a rule can name.
    let times: Vec<u64> = ends
        .take(MOST_ENDS)
        .chain([Condition::FOREVER - 1])
        .collect();
    Phase::ALL.iter().flat_map(move |phase| {
        let at = move |time: &u64| When {
            phase: Some(*phase),
            time: Some(*time),
            ..When::default()
        };
        times.iter().map(at).collect::<Vec<_>>()
    })
}

/// The ports that are reachable from outside on some node under the active policy, and not under the new one: in some
/// phase, now or after its rules expire. Each policy comes with its name. Without an active policy, all ports count as
/// reachable. `now` is in seconds since 1970.
pub fn cut_off(
    new: (&Compiled, &str),
    in_force: Option<(&Compiled, &str)>,
    ports: &[u16],
    now: u64,
) -> Vec<CutOff> {
    let mut found = Vec::new();
    for port in ports {
        let lost = moments(new.0, now).fold(Set::default(), |lost, when| {
            let reached = |(policy, _): (&Compiled, &str)| policy.reached(*port, &when);
            let before = in_force.map_or_else(every_node, reached);
            lost.union(&before.minus(&reached(new)))
        });
        let first = lost.first().and_then(|node| u16::try_from(node).ok());
        if let Some(node) = first.map(SnId::from_u16) {
            found.push(blame(new, in_force, (*port, node, &lost)));
        }
    }
    found
}

/// Explains why a port is cut off on `node`, which is one of the nodes in `lost`.
fn blame(
    (new, name): (&Compiled, &str),
    in_force: Option<(&Compiled, &str)>,
    (port, node, lost): (u16, SnId, &Set),
) -> CutOff {
    let service = Service {
        zone: ScId::DEFAULT,
        // If every node is affected, neither the question nor the proposed rule names a node.
        node: if *lost == every_node() {
            SnId::NONE
        } else {
            node
        },
        port,
    };
    let [outside, inside] = [ScId::OUTSIDE, ScId::DEFAULT]
        .map(|client| new.connection(End::of(client, SnId::NONE), service));
    // The port was reachable either directly from outside, or through another node.
    let direct = in_force.is_none_or(|(policy, _)| {
        let before = policy.connection(End::of(ScId::OUTSIDE, SnId::NONE), service);
        let lets_in = |question| policy.answer(question).verdict() != Verdict::Denied;
        !policy.policy().meta().enforcing() || before.iter().all(lets_in)
    });
    let questions = if direct { outside } else { inside };
    let refusal = questions.iter().find_map(|question| {
        let answer = new.answer(question);
        let case = answer.cases.iter().find(|case| !case.is_allowed())?;
        let finding = case.findings.iter().find(|f| !f.is_allowed())?;
        let why = new.in_words(question, finding, name);
        // Adding a rule helps if no rule grants the access, but not if a rule denies it.
        let helps = finding.rule == 0;
        Some((why, helps.then(|| new.remedy(question)).flatten()))
    });
    let (why, rule) = refusal.unwrap_or_else(|| {
        let why = "it was reachable only through other nodes, which are cut off too";
        (why.to_owned(), None)
    });
    let was = in_force.and_then(|(policy, name)| {
        let client = if direct { ScId::OUTSIDE } else { ScId::DEFAULT };
        let [question, ..] = policy.connection(End::of(client, SnId::NONE), service);
        let answer = policy.answer(&question);
        let case = answer.cases.iter().find(|case| case.is_allowed())?;
        let by = case.findings.iter().find(|finding| finding.rule != 0)?;
        Some(format!(
            "{name} allows it by {}",
            policy.rule_in_words(by.rule, name)
        ))
    });
    let nodes = Describer::of(new.names()).all_nodes(lost);
    CutOff {
        port,
        nodes: nodes.map_or_else(|| "every node".to_owned(), |nodes| format!("node {nodes}")),
        why,
        was,
        rule,
    }
}
