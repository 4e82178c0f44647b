// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The pairs of zones that may be linked. It must have every pair that is; `links` decides on each.

use super::super::claims::Claim;
use super::super::compiled::Compiled;
use super::super::operation::{Family, Operation};
use super::super::set::Set;
use super::super::space::{ADDRESS, OWN_PORT, REMOTE_PORT};
use super::links::{has_group_address, is_implied, udp_ports};
use crate::policy::Zones;
use dsi_engine::permission::ASSOCIATE;
use dsi_engine::unix::UNIX_MASK;
use dsi_engine::{Accounts, Interface, NetworkPermission, ScId, SocketPermission};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Of a range of zones, only so many are vertices unless a rule names them.
const MAX_UNNAMED: usize = 1 << 16;

/// The index of a zone in [`Graph::zones`].
pub(super) type Vertex = usize;

/// The index of a list of vertices in [`Graph::sides`].
pub(super) type Side = usize;

/// Pairs of zones, stored as products of two lists, so that a rule for thousands of zones does not cost millions of pairs.
#[derive(Default)]
pub(super) struct Products(Vec<([Vec<ScId>; 2], bool)>);

impl Products {
    /// Adds the pairs from each source to each target.
    fn one_way(&mut self, sources: Vec<ScId>, targets: Vec<ScId>) {
        self.0.push(([sources, targets], false));
    }

    /// Adds the pairs in both directions.
    pub(super) fn both_ways(&mut self, ones: Vec<ScId>, others: Vec<ScId>) {
        self.0.push(([ones, others], true));
    }
}

/// What the rules other than those for files grant, where a link cannot be read from the claims of its own pair.
#[derive(Default)]
pub(super) struct Grants {
    /// The labels of the binaries by which one zone may enter another.
    pub(super) binaries: HashMap<(ScId, ScId), Vec<ScId>>,
    /// The zones that have a grant of each other IP protocol. `default` needs none.
    pub(super) protocols: BTreeMap<u8, BTreeSet<ScId>>,
    /// The zones that have a grant of sockets whose traffic is not checked.
    pub(super) unchecked: BTreeSet<ScId>,
    /// The zones that may send and those that may receive multicast, by the ports.
    multicast: [BTreeMap<Set, Vec<ScId>>; 2],
}

fn members(set: &Set) -> Vec<ScId> {
    let numbers = set.ranges().iter().flat_map(|(first, last)| *first..=*last);
    let zones = numbers.filter_map(|number| number.try_into().ok().map(ScId));
    zones.filter(|zone| !zone.is_exempt()).collect()
}

impl Grants {
    /// Reads a policy, and adds the pairs that these rules may link.
    pub(super) fn of(policy: &Compiled, products: &mut Products) -> Self {
        let mut grants = Self::default();
        let families = [
            Family::Network,
            Family::Process,
            Family::Socket,
            Family::System,
            Family::Transition,
        ];
        let claims = (families.into_iter())
            .chain((1..=Interface::PAGES).map(Family::Interface))
            .flat_map(|family| policy.claims.of_family(family))
            .chain(policy.host_claims.of_family(Family::Network));
        for claim in claims.filter(|claim| !is_implied(policy, claim.rule)) {
            grants.read_claim(claim, products);
        }
        grants.read_protocols(policy, products);
        let unchecked = Vec::from_iter(grants.unchecked.iter().copied());
        products.one_way(unchecked.clone(), vec![ScId::DEFAULT]);
        products.both_ways([&unchecked[..], &[ScId::OUTSIDE]].concat(), unchecked);
        let permissive = Vec::from_iter(policy.permissive_zones());
        for by_ports in &mut grants.multicast {
            by_ports.entry(udp_ports()).or_default().extend(&permissive);
        }
        products.both_ways([&permissive[..], &[ScId::OUTSIDE]].concat(), permissive);
        let [sent, received] = &grants.multicast;
        for (ports, senders) in sent {
            let overlapping = received
                .iter()
                .filter(|(own, _)| !own.intersection(ports).is_empty());
            let receivers = overlapping.flat_map(|(_, zones)| zones).copied();
            products.one_way(senders.clone(), receivers.collect());
        }
        grants
    }

    /// The zones that may send multicast, and those that may receive it.
    pub(super) fn multicast_zones(&self) -> [Zones; 2] {
        (self.multicast.each_ref()).map(|by_ports| by_ports.values().flatten().copied().collect())
    }

    fn read_claim(&mut self, claim: &Claim, products: &mut Products) {
        let grants = |bits: u16| claim.allow & bits != 0;
        let (sources, targets) = (|| members(&claim.sources), || members(&claim.targets));
        let requests = Operation::Datagram.bits() | Operation::Connection.bits() | ASSOCIATE;
        let is_answered = match claim.family {
            Family::Network => grants(requests),
            Family::Process => grants(UNIX_MASK),
            _ => false,
        };
        if is_answered {
            let mut clients = sources();
            clients.retain(|client| ![ScId::DEFAULT, ScId::OUTSIDE].contains(client));
            products.one_way(targets(), clients);
        }
        let is_multicast =
            claim.family == Family::Network && grants(NetworkPermission::Multicast.bit());
        if is_multicast {
            self.read_multicast(claim);
        }
        match claim.family {
            Family::Network if !is_answered && !is_multicast => {}
            Family::System if claim.allow != 0 => products.one_way(sources(), vec![ScId::DEFAULT]),
            Family::Interface(page) => {
                if Interface::of_page(page).any(|it| it.is_unlabelled() && grants(it.bit())) {
                    self.unchecked.extend(sources());
                }
            }
            Family::Transition => {
                if let Some((_, new)) = claim.transition() {
                    for source in sources() {
                        let binaries = self.binaries.entry((source, new)).or_default();
                        binaries.extend(targets());
                    }
                    products.one_way(sources(), vec![new]);
                }
            }
            family if claim.allow != 0 => {
                if family == Family::Socket && grants(SocketPermission::CreateUnmediated.bit()) {
                    self.unchecked.extend(sources());
                }
                products.one_way(sources(), targets());
            }
            _ => {}
        }
    }

    fn read_multicast(&mut self, claim: &Claim) {
        let outside = u128::from(ScId::OUTSIDE.0);
        let ports = |dimension: usize| claim.sides[dimension].clone().unwrap_or_else(udp_ports);
        let [sent, received] = &mut self.multicast;
        if claim.targets.contains(outside)
            && claim.sides[ADDRESS].as_ref().is_none_or(has_group_address)
        {
            let senders = sent.entry(ports(REMOTE_PORT)).or_default();
            senders.extend(members(&claim.sources));
        }
        if claim.sources.contains(outside) {
            let receivers = received.entry(ports(OWN_PORT)).or_default();
            receivers.extend(members(&claim.targets));
        }
    }

    /// These packets have no labels, so each end is checked alone. `default` and the unchecked zones need no grant.
    fn read_protocols(&mut self, policy: &Compiled, products: &mut Products) {
        // A rule whose other end is outside lets no packet pass between zones.
        let mut with_nodes: BTreeMap<u8, BTreeSet<ScId>> = BTreeMap::new();
        for (_, access) in policy.model.accesses().filter(|(_, access)| access.allow) {
            for protocol in &access.traffic.protocols {
                let ends = access.from.zones.iter().chain(&access.to.zones);
                let zones = ends.flat_map(Zones::iter).filter(|it| *it != ScId::DEFAULT);
                let zones = Vec::from_iter(zones);
                self.protocols.entry(*protocol).or_default().extend(&zones);
                if access.from.zones.is_some() && access.to.zones.is_some() {
                    with_nodes.entry(*protocol).or_default().extend(zones);
                }
            }
        }
        for zones in self.protocols.values() {
            let others = vec![ScId::DEFAULT, ScId::OUTSIDE];
            products.both_ways(zones.iter().copied().collect(), others);
        }
        for zones in with_nodes.values() {
            let peers = zones.iter().chain(&self.unchecked).copied();
            products.both_ways(zones.iter().copied().collect(), peers.collect());
        }
    }
}

/// The zones that a policy declares.
pub(super) fn declared(policy: &Compiled) -> impl Iterator<Item = ScId> {
    let contexts = policy.model.contexts.iter();
    contexts.flat_map(|context| {
        (context.scid.0..=context.last.0)
            .take(MAX_UNNAMED)
            .map(ScId)
    })
}

pub(super) struct Graph {
    /// In ascending order. The first account of each class stands for another account than the one that acts.
    pub(super) zones: Vec<ScId>,
    accounts: Accounts,
    /// The two lists of each product.
    pub(super) sides: Vec<Vec<Vertex>>,
    /// The sides to which each vertex may lead.
    after: Vec<Vec<Side>>,
    /// The sides that may lead to each vertex.
    pub(super) before: Vec<Vec<Side>>,
}

impl Graph {
    pub(super) fn of(policy: &Compiled, mut products: Products) -> Self {
        let accounts = *policy.meta.accounts();
        let mut zones = Vec::from_iter(declared(policy).chain([ScId::DEFAULT, ScId::OUTSIDE]));
        zones.extend(accounts.ranges().map(|range| range.first_zone));
        zones.sort_unstable();
        let named = products.0.iter().flat_map(|(lists, _)| lists).flatten();
        let undeclared = Vec::from_iter(named.filter(|zone| zones.binary_search(zone).is_err()));
        zones.extend(undeclared);
        zones.sort_unstable();
        zones.dedup();
        products.one_way(vec![ScId::DEFAULT], zones.clone());
        if policy.model.default_allow {
            products.one_way(zones.clone(), zones.clone());
        }
        let mut graph = Self {
            after: vec![Vec::new(); zones.len()],
            before: vec![Vec::new(); zones.len()],
            sides: Vec::new(),
            zones,
            accounts,
        };
        for (lists, is_mutual) in products.0 {
            if lists.iter().all(|list| !list.is_empty()) {
                let [sources, targets] = lists.map(|list| graph.add_side(&list));
                graph.connect(sources, targets);
                if is_mutual {
                    graph.connect(targets, sources);
                }
            }
        }
        graph
    }

    fn add_side(&mut self, zones: &[ScId]) -> Side {
        let mut vertices = Vec::from_iter(zones.iter().filter_map(|zone| self.vertex(*zone)));
        if !self.accounts.is_empty() {
            vertices.extend(zones.iter().filter_map(|zone| self.second_account(*zone)));
        }
        self.sides.push(vertices);
        self.sides.len() - 1
    }

    fn connect(&mut self, sources: Side, targets: Side) {
        for source in &self.sides[sources] {
            self.after[*source].push(targets);
        }
        for target in &self.sides[targets] {
            self.before[*target].push(sources);
        }
    }

    pub(super) fn vertex(&self, zone: ScId) -> Option<Vertex> {
        self.zones.binary_search(&zone).ok()
    }

    /// The class of an account, and any other zone itself.
    pub(super) fn class_of(&self, zone: ScId) -> ScId {
        self.accounts.class_of(zone)
    }

    /// The vertex that stands for another account of a class, if the class has several.
    pub(super) fn second_account(&self, class: ScId) -> Option<Vertex> {
        let range = self.accounts.class_or_range_of(class)?;
        self.vertex(range.first_zone).filter(|_| range.count > 1)
    }

    /// The vertices of some zones, without accounts.
    pub(super) fn own_vertices(&self, zones: &Zones) -> impl Iterator<Item = Vertex> {
        let within = zones.runs().iter().flat_map(|&(first, last)| {
            self.zones.partition_point(|zone| zone.0 < first)
                ..self.zones.partition_point(|zone| zone.0 <= last)
        });
        within.filter(|vertex| self.accounts.range_of(self.zones[*vertex]).is_none())
    }

    /// The vertices of some zones, where each account counts as its class.
    pub(super) fn vertices(&self, zones: &Zones) -> BTreeSet<Vertex> {
        let classes = self.accounts.ranges().filter(|range| {
            let accounts = Zones::of(vec![(range.first_zone.0, range.last_zone().0)]);
            !zones.intersection(&accounts).is_empty()
        });
        let classes = classes.filter_map(|range| self.vertex(range.class()));
        self.own_vertices(zones).chain(classes).collect()
    }

    /// The vertices that one may affect. Some may occur twice.
    pub(super) fn candidates(&self, from: Vertex) -> impl Iterator<Item = Vertex> {
        self.members(&self.after[from], from)
    }

    /// The vertices that may affect one. Some may occur twice.
    pub(super) fn predecessors(&self, to: Vertex) -> impl Iterator<Item = Vertex> {
        self.members(&self.before[to], to)
    }

    fn members(&self, sides: &[Side], except: Vertex) -> impl Iterator<Item = Vertex> {
        let vertices = sides.iter().flat_map(|side| &self.sides[*side]).copied();
        vertices.filter(move |vertex| *vertex != except)
    }
}
