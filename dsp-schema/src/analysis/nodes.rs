// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The nodes that rules are limited to, and the classes of nodes that have the same selectors.

use super::compiled::Compiled;
use super::partition::slices;
use super::set::Set;
use dsi_engine::image::{ContainerEntry, NodeLimit, WorkloadEntry};
use dsi_engine::{Image, Policy, SnId};

pub(super) fn every_node() -> Set {
    Set::range(1, u128::from(SnId::MAX))
}

/// The nodes that one end of a rule is limited to; `None` for any.
pub(super) fn limit(policy: &Policy<'_>, rule: u32, end: u32) -> Option<Set> {
    let ranges = policy.node_limits(rule, end);
    let nodes = Set::of(ranges.map(|it| (it.first.into(), it.last.into())).collect());
    (!nodes.is_empty()).then_some(nodes)
}

/// Splits `whole` into sets that none of the limits cuts, each with one of its nodes.
pub(super) fn split<'s>(whole: &Set, limits: impl Iterator<Item = &'s Set>) -> Vec<(SnId, Set)> {
    let class = |ranges| {
        let nodes = Set::of(ranges).intersection(whole);
        Some((SnId::from_u16(nodes.first()?.try_into().ok()?), nodes))
    };
    let mut classes = Vec::from_iter(slices(limits).into_values().filter_map(class));
    classes.sort_unstable();
    classes
}

/// The classes of nodes on which each of the policies has the same selectors, each with one of its nodes.
pub fn node_classes(policies: &[&Compiled]) -> Vec<(SnId, Set)> {
    let mut limits = Vec::new();
    for it in policies {
        let image = Image::from_validated(&it.image, it.meta);
        let workloads = image.entries::<WorkloadEntry>().map(|e| e.rule);
        let rules = workloads.chain(image.entries::<ContainerEntry>().map(|e| e.rule));
        limits.extend(rules.filter_map(|rule| limit(&it.policy(), rule, NodeLimit::SOURCE)));
    }
    limits.sort_unstable();
    limits.dedup();
    split(&every_node(), limits.iter())
}

impl Compiled {
    /// The image, with the selectors of a node.
    pub fn image_on(&self, node: SnId) -> Image<'_> {
        Image::from_validated(&self.image, self.meta).on(node)
    }

    /// The first result of `find` on `node`, or on any node if that is none.
    pub fn find_on<T>(&self, node: SnId, find: impl Fn(&Image<'_>) -> Option<T>) -> Option<T> {
        if !node.is_none() || !self.meta.has_node_limits() {
            return find(&self.image_on(node));
        }
        let mut classes = node_classes(&[self]).into_iter();
        classes.find_map(|(node, _)| find(&self.image_on(node)))
    }
}
