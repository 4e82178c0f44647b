// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Sums up flow records by what a policy can distinguish, and reconstructs the queries that the kernel evaluates for each.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use dsi_api::v1;
use dsi_engine::{Accounts, Phase, Reason, ScId, SnId, protocols::SCTP, text::escape_unprintable};
use dsp_schema::{
    Names,
    analysis::{
        Answer, Compiled, End, Finding, Operation, ProtocolQuestion, Question, When, Within,
    },
};

use crate::{
    event::{
        denial::Denial,
        query::{FIRST_EPHEMERAL, is_for_the_rules},
    },
    time::now,
};

const TCP: u8 = 6;
const UDP: u8 = 17;

/// The ScIDs that differ between two policies for zones of the same name.
#[derive(Debug, Default)]
pub struct Renumbering {
    zones: BTreeMap<u32, u32>,
    /// The accounts of both policies, which correspond by their uids.
    accounts: [Accounts; 2],
}

impl Renumbering {
    /// Maps the ScIDs of one policy to those of another, by zone name.
    pub fn between(from: &Names, to: &Names) -> Self {
        let accounts = [from, to].map(Names::accounts);
        let to: BTreeMap<&str, u32> = to.contexts().map(|(scid, name)| (name, scid)).collect();
        let pairs = from.contexts();
        let pairs = pairs.filter_map(|(scid, name)| Some((scid, *to.get(name)?)));
        Self {
            zones: pairs.filter(|(from, to)| from != to).collect(),
            accounts,
        }
    }

    fn of(&self, scid: ScId) -> ScId {
        let [from, to] = &self.accounts;
        let account = from.user_of(scid).and_then(|user| to.zone_of(user));
        account.unwrap_or_else(|| self.zones.get(&scid.0).map_or(scid, |other| ScId(*other)))
    }
}

/// A group of recorded flows that a policy cannot tell apart. The source is the end that sends the packets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LiveFlow {
    /// The sender. A node, address or port that was not recorded is left open.
    pub(crate) source: End,
    /// The owner of the receiving socket. Details that were not recorded are left open.
    pub(crate) target: End,
    pub(crate) protocol: u8,
    /// The server's port.
    pub(crate) port: u16,
    pub(crate) deed: Operation,
    /// Why the flow was logged, if no rule can change that.
    pub(crate) fault: Option<String>,
    /// The names of the server outside, or the patterns of the rule that allowed the flow.
    pub(crate) hosts: Vec<String>,
}

/// How often a flow was seen, and when last.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    /// The number of new flows; 0 if only flows that began earlier were still active.
    pub(crate) count: u64,
    pub(crate) last_ms: i64,
}

impl Seen {
    pub(crate) fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

impl LiveFlow {
    /// Converts a flow record; `None` if no policy applies to it.
    fn of(flow: &v1::Flow, hosts: &[String]) -> Option<Self> {
        let (protocol, port) = (flow.protocol.try_into().ok()?, flow.port.try_into().ok()?);
        // Raw sockets and older nodes record SCTP without ports, as any other protocol.
        let is_connection = protocol == TCP || (protocol == SCTP && port != 0);
        let client = match u16::try_from(flow.client_port).ok()? {
            _ if is_connection => None,
            _ if protocol != UDP => Some((0, 0)),
            0 => Some((1, u16::MAX)),
            port if u32::from(port) >= FIRST_EPHEMERAL => Some((FIRST_EPHEMERAL as u16, u16::MAX)),
            port => Some((port, port)),
        };
        let address = flow
            .address
            .parse()
            .ok()
            .map(|it: IpAddr| it.to_canonical());
        let end = |scid, snid| match ScId(scid) {
            ScId::OUTSIDE => End {
                network: address.map(|it| (it, if it.is_ipv4() { 32 } else { 128 })),
                ..End::of(ScId::OUTSIDE, SnId::NONE)
            },
            scid => End::of(scid, SnId::node(snid).unwrap_or(SnId::NONE)),
        };
        let (mut source, mut target) = (end(flow.sscid, flow.ssnid), end(flow.tscid, flow.tsnid));
        let outside = [source, target].map(|end| end.scid == ScId::OUTSIDE);
        if source.scid.is_exempt() || target.scid.is_exempt() || outside == [true, true] {
            return None;
        }
        // The sender's node does not know the zone at the other end, so only the receiver's record counts.
        let is_senders =
            flow.ssnid != 0 && flow.node_snid == flow.ssnid && flow.tsnid != flow.ssnid;
        if protocol == SCTP && is_connection && is_senders && target.scid == ScId::DEFAULT {
            return None;
        }
        if is_connection && flow.reply {
            // Rules name the end that opened the connection as the source.
            (source, target) = (target, source);
        }
        let server = Some((port, port));
        let deed;
        (deed, source.ports, target.ports) = match protocol {
            TCP if port == 0 => return None,
            _ if is_connection => (Operation::Connection, None, server),
            // A labelled packet to a multicast group is checked like any other datagram.
            _ if flow.multicast && outside.contains(&true) => (Operation::Multicast, None, server),
            _ if flow.reply => (Operation::Reply, server, client),
            _ => (Operation::Datagram, client, server),
        };
        let logged = Denial {
            reason: flow.reason.clone(),
            sscid: flow.sscid,
            ..Denial::default()
        };
        let is_fault =
            !["", Reason::None.name()].contains(&&*flow.reason) && !is_for_the_rules(&logged);
        Some(Self {
            source,
            target,
            protocol,
            port,
            deed,
            fault: is_fault.then(|| escape_unprintable(&flow.reason)),
            hosts: hosts.to_vec(),
        })
    }

    /// What narrows its questions.
    pub(crate) fn within(&self) -> Within {
        Within::of_hosts(&self.hosts)
    }

    /// Whether its questions about connections stand for SCTP associations.
    pub(crate) fn is_association(&self) -> bool {
        (self.protocol, self.deed) == (SCTP, Operation::Connection)
    }

    /// A policy's answer to one of its [questions](Self::questions).
    pub(crate) fn answer(&self, policy: &Compiled, question: &Question, when: &When) -> Answer {
        match self.is_association() {
            true => policy.answer_association(question, when, &Within::default()),
            false => policy.answer_within(question, when, &self.within()),
        }
    }

    /// Whether permissive zones only log a denial of the flow. For an association, one of them needs a grant of `sctp`.
    pub(crate) fn is_relaxed(
        &self,
        policy: &Compiled,
        question: &Question,
        finding: &Finding,
    ) -> bool {
        let has_grant = |end: &End| policy.policy().has_sctp_grant(end.scid);
        policy.is_relaxed(question, finding)
            && (!self.is_association() || [self.source, self.target].iter().any(has_grant))
    }

    /// The same flow with the ScIDs of another policy.
    pub(crate) fn renumbered(&self, zones: &Renumbering) -> Self {
        let mut flow = self.clone();
        flow.source.scid = zones.of(flow.source.scid);
        flow.target.scid = zones.of(flow.target.scid);
        flow
    }

    /// The flow's packets, as the rules for protocols see them. A record without ports does not say which end opened an
    /// association.
    pub(crate) fn as_protocol(&self) -> ProtocolQuestion {
        let [source, target] = [self.source, self.target].map(|end| End { ports: None, ..end });
        let to_group = self.deed == Operation::Multicast && target.scid == ScId::OUTSIDE;
        ProtocolQuestion::new(self.protocol, source, (!to_group).then_some(target)).in_association()
    }

    /// Whether one end of the flow is `outside`, at an address that was not recorded.
    pub(crate) fn lacks_address(&self) -> bool {
        let lacks = |end: &End| end.scid == ScId::OUTSIDE && end.network.is_none();
        lacks(&self.source) || lacks(&self.target)
    }

    /// What a policy must allow for the flow to pass: the query about the socket's owner, and then the one about the
    /// socket's label, if it has one.
    pub(crate) fn questions(&self, policy: &Compiled) -> Vec<Question> {
        let label = match self.target.ports {
            Some((port @ 1.., last)) if port == last && self.target.scid != ScId::OUTSIDE => {
                policy.policy().socket_label(self.protocol, port)
            }
            _ => None,
        };
        let label = label.map(|(scid, _)| scid);
        let label = label.filter(|scid| *scid != self.target.scid);
        let targets = [self.target.scid].into_iter().chain(label);
        let question = |scid| Question::Permission {
            deed: self.deed,
            receive: false,
            source: self.source,
            target: End {
                scid,
                ..self.target
            },
        };
        targets.map(question).collect()
    }
}

/// The flows of a period, with the ScIDs of one policy.
#[derive(Debug, Default)]
pub struct LiveFlows {
    pub(crate) flows: BTreeMap<LiveFlow, Seen>,
    nodes: BTreeMap<u32, (String, Option<Phase>)>,
    /// The distinct phases of the nodes.
    phases: BTreeSet<Option<Phase>>,
}

impl LiveFlows {
    /// An empty collection for a cluster of these nodes.
    pub fn new(nodes: Vec<v1::Node>) -> Self {
        let nodes = nodes.into_iter().map(|node| {
            let phase = match node.phase.as_str() {
                "" => Some(Phase::Execution),
                name => Phase::from_name(name),
            };
            (node.snid, (escape_unprintable(&node.name), phase))
        });
        let nodes = BTreeMap::from_iter(nodes);
        Self {
            flows: BTreeMap::new(),
            phases: nodes.values().map(|(_, phase)| *phase).collect(),
            nodes,
        }
    }

    /// Adds a record. `zones` maps the ScIDs of the policy that it was recorded under to those of this collection's policy.
    /// `hosts` has the names or wildcards that its server outside matches.
    pub fn add(&mut self, record: &v1::Flow, hosts: &[String], zones: &Renumbering) {
        if let Some(flow) = LiveFlow::of(record, hosts) {
            let seen = self.flows.entry(flow.renumbered(zones)).or_default();
            seen.add(Seen {
                count: record.count,
                last_ms: record.last_unix_ms,
            });
        }
    }

    /// The name of a node, or its SnID.
    pub(crate) fn node_name(&self, node: SnId) -> String {
        let known = self.nodes.get(&node.get());
        known.map_or_else(|| node.get().to_string(), |(name, _)| name.clone())
    }

    /// The current time, and the phase of a flow's nodes. The phase is left open if the nodes are in different phases.
    pub(crate) fn when(&self, flow: &LiveFlow) -> When {
        let mut phases: Vec<Option<Phase>> = match [flow.source.node, flow.target.node] {
            [SnId::NONE, SnId::NONE] => self.phases.iter().copied().collect(),
            ends => (ends.iter())
                .filter_map(|node| Some(self.nodes.get(&node.get())?.1))
                .collect(),
        };
        phases.dedup();
        When {
            phase: match phases[..] {
                [] => Some(Phase::Execution),
                [phase] => phase,
                _ => None,
            },
            time: Some(now()),
            ..When::default()
        }
    }
}
