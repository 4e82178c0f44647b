// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the nodes that a rule is limited to, by binary search.

use super::super::condition::CONDITIONAL;
use super::super::ids::SnId;
use super::super::image::NodeLimit;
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
