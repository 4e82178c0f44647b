// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The `<allow>` and `<deny>` rules between the zones. Each pair of peers is in at most one `<allow>`, apart from
//! those for [large](MAX_LISTED) sets of zones.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsi_engine::image::MAX_PORT_BUCKET_LEN;
use ipnet::IpNet;

use super::{
    Gap, Remarks, Settings, Zone,
    classes::Class,
    error::{Budget, ImportError, at_most},
    model::{Action, EGRESS, INGRESS, Input},
    origins::Origins,
    ports::{EVERY_PORT, Ports, PortsId, SCTP, TCP, Table, UDP},
    some_of,
    traffic::Traffic,
};

/// The maximum number of combinations of a client, a server and a port range, apart from those of groups. The cluster's
/// servers accept a policy image with about this many entries.
const MAX_ENTRIES: usize = 750_000;
/// The most zones that a rule lists. More are a group, which is not split into pairs.
pub(super) const MAX_LISTED: usize = 64;
/// The maximum number of port ranges that the language allows between two peers.
const MAX_RANGES: usize = MAX_PORT_BUCKET_LEN as usize / 4;
/// The maximum number of allowed port ranges within one zone. The `<deny>` of the other ports counts towards the
/// language's limit too, and has up to two more ranges.
const MAX_RANGES_WITHIN: usize = (MAX_RANGES - 2) / 2;

/// An item of `from` or `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Peer {
    Zone(usize),
    Default,
    Outside,
    Network(IpNet),
}

impl Peer {
    pub(crate) fn zone(&self) -> Option<usize> {
        match self {
            Self::Zone(zone) => Some(*zone),
            _ => None,
        }
    }
}

/// An `<allow>` or a `<deny>`.
#[derive(Clone, Debug)]
pub(super) struct Access {
    /// The rule's clients, sorted in the same order as its servers in `to`.
    pub from: Vec<Peer>,
    pub to: Vec<Peer>,
    pub ports: Ports,
    pub names: Vec<String>,
    /// The policies that the rule comes from.
    pub policies: String,
}

impl Access {
    /// The rule's place in the document.
    fn order(&self) -> impl Ord {
        let first = (self.to[0], self.from[0]);
        (first, &self.names, &self.ports.0, &self.to, &self.from)
    }
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    pub allows: Vec<Access>,
    /// The exceptions from the allows for machines outside.
    pub denies: Vec<Access>,
    /// The zones that `default` may reach only because of the option `allow_from_nodes`.
    pub from_nodes: Vec<Peer>,
    /// The ports to deny within each zone.
    pub within: Vec<(usize, Ports)>,
    /// Whether the image has no room for the SCTP of the peers that may use all ports.
    pub omits_sctp: bool,
}

/// The clients of each server, set of ports and list of host names.
type Clients = BTreeMap<(Peer, PortsId, Vec<String>), Vec<Peer>>;

/// The traffic between zones.
struct Between {
    /// The ports by server and client.
    pairs: Vec<BTreeMap<usize, PortsId>>,
    /// The further traffic of large sets of zones.
    groups: Vec<Access>,
}

pub(super) struct Builder<'a> {
    pub input: &'a Input,
    pub classes: &'a [Class<'a>],
    pub zones: &'a [Zone],
    pub traffic: &'a mut Traffic,
    pub remarks: &'a mut Remarks,
    pub budget: &'a mut Budget,
}

impl Builder<'_> {
    pub(crate) fn build(mut self, settings: &Settings) -> Result<Rules, ImportError> {
        let mut rules = Rules {
            from_nodes: self.nodes(settings),
            ..Rules::default()
        };
        let (mut clients, mut denied) = (Clients::new(), Clients::new());
        let (mut entries, mut cut, mut closed) = (0, BTreeSet::new(), Vec::new());
        let mut sctp_entries = rules.from_nodes.len();
        let between = self.between()?;
        for ((index, zone), pairs) in self.zones.iter().enumerate().zip(between.pairs) {
            for (from, to, mut ports) in self.pairs(index, &pairs) {
                let table = &mut self.traffic.table;
                // The pods of an unknown zone belong to different applications, so the option does not connect them.
                if from == to && ports != PortsId::ALL && !self.classes[zone.classes[0]].is_unknown
                {
                    closed.push(&zone.name);
                    if settings.allow_within_zones {
                        // A `<zone>` implies all but SCTP.
                        let key = (to, table.add(Ports::all_sctp()), Vec::new());
                        clients.entry(key).or_default().push(from);
                        entries += 1;
                        continue;
                    }
                }
                let most = if from == to {
                    MAX_RANGES_WITHIN
                } else {
                    MAX_RANGES
                };
                if table.get(ports).ranges() > most {
                    ports = table.add(table.get(ports).truncated(most));
                    cut.insert(&zone.name);
                }
                if from == to && ports != PortsId::ALL {
                    let others = table.ignoring_ping(Table::complement(ports));
                    // SCTP needs a grant, so only a `<deny>` of everything has it.
                    let others = match others {
                        PortsId::ALL => Ports::all(),
                        _ => table.get(others).clone().with(SCTP, Vec::new()),
                    };
                    rules
                        .within
                        .extend((others.ranges() > 0).then_some((index, others)));
                }
                let is_covered = match from {
                    Peer::Default => rules.from_nodes.binary_search(&to).is_ok(),
                    _ => from == to && !pairs.contains_key(&index),
                };
                if ports != PortsId::NONE && !is_covered {
                    entries += if ports == PortsId::ALL {
                        sctp_entries += 1;
                        1
                    } else {
                        table.get(ports).ranges()
                    };
                    clients
                        .entry((to, ports, Vec::new()))
                        .or_default()
                        .push(from);
                }
            }
            entries += self.exceptions(index, &mut clients, &mut denied);
            let what = "combinations of a client, a server and a range of ports";
            at_most(entries, MAX_ENTRIES, what)?;
        }
        self.report_within(&closed, settings);
        rules.omits_sctp = entries + sctp_entries > MAX_ENTRIES;
        if rules.omits_sctp {
            self.gap(
                "sctp",
                "SCTP is not allowed between peers that may use all ports, because the policy would be too large".to_owned(),
                "add an <allow> with `sctp` for the pods that use it",
            );
        }
        if !cut.is_empty() {
            self.gap(
                "too-many-ports",
                format!(
                    "only the first {MAX_RANGES} ranges of ports are allowed for a peer of {}, or {MAX_RANGES_WITHIN} within the zone",
                    some_of(cut)
                ),
                "join ports into ranges with `endPort`",
            );
        }
        rules.allows = self.join(clients);
        rules.allows.extend(between.groups);
        rules.denies = self.join(denied);
        let mut origins = Origins::of(self.input, self.zones, self.traffic, self.budget)?;
        for (list, action) in [
            (&mut rules.allows, Action::Allow),
            (&mut rules.denies, Action::Deny),
        ] {
            list.sort_by(|a, b| a.order().cmp(&b.order()));
            for rule in list {
                rule.policies = origins.policies(rule, action, self.traffic, self.budget)?;
            }
        }
        Ok(rules)
    }

    /// Splits the blocks of traffic into pairs of zones, unless they are large.
    fn between(&mut self) -> Result<Between, ImportError> {
        let mut zones_of = vec![Vec::new(); self.classes.len()];
        for (index, zone) in self.zones.iter().enumerate() {
            zones_of[zone.classes[0]].push(index);
        }
        let Traffic {
            blocks,
            sets,
            table,
            ..
        } = &mut *self.traffic;
        let mut lists = HashMap::new();
        for set in blocks.keys().flatten() {
            lists.entry(*set).or_insert_with(|| {
                let zones = sets.get(*set).iter().flat_map(|class| &zones_of[*class]);
                let mut zones: Vec<usize> = zones.copied().collect();
                zones.sort_unstable();
                zones
            });
        }
        let mut pairs = vec![BTreeMap::new(); self.zones.len()];
        let mut groups = Vec::new();
        for (ends, ports) in &*blocks {
            let [clients, servers] = ends.map(|set| &lists[&set]);
            if clients.is_empty() || servers.is_empty() {
                continue;
            }
            if clients.len().max(servers.len()) > MAX_LISTED
                && table.get(*ports).ranges() <= MAX_RANGES_WITHIN
            {
                self.budget.spend((clients.len() + servers.len()) * 5)?;
                let ports = table.ignoring_ping(*ports);
                groups.push(Access {
                    from: clients.iter().copied().map(Peer::Zone).collect(),
                    to: servers.iter().copied().map(Peer::Zone).collect(),
                    ports: table.get(ports).clone(),
                    names: Vec::new(),
                    policies: String::new(),
                });
                continue;
            }
            self.budget.spend(clients.len() * servers.len() * 5)?;
            for server in servers {
                for client in clients {
                    let pair = pairs[*server].entry(*client).or_insert(PortsId::NONE);
                    let both = table.union(*pair, *ports, self.budget)?;
                    *pair = table.ignoring_ping(both);
                }
            }
        }
        Ok(Between { pairs, groups })
    }

    /// Adds a zone's host names, and the networks that it is denied. Returns the number of their entries.
    fn exceptions(&mut self, zone: usize, allowed: &mut Clients, denied: &mut Clients) -> usize {
        let (own, table, mut entries) = (Peer::Zone(zone), &mut self.traffic.table, 0);
        let external = &self.traffic.external[self.zones[zone].classes[0]];
        let mut names = BTreeMap::<_, Vec<String>>::new();
        let mut with_sctp = Vec::new();
        for (name, ports) in &external[EGRESS].outside.names {
            // A rule with `names` cannot have SCTP. That is reported only if the input singles it out.
            let ports = table.get(*ports).clone();
            if ports.0[SCTP].iter().any(|it| !ports.0[TCP].contains(it))
                && ports.0[SCTP] != ports.0[UDP]
            {
                with_sctp.push(name.clone());
            }
            let ports = table.add(ports.with(SCTP, Vec::new()));
            if ports != PortsId::NONE {
                entries += table.get(ports).ranges();
                names.entry(ports).or_default().push(name.clone());
            }
        }
        for (ports, names) in names {
            allowed
                .entry((Peer::Outside, ports, names))
                .or_default()
                .push(own);
        }
        for (direction, external) in external.iter().enumerate() {
            for (network, ports) in &external.outside.denied {
                let (from, to, ports) =
                    oriented(table, direction, own, Peer::Network(*network), *ports);
                entries += table.get(ports).ranges();
                denied
                    .entry((to, ports, Vec::new()))
                    .or_default()
                    .push(from);
            }
        }
        if !with_sctp.is_empty() {
            let (zone, hosts) = (&self.zones[zone].name, some_of(&with_sctp));
            let message = format!(
                "SCTP from {zone} to {hosts} is not allowed, because host names open no SCTP"
            );
            self.gap("sctp", message, "allow the servers' addresses");
        }
        entries
    }

    /// Makes one rule for all servers that have the same clients, ports and names.
    fn join(&self, clients: Clients) -> Vec<Access> {
        let mut servers = BTreeMap::<_, Vec<Peer>>::new();
        for ((to, ports, names), mut from) in clients {
            from.sort_unstable();
            servers.entry((from, ports, names)).or_default().push(to);
        }
        let rule = |((from, ports, names), to)| Access {
            from,
            to,
            ports: self.traffic.table.get(ports).clone(),
            names,
            policies: String::new(),
        };
        servers.into_iter().map(rule).collect()
    }

    /// The traffic to a zone from itself, from its `clients` and from peers that are not pods, and from it to those.
    fn pairs(
        &mut self,
        index: usize,
        clients: &BTreeMap<usize, PortsId>,
    ) -> Vec<(Peer, Peer, PortsId)> {
        let (own, class) = (Peer::Zone(index), self.zones[index].classes[0]);
        let mut pairs = vec![(own, own, self.traffic.within[class])];
        let others = clients.iter().filter(|(client, _)| **client != index);
        pairs.extend(others.map(|(client, ports)| (Peer::Zone(*client), own, *ports)));
        for (direction, external) in self.traffic.external[class].iter().enumerate() {
            let outside = &external.outside;
            let anyone = [
                (Peer::Default, external.nodes),
                (Peer::Outside, outside.anywhere),
            ];
            let networks =
                (outside.networks.iter()).map(|(network, ports)| (Peer::Network(*network), *ports));
            let table = &mut self.traffic.table;
            pairs.extend(
                networks
                    .chain(anyone)
                    .map(|(peer, ports)| oriented(table, direction, own, peer, ports)),
            );
        }
        pairs
    }

    /// NetworkPolicy allows traffic from a pod's own node, but `default` is the same zone on every node.
    fn nodes(&mut self, settings: &Settings) -> Vec<Peer> {
        let open = |zone: usize| self.traffic.external[self.zones[zone].classes[0]][INGRESS].nodes;
        let closed: Vec<usize> = (0..self.zones.len())
            .filter(|zone| open(*zone) != PortsId::ALL)
            .collect();
        if closed.is_empty() {
            return Vec::new();
        }
        let names = some_of(closed.iter().map(|zone| &self.zones[*zone].name));
        if settings.allow_from_nodes {
            self.remarks.widened.push(format!(
                "the processes of every node, not only a pod's own, may reach {names}"
            ));
            return closed.into_iter().map(Peer::Zone).collect();
        }
        let has_all_tcp = |zone: &usize| self.traffic.table.get(open(*zone)).0[TCP] == [EVERY_PORT];
        let effect = match closed.iter().all(has_all_tcp) {
            true => "",
            false => ", so the kubelet's probes can fail",
        };
        self.gap(
            "own-node",
            format!("a pod's own node is denied like any other client of {names}{effect}"),
            "--allow-from-nodes allows it, and the processes of all other nodes too",
        );
        Vec::new()
    }

    /// NetworkPolicy separates the pods of a zone but never a pod from itself. A rule cannot tell the two apart.
    fn report_within(&mut self, zones: &[&String], settings: &Settings) {
        let names = some_of(zones);
        match settings.allow_within_zones {
            _ if zones.is_empty() => {}
            true => (self.remarks.widened).push(format!("pods of the same zone may reach each other in {names}")),
            false => self.gap(
                "localhost",
                format!("the <deny> that separates the pods of one zone also blocks each pod's connections to itself, in {names}"),
                "--allow-within-zones allows them, and connections between the pods of one zone too",
            ),
        }
    }

    fn gap(&mut self, code: &'static str, message: String, help: &'static str) {
        self.remarks.not_expressed.push(Gap {
            code,
            location: None,
            message,
            help,
        });
    }
}

/// The client, the server and the ports of a zone's traffic with a peer. A rule has ping only toward outside.
fn oriented(
    table: &mut Table,
    direction: usize,
    own: Peer,
    peer: Peer,
    ports: PortsId,
) -> (Peer, Peer, PortsId) {
    match direction {
        INGRESS => (peer, own, table.ignoring_ping(ports)),
        _ => (own, peer, ports),
    }
}
