// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The ports that the rules allow between each two classes of pods, and between a class and everything else.

use std::{collections::BTreeMap, ops::Range};

use super::{
    Gap, Remarks,
    classes::Class,
    error::{Budget, ImportError},
    model::{Action, Bound, EGRESS, INGRESS, Input, Rule},
    named::Servers,
    outside::{Outside, Regions},
    ports::{PortsId, Table},
};

/// The traffic that a class of pods may exchange, in one direction, with peers that are not pods.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct External {
    pub nodes: PortsId,
    pub outside: Outside,
}

pub(super) struct Traffic {
    pub table: Table,
    /// The traffic with peers that are not pods, by class and direction.
    pub external: Vec<[External; 2]>,
    /// The allowed ports, by client class and server class.
    pub between: Vec<Vec<PortsId>>,
    /// The ports of each rule, at any of its servers.
    pub rule_ports: Vec<PortsId>,
    /// The rules that apply to each group.
    pub rules_of: Vec<Vec<usize>>,
    /// The classes of each group.
    pub members: Vec<Vec<usize>>,
}

impl Traffic {
    pub(crate) fn of(
        input: &Input,
        classes: &[Class<'_>],
        remarks: &mut Remarks,
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let mut traffic = Self {
            table: Table::new(),
            external: Vec::new(),
            between: vec![vec![PortsId::ALL; classes.len()]; classes.len()],
            rule_ports: Vec::new(),
            rules_of: vec![Vec::new(); input.groups.len()],
            members: vec![Vec::new(); input.groups.len()],
        };
        for (index, class) in classes.iter().enumerate() {
            (class.groups.iter()).for_each(|group| traffic.members[*group].push(index));
        }
        let (servers, mut by_server) = (Servers::of(input, classes, budget)?, Vec::new());
        for (index, rule) in input.rules.iter().enumerate() {
            let (mut any, mut each) = (rule.ports.clone(), BTreeMap::new());
            if !rule.named.is_empty() {
                for (class, ports) in
                    servers.ports((input, &traffic.members), rule, remarks, budget)?
                {
                    any = any.union(&ports);
                    each.insert(class, traffic.table.add(ports));
                }
                let note = "named ports have the numbers that the input's pods give them; import again when those change";
                if !remarks.notes.iter().any(|it| it == note) {
                    remarks.notes.push(note.to_owned());
                }
            }
            by_server.push((traffic.table.add(rule.ports.clone()), each));
            traffic.rule_ports.push(traffic.table.add(any));
            traffic.rules_of[rule.subject].push(index);
        }
        let mut overridden = vec![false; input.rules.len()];
        for (index, class) in classes.iter().enumerate() {
            let mut restrict = |direction| {
                let rules = class.groups.iter().flat_map(|it| &traffic.rules_of[*it]);
                budget.spend(rules.clone().count() * 3)?;
                let rules = rules.filter(|it| input.rules[**it].direction == direction);
                let mut rules: Vec<_> = rules.copied().collect();
                rules.sort_unstable();
                let mut evaluator = Evaluator {
                    input,
                    rules: &rules,
                    ports: &by_server,
                    own: index,
                    direction,
                    table: &mut traffic.table,
                    budget,
                };
                Ok::<_, ImportError>(External {
                    nodes: evaluator.inside(&traffic.members, &mut traffic.between)?,
                    outside: evaluator.outside(&mut overridden)?,
                })
            };
            let external = [restrict(INGRESS)?, restrict(EGRESS)?];
            traffic.external.push(external);
        }
        for (rule, _) in input.rules.iter().zip(overridden).filter(|it| it.1) {
            remarks.not_expressed.push(Gap {
                code: "name-order",
                location: Some(rule.location.clone()),
                message: format!(
                    "{}: the host names are not allowed at addresses that a later rule denies",
                    input.policies[rule.policy]
                ),
                help: "if a name has such an address, allow the address itself",
            });
        }
        Ok(traffic)
    }
}

/// Evaluates the rules of one class and direction.
struct Evaluator<'a> {
    input: &'a Input,
    /// The rules, in their order.
    rules: &'a [usize],
    own: usize,
    direction: usize,
    /// Each rule's ports without the named ones, and with them for each class of servers.
    ports: &'a [(PortsId, BTreeMap<Option<usize>, PortsId>)],
    table: &'a mut Table,
    budget: &'a mut Budget,
}

impl Evaluator<'_> {
    /// Limits the class's traffic with other pods, which both ends must allow. Returns the ports allowed with nodes.
    fn inside(
        &mut self,
        members: &[Vec<usize>],
        between: &mut [Vec<PortsId>],
    ) -> Result<PortsId, ImportError> {
        if self.rules.is_empty() {
            return Ok(PortsId::ALL);
        }
        let (own, nodes) = (self.own, between.len());
        let allowed = self.allowed(nodes, nodes + 1, |_, rule| {
            let pods = rule.peers.pods.iter().flat_map(|group| &members[*group]);
            let peers = pods.copied().chain(rule.peers.nodes.then_some(nodes));
            peers.map(|peer| peer..peer + 1).collect()
        })?;
        for (peer, ports) in allowed[..nodes].iter().enumerate() {
            let pair = match self.direction {
                INGRESS => &mut between[peer][own],
                _ => &mut between[own][peer],
            };
            let ports = self.table.ignoring_ping(*ports);
            *pair = self.table.intersection(*pair, ports, self.budget)?;
        }
        Ok(self.table.ignoring_ping(allowed[nodes]))
    }

    /// The traffic with machines outside. Marks the rules whose host names it cannot fully allow.
    fn outside(&mut self, overridden: &mut [bool]) -> Result<Outside, ImportError> {
        let all = &self.input.rules;
        let networks = self.rules.iter().flat_map(|it| &all[*it].peers.networks);
        let regions = Regions::of(networks, self.budget)?;
        let count = regions.len();
        let mut by_address =
            self.allowed(0, count, |_, rule| regions.within(&rule.peers.networks))?;
        if self.direction == INGRESS {
            (by_address.iter_mut()).for_each(|it| *it = self.table.ignoring_ping(*it));
        }
        let named = self
            .rules
            .iter()
            .filter(|it| !all[**it].peers.names.is_empty());
        let mut by_name = Vec::new();
        for &named in named.clone() {
            // A name may resolve to any address.
            let allowed = self.allowed(0, count, |index, rule| match index == named {
                true => std::iter::once(0..count).collect(),
                false => regions.within(&rule.peers.networks),
            })?;
            by_name.push((&all[named].peers.names[..], allowed));
        }
        let (outside, is_cut) = regions.express(&by_address, &by_name, self.table, self.budget)?;
        named
            .zip(is_cut)
            .for_each(|(rule, is_cut)| overridden[*rule] |= is_cut);
        Ok(outside)
    }

    /// The allowed ports for each of `count` peers, of which the first are the `classes` of pods. `matched` lists the peers of a rule.
    ///
    /// The rules are applied from last to first, each overriding the result so far. A narrow rule only adds ports and a
    /// wide one only removes them, so no port is allowed that the original rules might deny.
    fn allowed(
        &mut self,
        classes: usize,
        count: usize,
        matched: impl Fn(usize, &Rule) -> Vec<Range<usize>>,
    ) -> Result<Vec<PortsId>, ImportError> {
        let (all, table, budget) = (&self.input.rules, &mut *self.table, &mut *self.budget);
        let mut allowed = vec![PortsId::ALL; count];
        for tier in self
            .rules
            .chunk_by(|a, b| all[*a].rank.tier == all[*b].rank.tier)
            .rev()
        {
            let later = allowed.clone();
            for &index in tier.iter().rev() {
                let (rule, (ports, by_server)) = (&all[index], &self.ports[index]);
                budget.spend(1 + count / 64 + rule.peers.networks.len() * Budget::ALLOCATION)?;
                let peers = match rule.peers.anyone {
                    true if (rule.action, *ports) == (Action::Deny, PortsId::ALL) => {
                        allowed.fill(PortsId::NONE);
                        continue;
                    }
                    true => std::iter::once(0..count).collect(),
                    false => matched(index, rule),
                };
                budget.spend(peers.iter().map(Range::len).sum())?;
                for peer in peers.into_iter().flatten() {
                    let server = match self.direction {
                        INGRESS => Some(self.own),
                        _ => (peer < classes).then_some(peer),
                    };
                    let ports = *by_server.get(&server).unwrap_or(ports);
                    let verdict = match rule.action {
                        Action::Allow => PortsId::ALL,
                        Action::Deny => PortsId::NONE,
                        Action::Pass => later[peer],
                    };
                    allowed[peer] = match rule.bound {
                        Bound::Narrow => {
                            let more = table.intersection(ports, verdict, budget)?;
                            table.union(allowed[peer], more, budget)?
                        }
                        Bound::Wide => {
                            let fewer = table.difference(ports, verdict, budget)?;
                            table.difference(allowed[peer], fewer, budget)?
                        }
                    };
                }
            }
        }
        Ok(allowed)
    }
}
