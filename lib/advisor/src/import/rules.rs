// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The `<allow>` and `<deny>` rules between the zones. Each pair of peers is in at most one `<allow>`.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::{
    Gap, Options, Remarks, Zone,
    classes::Class,
    error::{Budget, ImportError, at_most},
    objects::Input,
    ports::{EVERY_PORT, Ports, PortsId, Table},
    some_of,
    spec::{EGRESS, INGRESS},
    traffic::Traffic,
};

/// The maximum number of combinations of a client, a server and a port range. The cluster's servers accept a policy
/// image with about this many entries.
const MAX_ENTRIES: usize = 750_000;
/// The maximum number of port ranges that the language allows between two peers.
const MAX_RANGES: usize = 64;
/// The maximum number of allowed port ranges within one zone. The `<deny>` of the other ports counts towards the
/// language's limit too, and has up to two more ranges.
const MAX_RANGES_WITHIN: usize = (MAX_RANGES - 2) / 2;

/// An item of `from` or `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Peer {
    Zone(usize),
    Default,
    Outside,
    Network(IpNet),
}

#[derive(Debug)]
pub(super) struct Allow {
    /// The rule's clients, sorted in the same order as its servers in `to`.
    pub from: Vec<Peer>,
    pub to: Vec<Peer>,
    pub ports: Ports,
    /// The NetworkPolicies that the rule comes from.
    pub policies: String,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    pub allows: Vec<Allow>,
    /// The zones that `default` may reach only because of the option `allow_from_nodes`.
    pub from_nodes: Vec<Peer>,
    /// The ports to deny within each zone.
    pub within: Vec<(usize, Ports)>,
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
    pub fn build(mut self, options: &Options) -> Result<Rules, ImportError> {
        let mut rules = Rules {
            from_nodes: self.nodes(options),
            ..Rules::default()
        };
        let mut clients = BTreeMap::<_, Vec<Peer>>::new();
        let (mut entries, mut cut, mut closed) = (0, BTreeSet::new(), Vec::new());
        for (index, zone) in self.zones.iter().enumerate() {
            for (from, to, mut ports) in self.pairs(index) {
                let table = &mut self.traffic.table;
                if from == to && ports != PortsId::ALL {
                    closed.push(&zone.name);
                    if options.allow_within_zones {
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
                    let denied = table.get(Table::complement(ports));
                    rules.within.push((index, denied.clone()));
                }
                let is_covered =
                    from == Peer::Default && rules.from_nodes.binary_search(&to).is_ok();
                if ports != PortsId::NONE && !is_covered {
                    entries += if ports == PortsId::ALL {
                        1
                    } else {
                        table.get(ports).ranges()
                    };
                    at_most(
                        entries,
                        MAX_ENTRIES,
                        "combinations of a client, a server and a range of ports",
                    )?;
                    clients.entry((to, ports)).or_default().push(from);
                }
            }
        }
        self.report_within(&closed, options);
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
        let mut servers = BTreeMap::<_, Vec<Peer>>::new();
        for ((to, ports), mut from) in clients {
            from.sort_unstable();
            servers.entry((from, ports)).or_default().push(to);
        }
        for ((from, ports), to) in servers {
            rules.allows.push(Allow {
                policies: self.policies(&from, &to, ports)?,
                ports: self.traffic.table.get(ports).clone(),
                from,
                to,
            });
        }
        rules
            .allows
            .sort_by_key(|allow| (allow.to[0], allow.from[0]));
        Ok(rules)
    }

    /// The traffic from every peer to a zone, and from the zone to peers that are not pods.
    fn pairs(&self, index: usize) -> Vec<(Peer, Peer, PortsId)> {
        let (own, class) = (Peer::Zone(index), self.zones[index].classes[0]);
        let ports = |client: &Zone| self.traffic.between[client.classes[0]][class];
        let clients = self.zones.iter().enumerate();
        let mut pairs: Vec<_> = clients
            .map(|(client, zone)| (Peer::Zone(client), own, ports(zone)))
            .collect();
        for (direction, external) in self.traffic.external[class].iter().enumerate() {
            let anyone = [Peer::Default, Peer::Outside].map(|peer| (peer, external.anyone));
            let networks = external
                .networks
                .iter()
                .map(|(network, ports)| (Peer::Network(*network), *ports));
            pairs.extend(networks.chain(anyone).map(|(peer, ports)| match direction {
                INGRESS => (peer, own, ports),
                _ => (own, peer, ports),
            }));
        }
        pairs
    }

    /// NetworkPolicy allows traffic from a pod's own node, but `default` is the same zone on every node.
    fn nodes(&mut self, options: &Options) -> Vec<Peer> {
        let open = |zone: usize| self.traffic.external[self.zones[zone].classes[0]][INGRESS].anyone;
        let closed: Vec<usize> = (0..self.zones.len())
            .filter(|zone| open(*zone) != PortsId::ALL)
            .collect();
        if closed.is_empty() {
            return Vec::new();
        }
        let names = some_of(closed.iter().map(|zone| &self.zones[*zone].name));
        if options.allow_from_nodes {
            self.remarks.widened.push(format!(
                "the processes of every node, not only a pod's own, may reach {names}"
            ));
            return closed.into_iter().map(Peer::Zone).collect();
        }
        let has_all_tcp = |zone: &usize| self.traffic.table.get(open(*zone)).0[0] == [EVERY_PORT];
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
    fn report_within(&mut self, zones: &[&String], options: &Options) {
        let names = some_of(zones);
        match options.allow_within_zones {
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

    /// The NetworkPolicies with a rule that allows some of the traffic from `from` to `to`.
    fn policies(
        &mut self,
        from: &[Peer],
        to: &[Peer],
        ports: PortsId,
    ) -> Result<String, ImportError> {
        let classes = |peers: &[Peer]| -> BTreeSet<usize> {
            let zones = peers.iter().filter_map(|peer| match peer {
                Peer::Zone(zone) => Some(&self.zones[*zone].classes),
                _ => None,
            });
            zones.flatten().copied().collect()
        };
        let (clients, servers) = (classes(from), classes(to));
        self.budget.spend((clients.len() + servers.len()) * 5)?;
        let mut names = BTreeSet::new();
        for (direction, own, others, peers) in [
            (INGRESS, &servers, &clients, from),
            (EGRESS, &clients, &servers, to),
        ] {
            let policies = || own.iter().flat_map(|class| &self.classes[*class].policies);
            self.budget.spend(policies().count() * 3)?;
            for policy in policies().collect::<BTreeSet<_>>() {
                for &index in &self.traffic.rules_of[*policy] {
                    let (rule, pods) = (&self.input.rules[index], &self.traffic.peers[index]);
                    self.budget.spend(1 + pods.len() + rule.networks.len())?;
                    let has_network =
                        |network: &IpNet| peers.binary_search(&Peer::Network(*network)).is_ok();
                    let has_peer = rule.anyone
                        || pods.iter().any(|class| others.contains(class))
                        || rule.networks.iter().any(has_network);
                    let allowed = self.traffic.rule_ports[index];
                    if rule.direction == direction
                        && has_peer
                        && self
                            .traffic
                            .table
                            .intersection(allowed, ports, self.budget)?
                            != PortsId::NONE
                    {
                        names.insert(&self.input.policies[*policy].name);
                    }
                }
            }
        }
        Ok(some_of(names))
    }
}
