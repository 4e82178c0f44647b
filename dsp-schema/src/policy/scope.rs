// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a rule covers beyond its [`RuleBody`], which is released and cannot grow.

use super::hosts::Hosts;
use super::members::Nodes;
use super::rule::{Place, RuleBody};
use super::sets::{Network, PortRange};
use dsi_engine::Mode;
use dsi_engine::image::NodeLimit;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The rules that have a [`Scope`], by their numbers.
pub type Scopes = BTreeMap<u32, Scope>;

/// The sets that a rule of the long form names, and the later attributes of the short form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Scope {
    /// The members of the set in its `<address>`, if there are several. The body has only the first.
    pub networks: Arc<[Network]>,
    /// The same for its `<port>`.
    pub ports: Arc<[PortRange]>,
    /// The `from_nodes` of an `<allow>` or a `<deny>`, or the `nodes` of a `<workload>`.
    pub source_nodes: Nodes,
    /// The `to_nodes` of an `<allow>` or a `<deny>`.
    pub target_nodes: Nodes,
    /// The `mode` of a `<zone>`.
    pub mode: Option<Mode>,
    /// The `names` of an `<allow>`, with its `to`.
    pub hosts: Option<Hosts>,
}

impl Scope {
    /// Whether the rule is limited to some nodes.
    pub fn is_limited(&self) -> bool {
        !self.source_nodes.is_any() || !self.target_nodes.is_any()
    }

    /// The image's records of the nodes of the rule with this number, in their order.
    pub(crate) fn node_limits(&self, rule: u32) -> impl Iterator<Item = NodeLimit> {
        let ends = [
            (NodeLimit::SOURCE, &self.source_nodes),
            (NodeLimit::TARGET, &self.target_nodes),
        ];
        // A SnID has 16 bits.
        let of = move |end, &(first, last): &(u32, u32)| {
            NodeLimit::new(rule, end, first as u16, last as u16)
        };
        ends.into_iter()
            .flat_map(move |(end, nodes)| nodes.runs().iter().map(move |run| of(end, run)))
    }

    /// The size in bytes of those records.
    pub(crate) fn bytes(&self) -> usize {
        (self.source_nodes.runs().len() + self.target_nodes.runs().len()) * NodeLimit::LEN
    }

    /// A piece of the rule without the nodes that the records of the whole rule stand for.
    pub(super) fn without_limits(&self, piece: &RuleBody) -> RuleBody {
        let mut piece = piece.clone();
        match &mut piece {
            RuleBody::NetworkPermission { ends, .. } => {
                if ends.source_nodes == self.source_nodes {
                    ends.source_nodes = Nodes::any();
                }
                if ends.target_nodes == self.target_nodes {
                    ends.target_nodes = Nodes::any();
                }
            }
            RuleBody::ProcessPermission { source_nodes, .. } => *source_nodes = Nodes::any(),
            _ => {}
        }
        piece
    }

    /// The lengths of the lists by which the rule's entries multiply.
    pub(crate) fn factors(&self) -> [u64; 2] {
        [self.networks.len(), self.ports.len()].map(|len| len.max(1) as u64)
    }

    /// Calls `each` with what one piece of the rule's body stands for.
    pub(super) fn expand(&self, piece: &RuleBody, mut each: impl FnMut(&RuleBody)) {
        if self.is_limited() {
            return each(&self.with_limits(piece));
        }
        match *piece {
            RuleBody::SocketLabel { protocol, new, .. } => {
                for &(first, last) in self.ports.iter() {
                    each(&RuleBody::SocketLabel {
                        protocol,
                        first,
                        last,
                        new,
                    });
                }
            }
            RuleBody::NetworkPermission {
                ref ends,
                place,
                permissions,
            } => {
                for network in members_or(&self.networks, place.and_then(|it| it.network)) {
                    for ports in members_or(&self.ports, place.and_then(|it| it.ports)) {
                        each(&RuleBody::NetworkPermission {
                            ends: ends.clone(),
                            place: Place::of(network, ports),
                            permissions,
                        });
                    }
                }
            }
            _ => each(piece),
        }
    }

    fn with_limits(&self, piece: &RuleBody) -> RuleBody {
        let (mut piece, from, to) = (piece.clone(), &self.source_nodes, &self.target_nodes);
        match &mut piece {
            RuleBody::NetworkPermission { ends, .. } => {
                (ends.source_nodes, ends.target_nodes) = (from.clone(), to.clone());
            }
            // The parser has checked that the lists of a rule with `unix` share a node.
            RuleBody::ProcessPermission { source_nodes, .. } => {
                *source_nodes = from.intersection(to).unwrap_or_else(|| from.clone());
            }
            _ => {}
        }
        piece
    }
}

/// The members of a set, or the body's own value if the rule names no set.
fn members_or<T: Copy>(members: &[T], own: Option<T>) -> impl Iterator<Item = Option<T>> {
    let own = members.is_empty().then_some(own);
    members.iter().copied().map(Some).chain(own)
}
