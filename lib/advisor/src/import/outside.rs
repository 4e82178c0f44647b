// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Expresses ordered rules for addresses and host names as allows and denies, which have no order.

use std::{collections::BTreeMap, ops::Range};

use ipnet::IpNet;

use super::{
    error::{Budget, ImportError},
    networks::{self, EVERYTHING},
    ports::{PortsId, Table},
};

/// The traffic of a class of pods with machines outside the cluster, in one direction.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Outside {
    /// The ports allowed with every address.
    pub anywhere: PortsId,
    /// The further ports that are allowed with some networks, and with some host names.
    pub networks: BTreeMap<IpNet, PortsId>,
    pub names: BTreeMap<String, PortsId>,
    /// The ports that are denied despite these.
    pub denied: BTreeMap<IpNet, PortsId>,
}

/// The networks that some rules name, each followed by those within it. A network's region is the part of it that is in
/// no smaller one, so a rule matches all of a region or none of it.
pub(super) struct Regions(Vec<IpNet>);

impl Regions {
    pub(crate) fn of<'a>(
        networks: impl Iterator<Item = &'a IpNet>,
        budget: &mut Budget,
    ) -> Result<Self, ImportError> {
        let mut all: Vec<_> = networks.copied().chain(EVERYTHING).collect();
        budget.spend(all.len() * Budget::ALLOCATION)?;
        all.sort_unstable();
        all.dedup();
        Ok(Self(all))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The regions within each of these networks.
    pub(crate) fn within(&self, networks: &[IpNet]) -> Vec<Range<usize>> {
        networks.iter().map(|it| self.span(it)).collect()
    }

    fn span(&self, network: &IpNet) -> Range<usize> {
        let start = self.0.partition_point(|it| it < network);
        start..start + self.0[start..].partition_point(|it| network.contains(it))
    }

    /// `by_address` has the allowed ports of each region. `by_name` has the same for the addresses of some host names.
    /// Also returns, for each item of `by_name`, whether the result allows less for it.
    pub(crate) fn express(
        &self,
        by_address: &[PortsId],
        by_name: &[(&[String], Vec<PortsId>)],
        table: &mut Table,
        budget: &mut Budget,
    ) -> Result<(Outside, Vec<bool>), ImportError> {
        let [v4, v6] = EVERYTHING.map(|it| self.span(&it).start);
        let mut outside = Outside {
            anywhere: table.intersection(by_address[v4], by_address[v6], budget)?,
            networks: BTreeMap::new(),
            names: BTreeMap::new(),
            denied: BTreeMap::new(),
        };
        let mut granted = Vec::new();
        for (names, allowed) in by_name {
            budget.spend(self.len() + names.len() * Budget::ALLOCATION)?;
            let [four, six] =
                [v4, v6].map(|it| table.difference(allowed[it], by_address[it], budget));
            let ports = table.union(four?, six?, budget)?;
            for name in *names {
                add(&mut outside.names, name.clone(), ports, table, budget)?;
            }
            granted.push(ports);
        }
        let (mut denied, mut is_cut) = (Vec::new(), vec![false; by_name.len()]);
        // The regions around the current one, each with the ports that it and those around it allow.
        let mut around: Vec<(usize, PortsId)> = Vec::new();
        let mut parents = Vec::new();
        for (index, network) in self.0.iter().enumerate() {
            while around
                .pop_if(|it| !self.0[it.0].contains(network))
                .is_some()
            {}
            let (own, inherited) = (
                by_address[index],
                around.last().map_or(outside.anywhere, |it| it.1),
            );
            add(
                &mut outside.networks,
                *network,
                table.difference(own, inherited, budget)?,
                table,
                budget,
            )?;
            let mut excess = table.difference(inherited, own, budget)?;
            for ((_, allowed), ports) in by_name.iter().zip(&granted) {
                let more = table.difference(*ports, allowed[index], budget)?;
                excess = table.union(excess, more, budget)?;
            }
            for (((_, allowed), ports), is_cut) in by_name.iter().zip(&granted).zip(&mut is_cut) {
                let open = table.union(own, *ports, budget)?;
                *is_cut |= table.difference(open, excess, budget)? != allowed[index];
            }
            denied.push(excess);
            parents.push(around.last().map(|it| it.0));
            around.push((index, table.union(inherited, own, budget)?));
        }
        for (index, network) in self.0.iter().enumerate() {
            let ports = denied[index];
            if ports == PortsId::NONE || parents[index].is_some_and(|it| denied[it] == ports) {
                continue;
            }
            // A deny overrides every allow, so it must leave out the smaller networks that need any of its ports.
            let mut exceptions = Vec::new();
            for inner in self.span(network) {
                if table.difference(ports, denied[inner], budget)? != PortsId::NONE {
                    exceptions.push(self.0[inner]);
                }
            }
            for piece in networks::without(&[*network], &exceptions, budget)? {
                add(&mut outside.denied, piece, ports, table, budget)?;
            }
        }
        Ok((outside, is_cut))
    }
}

fn add<K: Ord>(
    map: &mut BTreeMap<K, PortsId>,
    key: K,
    ports: PortsId,
    table: &mut Table,
    budget: &mut Budget,
) -> Result<(), ImportError> {
    if ports != PortsId::NONE {
        let known = map.entry(key).or_insert(PortsId::NONE);
        *known = table.union(*known, ports, budget)?;
    }
    Ok(())
}
