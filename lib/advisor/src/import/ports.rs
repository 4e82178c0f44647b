// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Sets of TCP and UDP ports, and a table that numbers them.

use std::collections::HashMap;

use super::error::{Budget, ImportError};

/// The first and last port of a range.
pub(super) type Range = (u16, u16);

pub(super) const EVERY_PORT: Range = (1, u16::MAX);

/// A set of ports: sorted ranges that neither overlap nor touch, first for TCP and then for UDP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Ports(pub [Vec<Range>; 2]);

impl Ports {
    pub fn all() -> Self {
        Self([vec![EVERY_PORT], vec![EVERY_PORT]])
    }

    pub fn new(ranges: [Vec<Range>; 2]) -> Self {
        Self(ranges.map(|mut ranges| {
            ranges.sort_unstable();
            ranges.dedup_by(|next, kept| {
                let touches = next.0 <= kept.1.saturating_add(1);
                if touches {
                    kept.1 = kept.1.max(next.1);
                }
                touches
            });
            ranges
        }))
    }

    pub fn ranges(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    pub fn complement(&self) -> Self {
        Self(self.0.each_ref().map(|ranges| {
            let mut gaps = Vec::new();
            let mut next = Some(1);
            for &(first, last) in ranges {
                gaps.extend(
                    next.filter(|&next| next < first)
                        .map(|next| (next, first - 1)),
                );
                next = last.checked_add(1);
            }
            gaps.extend(next.map(|next| (next, u16::MAX)));
            gaps
        }))
    }

    fn union(&self, other: &Self) -> Self {
        Self::new([0, 1].map(|protocol| [&self.0[protocol][..], &other.0[protocol]].concat()))
    }

    /// The set of ports cut down to its first `most` ranges.
    pub fn truncated(&self, most: usize) -> Self {
        let [mut tcp, mut udp] = self.0.clone();
        tcp.truncate(most);
        udp.truncate(most - tcp.len());
        Self([tcp, udp])
    }
}

/// A set of ports in a [`Table`]. Equal sets have equal numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PortsId(u32);

impl PortsId {
    pub const NONE: Self = Self(0);
    pub const ALL: Self = Self(1);
}

/// Millions of pairs of pods share a few sets of ports, so each operation on two sets is computed once.
pub(super) struct Table {
    sets: Vec<Ports>,
    ids: HashMap<Ports, PortsId>,
    unions: HashMap<(PortsId, PortsId), PortsId>,
}

impl Table {
    pub fn new() -> Self {
        let mut table = Self {
            sets: Vec::new(),
            ids: HashMap::new(),
            unions: HashMap::new(),
        };
        table.add(Ports::default());
        table
    }

    pub fn get(&self, id: PortsId) -> &Ports {
        &self.sets[id.0 as usize]
    }

    /// Adds a set of ports and its complement to the table, under numbers that differ only in the lowest bit.
    pub fn add(&mut self, ports: Ports) -> PortsId {
        if let Some(id) = self.ids.get(&ports) {
            return *id;
        }
        let ids = [0, 1].map(|offset| PortsId(self.sets.len() as u32 + offset));
        let complement = ports.complement();
        for (id, set) in ids.into_iter().zip([ports, complement]) {
            self.ids.insert(set.clone(), id);
            self.sets.push(set);
        }
        ids[0]
    }

    pub fn complement(id: PortsId) -> PortsId {
        PortsId(id.0 ^ 1)
    }

    pub fn union(
        &mut self,
        a: PortsId,
        b: PortsId,
        budget: &mut Budget,
    ) -> Result<PortsId, ImportError> {
        let (a, b) = (a.min(b), a.max(b));
        if a == PortsId::NONE || a == b {
            return Ok(b);
        }
        if a == PortsId::ALL {
            return Ok(a);
        }
        budget.spend(3)?;
        if let Some(id) = self.unions.get(&(a, b)) {
            return Ok(*id);
        }
        let ranges = self.get(a).ranges() + self.get(b).ranges();
        budget.spend(20 * Budget::ALLOCATION + 10 * ranges)?;
        let id = self.add(self.get(a).union(self.get(b)));
        self.unions.insert((a, b), id);
        Ok(id)
    }

    pub fn intersection(
        &mut self,
        a: PortsId,
        b: PortsId,
        budget: &mut Budget,
    ) -> Result<PortsId, ImportError> {
        let outside = self.union(Self::complement(a), Self::complement(b), budget)?;
        Ok(Self::complement(outside))
    }
}
