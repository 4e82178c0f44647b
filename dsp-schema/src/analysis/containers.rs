// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the container selectors of two policies. Precedence does not depend on the order of rules, so policies with
//! the same selectors in the same zones place every container alike.

use super::change::{Change, ChangeKind};
use super::compiled::Compiled;
use super::set::Set;
use super::workloads::by_nodes;
use crate::policy::ContainerSelector;
use dsi_engine::image::ContainerEntry;
use dsi_engine::{ScId, SnId};
use std::collections::{BTreeMap, BTreeSet};

/// The zone and the rule of each selector on a node.
fn selectors(policy: &Compiled, node: SnId) -> BTreeMap<ContainerSelector, (ScId, u32)> {
    let image = policy.image_on(node);
    let entries = image.selectors::<ContainerEntry>();
    entries
        .map(|e| (image.selector(&e).into(), (e.zone, e.rule)))
        .collect()
}

/// The selectors that are added, removed, or moved to another zone, each with the nodes on which that happens.
pub fn container_changes(before: &Compiled, after: &Compiled) -> Vec<(Change, Set)> {
    by_nodes(before, after, |node| changes_on(before, after, node))
}

fn changes_on(before: &Compiled, after: &Compiled, node: SnId) -> Vec<Change> {
    let (old, new) = (selectors(before, node), selectors(after, node));
    let all: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let change = |selector: &ContainerSelector| {
        let [was, is] = [&old, &new].map(|policy| policy.get(selector).copied());
        let [before, after] = [was, is].map(|it| it.map(|(zone, _)| zone));
        (before != after).then(|| Change {
            what: ChangeKind::Container {
                selector: selector.clone(),
                before,
                after,
            },
            before: was.iter().map(|(_, rule)| *rule).collect(),
            after: is.iter().map(|(_, rule)| *rule).collect(),
        })
    };
    all.into_iter().filter_map(change).collect()
}
