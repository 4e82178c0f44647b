// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the nodes that a rule is limited to, by binary search.

use super::super::condition::CONDITIONAL;
use super::super::ids::{ScId, SnId};
use super::super::image::{
    BroadEntry, Entry, Lane, NetworkEntry, NodeLimit, PortEntry, SetId, Table,
};
use super::super::permission::Tuple;
use super::Policy;

impl<'a> Policy<'a> {
    /// The same policy, for the workload selectors of a node. Without this, no selector that names nodes matches.
    #[inline(always)]
    pub fn on(self, node: SnId) -> Self {
        self.between(node, node)
    }

    /// The same policy, for a question about a source and a target on these nodes.
    #[inline(always)]
    pub(in super::super) fn between(self, source: SnId, target: SnId) -> Self {
        Self {
            nodes: [source, target],
            ..self
        }
    }

    /// The ranges of nodes that one end of a rule is limited to, in ascending order; none if it may be on any node.
    pub fn node_limits(&self, rule: u32, end: u32) -> impl Iterator<Item = NodeLimit> + 'a {
        self.limits_reaching(rule, end, 0)
    }

    /// Whether a rule is limited to some nodes.
    pub fn has_node_limits(&self, rule: u32) -> bool {
        let is_limited = |end| self.node_limits(rule, end).next().is_some();
        is_limited(NodeLimit::SOURCE) || is_limited(NodeLimit::TARGET)
    }

    /// Whether a rule applies on the nodes that the question is about.
    pub fn applies_here(&self, rule: u32) -> bool {
        let admits = |end, node: SnId| {
            let mut ranges = self.limits_reaching(rule, end, node.get());
            ranges
                .next()
                .is_some_and(|it| u32::from(it.first) <= node.get())
                || self.node_limits(rule, end).next().is_none()
        };
        let [source, target] = self.nodes;
        admits(NodeLimit::SOURCE, source) && admits(NodeLimit::TARGET, target)
    }

    /// Writes the zones whose node matters to a permission between two zones into `room`, sorted, and returns their number.
    /// `None` if they do not fit, or take too long to list. Looks at all entries.
    pub fn zones_told_apart_by_node(&self, room: &mut [ScId]) -> Option<usize> {
        let networks = self.entries(&self.meta.networks).map(|it: NetworkEntry| {
            let tuple = Tuple {
                source: it.source,
                source_node: it.source_node,
                target: it.target,
                target_node: it.target_node,
            };
            (tuple, it.rule)
        });
        let ports = self.entries(&self.meta.ports);
        let all = networks.chain(ports.map(|it: PortEntry| (it.tuple(), it.rule)));
        let mut len = 0_usize;
        // Enough for both ends of every entry of a table. Broad entries can name the same zones far more often.
        let mut steps = 1_u32 << 23;
        let mut add = |zone: ScId| {
            steps = steps.checked_sub(1)?;
            if let Err(at) = room.get(..len)?.binary_search(&zone) {
                let mut moved = zone;
                for slot in room.get_mut(at..=len)? {
                    core::mem::swap(slot, &mut moved);
                }
                len = len.wrapping_add(1);
            }
            Some(())
        };
        let is_limited = |rule: u32, end| {
            rule & CONDITIONAL != 0 && self.node_limits(rule, end).next().is_some()
        };
        for (it, rule) in all.filter(|(it, _)| ![it.source, it.target].contains(&ScId::OUTSIDE)) {
            for (zone, node, end) in [
                (it.source, it.source_node, NodeLimit::SOURCE),
                (it.target, it.target_node, NodeLimit::TARGET),
            ] {
                if !node.is_none() || is_limited(rule, end) {
                    add(zone)?;
                }
            }
        }
        let has_nodes = |entry: &BroadEntry, is_source: bool| {
            let (nodes, end) = if is_source {
                (entry.source_nodes, NodeLimit::SOURCE)
            } else {
                (entry.target_nodes, NodeLimit::TARGET)
            };
            matches!(entry.lane, Lane::FROM_ZONES | Lane::TO_ZONES)
                && (nodes != SetId::ANY || is_limited(entry.rule, end))
        };
        let near = self.anchors();
        let near =
            near.filter(|anchor| has_nodes(&self.anchored(anchor), anchor.lane.is_of_source()));
        let far = self.broad_entries();
        let far = far.filter(|entry| has_nodes(entry, !entry.lane.is_of_source()));
        let far = far.flat_map(|entry| self.spans(entry.far).map(|span| span.numbers()));
        for (first, last) in near
            .map(|anchor| (anchor.first.0, anchor.last.0))
            .chain(far)
        {
            (first..=last).try_for_each(|zone| add(ScId(zone)))?;
        }
        Some(len)
    }

    fn entries<E: Entry>(&self, table: &Table) -> impl Iterator<Item = E> + 'a {
        let (bytes, start) = (self.bytes, table.entries as usize);
        (0..table.count as usize)
            .map(move |n| E::read(bytes, start.wrapping_add(n.wrapping_mul(E::LEN))))
    }

    /// Those of [`Self::node_limits`] that end at `node` or later.
    fn limits_reaching(
        &self,
        rule: u32,
        end: u32,
        node: u32,
    ) -> impl Iterator<Item = NodeLimit> + 'a {
        let section = self.meta.node_limits.within(self.bytes, 0);
        let (rule, count) = (rule & !CONDITIONAL, section.len() / NodeLimit::LEN);
        let (mut low, mut high) = (0, count);
        // An image has room for fewer than 2^23 records, so this takes at most 23 steps.
        while low < high {
            let middle = low.wrapping_add(high) / 2;
            let it = NodeLimit::read(section, middle);
            if (it.rule, it.end, u32::from(it.last)) < (rule, end, node) {
                low = middle.wrapping_add(1);
            } else {
                high = middle;
            }
        }
        let rest = (low..count).map(move |n| NodeLimit::read(section, n));
        rest.take_while(move |it| (it.rule, it.end) == (rule, end))
    }
}
