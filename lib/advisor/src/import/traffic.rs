// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The ports that the rules allow between the classes of pods, and between a class and everything else.

use std::ops::Range;

use super::{
    Gap, Remarks,
    blocks::{Algebra, Blocks, Grants},
    classes::Class,
    error::{Budget, ImportError},
    model::{Action, Bound, EGRESS, INGRESS, Input, Rule},
    named::Servers,
    outside::{Outside, Regions},
    ports::{PortsId, Table},
    sets::{SetId, Sets},
};

/// The traffic that a class of pods may exchange, in one direction, with peers that are not pods.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct External {
    pub nodes: PortsId,
    pub outside: Outside,
}

/// The classes and ports that a rule matches.
pub(super) struct Matched {
    pub subject: SetId,
    pub peers: Vec<SetId>,
    /// The ports at any of its servers.
    pub ports: PortsId,
    /// The servers, divided by their ports. Egress to what is no pod has [`Traffic::elsewhere`].
    servers: Vec<(SetId, PortsId)>,
}

pub(super) struct Traffic {
    pub table: Table,
    pub sets: Sets,
    /// The traffic with peers that are not pods, by class and direction.
    pub external: Vec<[External; 2]>,
    /// The traffic between pods.
    pub blocks: Blocks,
    /// The ports that the blocks allow among the pods of each class.
    pub within: Vec<PortsId>,
    /// What each rule matches.
    pub matched: Vec<Matched>,
    /// A set that stands for all peers that are not pods. Its member is the number after the last class.
    pub elsewhere: SetId,
}

impl Traffic {
    /// `members` and `sets` are those of [`Classes`](super::classes::Classes).
    pub(crate) fn of(
        input: &Input,
        classes: &[Class<'_>],
        members: &[[Vec<SetId>; 2]],
        mut sets: Sets,
        remarks: &mut Remarks,
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let everyone = sets.add((0..classes.len()).collect());
        let elsewhere = sets.add(vec![classes.len()]);
        let mut table = Table::new();
        let mut algebra = Algebra {
            sets: &mut sets,
            table: &mut table,
            budget,
        };
        let mut named = Servers::of(input, classes);
        let mut matched = Vec::new();
        let mut rules_of = vec![[Vec::new(), Vec::new()]; classes.len()];
        for (index, rule) in input.rules.iter().enumerate() {
            let members = |group: usize| &members[group][rule.bound as usize];
            let subject = (algebra.sets).union(members(rule.subject), algebra.budget)?;
            algebra.budget.spend(algebra.sets.get(subject).len() * 3)?;
            for class in algebra.sets.get(subject) {
                rules_of[*class][rule.direction].push(index);
            }
            let peers = match rule.peers.pods {
                _ if rule.peers.anyone => vec![everyone],
                Some(group) => members(group).clone(),
                None => Vec::new(),
            };
            let servers = match rule.direction {
                INGRESS => vec![subject],
                _ if rule.peers.has_addresses() => [&[elsewhere], &peers[..]].concat(),
                _ => peers.clone(),
            };
            let mut ports = algebra.table.add(rule.ports.clone());
            let servers = if rule.named.is_empty() {
                servers.into_iter().map(|set| (set, ports)).collect()
            } else {
                named.ports(rule, &servers, &mut algebra, remarks)?
            };
            for (_, own) in &servers {
                ports = algebra.table.union(ports, *own, algebra.budget)?;
            }
            matched.push(Matched {
                subject,
                peers,
                ports,
                servers,
            });
        }
        if input.rules.iter().any(|rule| !rule.named.is_empty()) {
            let note = "named ports have the numbers that the input's pods give them; import again when those change";
            remarks.notes.push(note.to_owned());
        }
        let mut overridden = vec![false; input.rules.len()];
        let mut external = Vec::new();
        let mut grants = Vec::new();
        let mut within = Vec::new();
        for (own, rules) in rules_of.iter().enumerate() {
            let mut evaluate = |direction: usize| {
                let mut evaluator = Evaluator {
                    input,
                    rules: &rules[direction],
                    matched: &matched,
                    own,
                    elsewhere: classes.len(),
                    direction,
                    algebra: &mut algebra,
                };
                let external = External {
                    nodes: evaluator.nodes()?,
                    outside: evaluator.outside(&mut overridden)?,
                };
                Ok::<_, ImportError>((evaluator.pods(everyone)?, external))
            };
            let (ingress, egress) = (evaluate(INGRESS)?, evaluate(EGRESS)?);
            external.push([ingress.1, egress.1]);
            grants.push([ingress.0, egress.0]);
            within.push(algebra.within(own, &grants[own])?);
        }
        let blocks = algebra.join(&grants)?;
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
        Ok(Self {
            table,
            sets,
            external,
            blocks,
            within,
            matched,
            elsewhere,
        })
    }

    /// The allowed ports, by client class and server class.
    pub(crate) fn matrix(&mut self, budget: &mut Budget) -> Result<Vec<Vec<PortsId>>, ImportError> {
        let mut matrix = vec![vec![PortsId::NONE; self.within.len()]; self.within.len()];
        for (ends, ports) in &self.blocks {
            let [clients, servers] = ends.map(|set| self.sets.get(set));
            budget.spend(clients.len() * servers.len())?;
            for client in clients {
                for server in servers {
                    let pair = &mut matrix[*client][*server];
                    let both = self.table.union(*pair, *ports, budget)?;
                    *pair = self.table.ignoring_ping(both);
                }
            }
        }
        Ok(matrix)
    }
}

/// Evaluates the rules of one class and direction.
///
/// The rules are applied from last to first, each overriding the result so far. A narrow rule only adds ports and a
/// wide one only removes them, so no port is allowed that the original rules might deny.
struct Evaluator<'a, 'b> {
    input: &'a Input,
    /// The rules, in their order.
    rules: &'a [usize],
    matched: &'a [Matched],
    own: usize,
    /// The member of [`Traffic::elsewhere`].
    elsewhere: usize,
    direction: usize,
    algebra: &'a mut Algebra<'b>,
}

impl<'a> Evaluator<'a, '_> {
    fn tiers_from_last(&self) -> impl Iterator<Item = &'a [usize]> + use<'a> {
        let all = &self.input.rules;
        let is_same = move |a: &usize, b: &usize| all[*a].rank.tier == all[*b].rank.tier;
        self.rules.chunk_by(is_same).rev()
    }

    /// The ports that a rule matches at one server.
    fn ports_at(&self, rule: usize, server: usize) -> PortsId {
        let mut parts = self.matched[rule].servers.iter();
        let part = parts.find(|(set, _)| self.algebra.sets.contains(*set, server));
        part.map_or(self.matched[rule].ports, |(_, ports)| *ports)
    }

    /// What the class allows with other pods. The other end must allow it too.
    fn pods(&mut self, everyone: SetId) -> Result<Grants, ImportError> {
        let mut grants = Grants::from([(everyone, PortsId::ALL)]);
        for tier in self.tiers_from_last() {
            let later = grants.clone();
            for &index in tier.iter().rev() {
                let matched = &self.matched[index];
                let mut parts = matched.servers.clone();
                if self.direction == INGRESS {
                    let ports = self.ports_at(index, self.own);
                    parts = matched.peers.iter().map(|set| (*set, ports)).collect();
                }
                parts.retain(|(set, _)| !self.algebra.sets.contains(*set, self.elsewhere));
                for part in parts {
                    (self.algebra).apply(&self.input.rules[index], part, &mut grants, &later)?;
                }
            }
        }
        self.algebra.simplify(grants, everyone)
    }

    fn nodes(&mut self) -> Result<PortsId, ImportError> {
        let allowed = self.allowed(1, |_, rule| {
            Vec::from_iter(rule.peers.nodes.then_some(0..1))
        })?;
        Ok(self.algebra.table.ignoring_ping(allowed[0]))
    }

    /// The traffic with machines outside. Marks the rules whose host names it cannot fully allow.
    fn outside(&mut self, overridden: &mut [bool]) -> Result<Outside, ImportError> {
        let all = &self.input.rules;
        let networks = self.rules.iter().flat_map(|it| &all[*it].peers.networks);
        let regions = Regions::of(networks, self.algebra.budget)?;
        let count = regions.len();
        let mut by_address = self.allowed(count, |_, rule| regions.within(&rule.peers.networks))?;
        if self.direction == INGRESS {
            (by_address.iter_mut()).for_each(|it| *it = self.algebra.table.ignoring_ping(*it));
        }
        let named = self
            .rules
            .iter()
            .filter(|it| !all[**it].peers.names.is_empty());
        let mut by_name = Vec::new();
        for &named in named.clone() {
            // A name may resolve to any address.
            let allowed = self.allowed(count, |index, rule| match index == named {
                true => std::iter::once(0..count).collect(),
                false => regions.within(&rule.peers.networks),
            })?;
            by_name.push((&all[named].peers.names[..], allowed));
        }
        let (outside, is_cut) = regions.express(
            &by_address,
            &by_name,
            self.algebra.table,
            self.algebra.budget,
        )?;
        named
            .zip(is_cut)
            .for_each(|(rule, is_cut)| overridden[*rule] |= is_cut);
        Ok(outside)
    }

    /// The allowed ports for each of `count` peers that are not pods. `matched` lists the peers of a rule.
    fn allowed(
        &mut self,
        count: usize,
        matched: impl Fn(usize, &Rule) -> Vec<Range<usize>>,
    ) -> Result<Vec<PortsId>, ImportError> {
        let server = match self.direction {
            INGRESS => self.own,
            _ => self.elsewhere,
        };
        let mut allowed = vec![PortsId::ALL; count];
        for tier in self.tiers_from_last() {
            let later = allowed.clone();
            for &index in tier.iter().rev() {
                let rule = &self.input.rules[index];
                let ports = self.ports_at(index, server);
                let Algebra { table, budget, .. } = &mut *self.algebra;
                budget.spend(1 + count / 64 + rule.peers.networks.len() * Budget::ALLOCATION)?;
                let peers = match rule.peers.anyone {
                    true if (rule.action, ports) == (Action::Deny, PortsId::ALL) => {
                        allowed.fill(PortsId::NONE);
                        continue;
                    }
                    true => std::iter::once(0..count).collect(),
                    false => matched(index, rule),
                };
                budget.spend(peers.iter().map(Range::len).sum())?;
                for peer in peers.into_iter().flatten() {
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
