// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads an `<allow>` or a `<deny>` with the attribute `kernel`.

use super::elements::Value;
use super::reader::Reader;
use crate::diagnostics::Problem;
use crate::language::UNSELECTED;
use crate::policy::{Body, Defaults, KernelRight, KernelRule, Nodes, Zones};
use dsi_engine::{ScId, interface::Standing};
use roxmltree::Node;
use std::collections::BTreeSet;

/// The attributes that such a rule may have.
const ATTRIBUTES: &[&str] = &[
    "from",
    "from_nodes",
    "kernel",
    "id",
    "comment",
    "accept",
    "stage",
    "until",
    "phase",
];

impl Reader<'_> {
    pub(super) fn kernel_rule(&mut self, node: Node<'_, '_>, list: &Value) -> Option<Body> {
        let allow = node.tag_name().name() == "allow";
        if self.defaults == Defaults::Former {
            let message = "the attribute kernel needs the defaults of release 2.0";
            let help = "upgrade all servers and nodes, and apply it with --accept-new-defaults";
            let problem = Problem::new("former-defaults", message, help);
            self.fault(problem, list.span.clone());
        }
        let of_traffic = super::access::ATTRIBUTES.iter().copied();
        let mut of_traffic = of_traffic.filter(|it| !ATTRIBUTES.contains(it));
        if let Some(other) = of_traffic.find_map(|it| node.attribute_node(it)) {
            let message = format!("a rule with kernel cannot have {}", other.name());
            let help = "list the zones in from, and write a separate rule for their traffic";
            let problem = Problem::new("kernel-and-traffic", message, help);
            self.fault(problem, self.place(other.range_qname()));
        }
        let zones = self.required_attribute(node, "from");
        let zones = zones.and_then(|it| self.kernel_zones(&it, allow));
        let nodes = match self.attribute(node, "from_nodes") {
            Some(list) => self.node_list("from_nodes", &list),
            None => Some(Nodes::any()),
        };
        let rights = self.items("kernel", list, |reader, it| reader.kernel_right(it, allow));
        let (zones, rights) = (zones?, BTreeSet::from_iter(rights?));
        if !allow && zones.contains(ScId::DEFAULT) && rights.contains(&KernelRight::Unmediated) {
            let message = "default cannot be denied create_unmediated, because it needs none";
            let help = "deny the sockets by name, such as ipproto_other and af_packet";
            let problem = Problem::new("bad-kernel-rule", message, help);
            return self.none(problem, list.span.clone());
        }
        Some(Body::Kernel(Box::new(KernelRule {
            allow,
            zones,
            nodes: nodes?,
            rights,
        })))
    }

    /// Reads `from`. In a `<deny>`, `*` stands for every zone.
    fn kernel_zones(&mut self, list: &Value, allow: bool) -> Option<Zones> {
        let (message, help) = match list.text.trim() {
            "*" if allow => (
                "only a <deny> can cover all zones",
                "list the zones that need it, or a group of them",
            ),
            "*" if self.part != 0 => (
                "an included file cannot cover all zones",
                "list the file's own zones, or move the rule to the main document",
            ),
            "*" => {
                let unselected = self.declared.zones_of.get(UNSELECTED).map(Zones::runs);
                let runs = [self.declared.all().runs(), unselected.unwrap_or_default()];
                return Some(Zones::of(runs.concat()));
            }
            _ => match self.peers("from", list)? {
                peers if peers.has_outside() => (
                    "peers outside the cluster do not use a node's kernel",
                    "list only zones",
                ),
                peers => return peers.zones,
            },
        };
        let problem = Problem::new("bad-kernel-rule", message, help);
        self.none(problem, list.span.clone())
    }

    fn kernel_right(&mut self, value: &Value, allow: bool) -> Option<KernelRight> {
        let names = Vec::from_iter(KernelRight::all().map(KernelRight::name));
        let name = self.keyword(value, "kernel interface or permission", &names)?;
        let right = KernelRight::all().find(|it| it.name() == name)?;
        if allow
            && matches!(right, KernelRight::Interface(it) if it.standing() == Standing::IpProtocol)
        {
            let message = format!("only a <deny> can name {name}");
            let help = "allow the traffic with the attribute sctp or protocols, which includes the sockets";
            let problem = Problem::new("bad-kernel-rule", message, help);
            return self.none(problem, value.span.clone());
        }
        Some(right)
    }
}
