// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The traffic between pods, as blocks in which a set of clients may reach a set of servers. Blocks may overlap, so
//! their number follows the rules and not the pairs of classes.

use std::collections::BTreeMap;

use super::{
    error::{Budget, ImportError},
    model::{Action, Bound, EGRESS, INGRESS, Rule},
    ports::{PortsId, Table},
    sets::{PairIndex, SetId, Sets},
};

/// What one class allows in one direction: ports with sets of peers. A peer has the ports of all sets that contain it.
pub(super) type Grants = BTreeMap<SetId, PortsId>;

/// The allowed ports, by clients and servers.
pub(super) type Blocks = BTreeMap<[SetId; 2], PortsId>;

pub(super) struct Algebra<'a> {
    pub sets: &'a mut Sets,
    pub table: &'a mut Table,
    pub budget: &'a mut Budget,
}

impl Algebra<'_> {
    /// Applies a rule for some peers and ports to the grants of the rules after it. `later` has those of the later tiers.
    pub(crate) fn apply(
        &mut self,
        rule: &Rule,
        matched: (SetId, PortsId),
        grants: &mut Grants,
        later: &Grants,
    ) -> Result<(), ImportError> {
        let (peers, ports) = matched;
        match (rule.action, rule.bound) {
            (Action::Allow, _) => self.add(grants, matched),
            (_, Bound::Narrow) => self.add_common(grants, matched, later),
            (_, Bound::Wide) => {
                for (set, open) in std::mem::take(grants) {
                    let (hit, lost) = self.common((set, open), matched)?;
                    if hit == SetId::EMPTY {
                        self.add(grants, (set, open))?;
                        continue;
                    }
                    let others = self.sets.difference(set, peers, self.budget)?;
                    self.add(grants, (others, open))?;
                    let rest = self.table.difference(open, ports, self.budget)?;
                    self.add(grants, (hit, rest))?;
                    if rule.action == Action::Pass {
                        self.add_common(grants, (hit, lost), later)?;
                    }
                }
                Ok(())
            }
        }
    }

    /// Removes the grants that add nothing to the one for `everyone`, and ping, which no rule between pods affects.
    pub(crate) fn simplify(
        &mut self,
        grants: Grants,
        everyone: SetId,
    ) -> Result<Grants, ImportError> {
        let general = grants.get(&everyone).copied().unwrap_or(PortsId::NONE);
        let mut simple = Grants::new();
        for (set, ports) in grants {
            let more = self.table.difference(ports, general, self.budget)?;
            if set == everyone || more != PortsId::NONE {
                let ports = self.table.ignoring_ping(ports);
                self.add(&mut simple, (set, ports))?;
            }
        }
        Ok(simple)
    }

    /// The ports that a class allows among its own pods.
    pub(crate) fn within(
        &mut self,
        class: usize,
        grants: &[Grants; 2],
    ) -> Result<PortsId, ImportError> {
        let mut sides = [PortsId::NONE; 2];
        for (side, grants) in sides.iter_mut().zip(grants) {
            for (set, ports) in grants {
                if self.sets.contains(*set, class) {
                    *side = self.table.union(*side, *ports, self.budget)?;
                }
            }
        }
        let both = self.table.intersection(sides[0], sides[1], self.budget)?;
        Ok(self.table.ignoring_ping(both))
    }

    /// The traffic that both ends allow, from the grants of each class and direction.
    pub(crate) fn join(&mut self, grants: &[[Grants; 2]]) -> Result<Blocks, ImportError> {
        let ingress = self.one_sided(grants, INGRESS);
        let egress = self.one_sided(grants, EGRESS);
        let ends = egress.iter().map(|(ends, _)| *ends);
        let mut index = PairIndex::of(ends.enumerate(), self.sets, self.budget)?;
        let mut blocks = Blocks::new();
        for (ends, ports) in ingress {
            for item in index.candidates(ends, self.sets, self.budget)? {
                let ([clients, servers], sent) = egress[item];
                let (clients, ports) = self.common((ends[0], ports), (clients, sent))?;
                if clients == SetId::EMPTY {
                    continue;
                }
                let servers = self.sets.intersection(ends[1], servers, self.budget)?;
                if servers != SetId::EMPTY {
                    self.budget.spend(Budget::ALLOCATION)?;
                    let known = blocks.entry([clients, servers]).or_insert(PortsId::NONE);
                    *known = self.table.union(*known, ports, self.budget)?;
                }
            }
        }
        Ok(blocks)
    }

    /// The blocks that one end allows: one for all classes that have the same grant.
    fn one_sided(
        &mut self,
        grants: &[[Grants; 2]],
        direction: usize,
    ) -> Vec<([SetId; 2], PortsId)> {
        let mut owners = BTreeMap::<_, Vec<usize>>::new();
        for (class, grants) in grants.iter().enumerate() {
            for (peers, ports) in &grants[direction] {
                owners.entry((*peers, *ports)).or_default().push(class);
            }
        }
        let block = |((peers, ports), owners)| match direction {
            INGRESS => ([peers, self.sets.add(owners)], ports),
            _ => ([self.sets.add(owners), peers], ports),
        };
        owners.into_iter().map(block).collect()
    }

    /// The classes and ports of both. There are no classes if there are no ports.
    fn common(
        &mut self,
        a: (SetId, PortsId),
        b: (SetId, PortsId),
    ) -> Result<(SetId, PortsId), ImportError> {
        let set = self.sets.intersection(a.0, b.0, self.budget)?;
        if set != SetId::EMPTY {
            let ports = self.table.intersection(a.1, b.1, self.budget)?;
            if ports != PortsId::NONE {
                return Ok((set, ports));
            }
        }
        Ok((SetId::EMPTY, PortsId::NONE))
    }

    /// Adds the part of `others` that is within `limit`.
    fn add_common(
        &mut self,
        grants: &mut Grants,
        limit: (SetId, PortsId),
        others: &Grants,
    ) -> Result<(), ImportError> {
        for (set, ports) in others {
            let common = self.common(limit, (*set, *ports))?;
            self.add(grants, common)?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        grants: &mut Grants,
        (set, ports): (SetId, PortsId),
    ) -> Result<(), ImportError> {
        self.budget.spend(3)?;
        if set != SetId::EMPTY && ports != PortsId::NONE {
            let known = grants.entry(set).or_insert(PortsId::NONE);
            *known = self.table.union(*known, ports, self.budget)?;
        }
        Ok(())
    }
}
