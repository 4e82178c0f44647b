// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the policies from which a rule comes, for its comment.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::{
    Zone,
    error::{Budget, ImportError},
    model::{Action, EGRESS, INGRESS, Input},
    networks,
    ports::PortsId,
    rules::{Access, Peer},
    sets::{PairIndex, SetId},
    some_of,
    traffic::Traffic,
};

pub(super) struct Origins<'a> {
    input: &'a Input,
    zones: &'a [Zone],
    /// The rules of each direction, by their subjects and peers.
    rules: [PairIndex; 2],
}

impl<'a> Origins<'a> {
    pub(crate) fn of(
        input: &'a Input,
        zones: &'a [Zone],
        traffic: &Traffic,
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let mut items = [Vec::new(), Vec::new()];
        for (index, (rule, matched)) in input.rules.iter().zip(&traffic.matched).enumerate() {
            let has_others = rule.peers.has_addresses() || !rule.peers.names.is_empty();
            let others = has_others.then_some(&traffic.elsewhere);
            let peers = matched.peers.iter().chain(others);
            if !rule.rank.is_last {
                items[rule.direction].extend(peers.map(|set| (index, [matched.subject, *set])));
            }
        }
        let [ingress, egress] = items.map(|items| PairIndex::of(items, &traffic.sets, budget));
        Ok(Self {
            input,
            zones,
            rules: [ingress?, egress?],
        })
    }

    /// The policies with a rule that has this action for some of the traffic of `access`.
    pub(crate) fn policies(
        &mut self,
        access: &Access,
        action: Action,
        traffic: &mut Traffic,
        budget: &mut Budget,
    ) -> Result<String, ImportError> {
        budget.spend((access.from.len() + access.to.len()) * 5)?;
        let ports = traffic.table.add(access.ports.clone());
        let elsewhere = traffic.sets.get(traffic.elsewhere).to_vec();
        let [clients, servers] = [&access.from, &access.to].map(|peers| {
            let classes = peers.iter().flat_map(|peer| match peer {
                Peer::Zone(zone) => &self.zones[*zone].classes,
                _ => &elsewhere,
            });
            traffic.sets.add(classes.copied().collect())
        });
        let mut names = BTreeSet::new();
        for (direction, own, others, peers) in [
            (INGRESS, servers, clients, &access.from),
            (EGRESS, clients, servers, &access.to),
        ] {
            let addresses = peers.iter().flat_map(|peer| match peer {
                Peer::Network(network) => std::slice::from_ref(network),
                Peer::Outside => &networks::EVERYTHING,
                _ => &[],
            });
            let addresses: BTreeSet<IpNet> = addresses.copied().collect();
            let has_network = |network: &IpNet| {
                let first = addresses.range(network..).next();
                first.is_some_and(|first| network.contains(first))
            };
            for index in self.rules[direction].candidates([own, others], &traffic.sets, budget)? {
                let rule = &self.input.rules[index];
                let matched = &traffic.matched[index];
                if rule.action != action
                    || traffic.table.intersection(matched.ports, ports, budget)? == PortsId::NONE
                    || traffic.sets.intersection(matched.subject, own, budget)? == SetId::EMPTY
                {
                    continue;
                }
                budget.spend(rule.peers.networks.len() + rule.peers.names.len())?;
                let mut has_peer =
                    (rule.peers.names.iter()).any(|name| access.names.binary_search(name).is_ok());
                if access.names.is_empty() {
                    has_peer = rule.peers.anyone
                        || rule.peers.nodes && peers.binary_search(&Peer::Default).is_ok()
                        || rule.peers.networks.iter().any(has_network);
                    for set in &matched.peers {
                        has_peer |=
                            traffic.sets.intersection(*set, others, budget)? != SetId::EMPTY;
                    }
                }
                if has_peer {
                    names.insert(&self.input.policies[rule.policy]);
                }
            }
        }
        Ok(some_of(names))
    }
}
