// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the attributes that limit an `<allow>` or a `<deny>` to some nodes: `from_nodes` and `to_nodes`.

use super::elements::Value;
use super::reader::Reader;
use crate::diagnostics::Problem;
use crate::policy::Nodes;
use crate::policy::{Access, Peers};
use roxmltree::Node;

impl Reader<'_> {
    pub(super) fn access_nodes(
        &mut self,
        node: Node<'_, '_>,
        access: &Access,
    ) -> Option<(Nodes, Nodes)> {
        let from = self.nodes_of_end(node, "from_nodes", &access.from);
        let to = self.nodes_of_end(node, "to_nodes", &access.to);
        let (from, to) = (from?, to?);
        if !access.traffic.unix.is_empty() && from.intersection(&to).is_none() {
            let list = self.attribute(node, "to_nodes")?;
            return self.bad_nodes(
                "an AF_UNIX socket connects processes of one node, but no node is in both lists",
                "move unix to a rule of its own",
                &list,
            );
        }
        Some((from, to))
    }

    /// The nodes of one end of a rule; any node without the attribute.
    fn nodes_of_end(
        &mut self,
        node: Node<'_, '_>,
        attribute: &'static str,
        end: &Peers,
    ) -> Option<Nodes> {
        let Some(list) = self.attribute(node, attribute) else {
            return Some(Nodes::any());
        };
        if end.has_outside() {
            return self.bad_nodes(
                &format!(
                    "{attribute} limits zones, but this end has peers outside, which are on no node"
                ),
                "give the peers outside a rule of their own, without this attribute",
                &list,
            );
        }
        if node.has_attribute("protocols") {
            return self.bad_nodes(
                &format!("a rule with protocols cannot have {attribute}, because their packets need no labels"),
                "move protocols to a rule of its own, and limit the zone's <workload> with nodes",
                &list,
            );
        }
        self.node_list(attribute, &list)
    }

    fn bad_nodes<T>(&mut self, message: &str, help: &str, list: &Value) -> Option<T> {
        let report = Problem::new("bad-nodes", message, help).at(list.span.clone());
        self.faults.push(report);
        None
    }
}
