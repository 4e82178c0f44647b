// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The ports that NetworkPolicy allows between each two classes of pods, and between a class and everything else.

use std::collections::BTreeMap;

use ipnet::IpNet;

use super::{
    classes::Class,
    error::{Budget, ImportError},
    objects::Input,
    ports::{PortsId, Table},
    spec::{EGRESS, INGRESS},
};

/// The traffic that a class of pods may exchange, in one direction, with peers that are not pods.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct External {
    /// The ports allowed with every peer that is not a pod, nodes included.
    pub anyone: PortsId,
    /// The ports that are allowed with specific networks, in addition to those in `anyone`.
    pub networks: BTreeMap<IpNet, PortsId>,
}

pub(super) struct Traffic {
    pub table: Table,
    /// The traffic with peers that are not pods, by class and direction.
    pub external: Vec<[External; 2]>,
    /// The allowed ports, by client class and server class.
    pub between: Vec<Vec<PortsId>>,
    /// The ports of each NetworkPolicy rule.
    pub rule_ports: Vec<PortsId>,
    /// The rules of each NetworkPolicy.
    pub rules_of: Vec<Vec<usize>>,
    /// The classes that the selectors of each rule name as peers.
    pub peers: Vec<Vec<usize>>,
}

impl Traffic {
    pub fn of(
        input: &Input,
        classes: &[Class<'_>],
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let mut traffic = Self {
            table: Table::new(),
            external: Vec::new(),
            between: vec![vec![PortsId::ALL; classes.len()]; classes.len()],
            rule_ports: Vec::new(),
            rules_of: vec![Vec::new(); input.policies.len()],
            peers: vec![Vec::new(); input.rules.len()],
        };
        for (index, rule) in input.rules.iter().enumerate() {
            traffic
                .rule_ports
                .push(traffic.table.add(rule.ports.clone()));
            traffic.rules_of[rule.policy].push(index);
        }
        for (index, class) in classes.iter().enumerate() {
            class
                .peer_of
                .iter()
                .for_each(|rule| traffic.peers[*rule].push(index));
        }
        for (index, class) in classes.iter().enumerate() {
            let mut restrict = |direction| traffic.restrict(input, index, class, direction, budget);
            let external = [restrict(INGRESS)?, restrict(EGRESS)?];
            traffic.external.push(external);
        }
        Ok(traffic)
    }

    /// Limits the traffic of a class of pods, in one direction, to what any of its rules allows. A connection must be
    /// allowed at both ends.
    fn restrict(
        &mut self,
        input: &Input,
        own: usize,
        class: &Class<'_>,
        direction: usize,
        budget: &mut Budget,
    ) -> Result<External, ImportError> {
        let mut networks = BTreeMap::new();
        if !(class.policies.iter()).any(|policy| input.policies[*policy].isolates[direction]) {
            let anyone = PortsId::ALL;
            return Ok(External { anyone, networks });
        }
        let table = &mut self.table;
        let mut anyone = PortsId::NONE;
        let mut pods = vec![PortsId::NONE; self.between.len()];
        for &index in class
            .policies
            .iter()
            .flat_map(|policy| &self.rules_of[*policy])
        {
            let (rule, ports) = (&input.rules[index], self.rule_ports[index]);
            budget.spend(1 + self.peers[index].len() + rule.networks.len() * Budget::ALLOCATION)?;
            if rule.direction != direction {
                continue;
            }
            if rule.anyone {
                anyone = table.union(anyone, ports, budget)?;
            }
            for &peer in &self.peers[index] {
                pods[peer] = table.union(pods[peer], ports, budget)?;
            }
            for network in &rule.networks {
                let known = networks.entry(*network).or_insert(PortsId::NONE);
                *known = table.union(*known, ports, budget)?;
            }
        }
        for (peer, ports) in pods.into_iter().enumerate() {
            let allowed = table.union(ports, anyone, budget)?;
            let pair = match direction {
                INGRESS => &mut self.between[peer][own],
                _ => &mut self.between[own][peer],
            };
            *pair = table.intersection(*pair, allowed, budget)?;
        }
        for ports in networks.values_mut() {
            *ports = table.intersection(*ports, Table::complement(anyone), budget)?;
        }
        networks.retain(|_, ports| *ports != PortsId::NONE);
        Ok(External { anyone, networks })
    }
}
