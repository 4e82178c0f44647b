// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Sets of TCP, UDP and SCTP ports, with or without ping, and a table that numbers them.

use std::collections::HashMap;

use super::error::{Budget, ImportError};

/// The first and last port of a range.
pub(super) type Range = (u16, u16);

pub(super) const EVERY_PORT: Range = (1, u16::MAX);

/// The indexes of the protocols in [`Ports`]. Ping has either every port or none.
pub(super) const TCP: usize = 0;
pub(super) const UDP: usize = 1;
pub(super) const SCTP: usize = 2;
pub(super) const PING: usize = 3;
pub(super) const WITH_PORTS: [usize; 3] = [TCP, UDP, SCTP];

/// A set of ports: for each protocol, sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Ports(pub [Vec<Range>; 4]);

impl Ports {
    pub(crate) fn all() -> Self {
        Self::default().complement()
    }

    pub(crate) fn all_sctp() -> Self {
        Self::default().with(SCTP, vec![EVERY_PORT])
    }

    /// The same set with other ranges for one protocol.
    pub(crate) fn with(mut self, protocol: usize, ranges: Vec<Range>) -> Self {
        self.0[protocol] = ranges;
        self
    }

    /// The same set, with ping exactly if it has all of TCP and UDP.
    pub(crate) fn with_implied_ping(self) -> Self {
        let is_implied = self.0[TCP] == [EVERY_PORT] && self.0[UDP] == [EVERY_PORT];
        self.with(PING, Vec::from_iter(is_implied.then_some(EVERY_PORT)))
    }

    /// Whether the set has all that an `<allow>` without ports covers.
    pub(crate) fn has_all_but_sctp(&self) -> bool {
        [TCP, UDP, PING]
            .iter()
            .all(|it| self.0[*it] == [EVERY_PORT])
    }

    pub(crate) fn new(ranges: [Vec<Range>; 4]) -> Self {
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

    /// The number of ranges. One that SCTP shares with TCP needs no entry of its own, and does not count.
    pub(crate) fn ranges(&self) -> usize {
        let shared = self.0[SCTP]
            .iter()
            .filter(|it| self.0[TCP].binary_search(it).is_ok());
        self.0.iter().map(Vec::len).sum::<usize>() - shared.count()
    }

    pub(crate) fn complement(&self) -> Self {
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

    pub(crate) fn union(&self, other: &Self) -> Self {
        Self::new(
            [TCP, UDP, SCTP, PING]
                .map(|protocol| [&self.0[protocol][..], &other.0[protocol]].concat()),
        )
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        self.complement().union(other).complement()
    }

    /// The set of ports cut down to its first `most` ranges.
    pub(crate) fn truncated(&self, most: usize) -> Self {
        let [mut tcp, mut udp, mut sctp, _] = self.0.clone();
        tcp.truncate(most);
        udp.truncate(most - tcp.len());
        let mut room = tcp.len() + udp.len()..most;
        sctp.retain(|it| tcp.binary_search(it).is_ok() || room.next().is_some());
        Self([tcp, udp, sctp, Vec::new()])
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
    /// The results of [`Self::ignoring_ping`], by set.
    ignoring_ping: Vec<Option<PortsId>>,
}

impl Table {
    pub(crate) fn new() -> Self {
        let mut table = Self {
            sets: Vec::new(),
            ids: HashMap::new(),
            unions: HashMap::new(),
            ignoring_ping: Vec::new(),
        };
        table.add(Ports::default());
        table
    }

    pub(crate) fn get(&self, id: PortsId) -> &Ports {
        &self.sets[id.0 as usize]
    }

    /// Adds a set of ports and its complement to the table, under numbers that differ only in the lowest bit.
    pub(crate) fn add(&mut self, ports: Ports) -> PortsId {
        if let Some(id) = self.ids.get(&ports) {
            return *id;
        }
        let ids = [0, 1].map(|offset| PortsId(self.sets.len() as u32 + offset));
        let complement = ports.complement();
        for (id, set) in ids.into_iter().zip([ports, complement]) {
            self.ids.insert(set.clone(), id);
            self.sets.push(set);
            self.ignoring_ping.push(None);
        }
        ids[0]
    }

    pub(crate) fn complement(id: PortsId) -> PortsId {
        PortsId(id.0 ^ 1)
    }

    /// The set for peers with which no rule affects ping. It has ping only along with all of TCP and UDP, so that
    /// sets which mean the same are equal.
    pub(crate) fn ignoring_ping(&mut self, id: PortsId) -> PortsId {
        if let Some(known) = self.ignoring_ping[id.0 as usize] {
            return known;
        }
        let result = self.add(self.get(id).clone().with_implied_ping());
        *self.ignoring_ping[id.0 as usize].insert(result)
    }

    pub(crate) fn difference(
        &mut self,
        a: PortsId,
        b: PortsId,
        budget: &mut Budget,
    ) -> Result<PortsId, ImportError> {
        self.intersection(a, Self::complement(b), budget)
    }

    pub(crate) fn union(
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

    pub(crate) fn intersection(
        &mut self,
        a: PortsId,
        b: PortsId,
        budget: &mut Budget,
    ) -> Result<PortsId, ImportError> {
        let outside = self.union(Self::complement(a), Self::complement(b), budget)?;
        Ok(Self::complement(outside))
    }
}
