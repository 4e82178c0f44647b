// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads `<allow>` and `<deny>`.

use super::elements::Value;
use super::reader::Reader;
use super::sets::Member;
use crate::diagnostics::Problem;
use crate::policy::{Access, Body, Defaults, PortRange, Traffic, is_socket_path};
use roxmltree::Node;

pub(super) const ATTRIBUTES: &[&str] = &[
    "from",
    "to",
    "tcp",
    "udp",
    "icmp",
    "unix",
    "id",
    "comment",
    "accept",
    "stage",
    "until",
    "phase",
    "encryption",
    "protocols",
    "from_nodes",
    "to_nodes",
    "names",
    "sctp",
    "kernel",
];

impl Reader<'_> {
    pub(super) fn access(&mut self, node: Node<'_, '_>) -> Option<Body> {
        self.children::<0>(node, &[], []);
        if let Some(list) = self.attribute(node, "kernel") {
            return self.kernel_rule(node, &list);
        }
        let [from, to] = ["from", "to"].map(|name| {
            let list = self.required_attribute(node, name)?;
            self.peers(name, &list)
        });
        let traffic = self.traffic(node);
        let mut access = Access {
            allow: node.tag_name().name() == "allow",
            from: from?,
            to: to?,
            traffic: traffic?,
            ..Access::default()
        };
        access.closes_all =
            self.defaults == Defaults::Safe && !access.allow && access.traffic.is_all();
        if access.from.zones.is_none() && access.to.zones.is_none() {
            return self.none(Problem::no_zone(), self.tag(node));
        }
        if let Some(unix) = node.attribute_node("unix")
            && (access.from.has_outside() || access.to.has_outside())
        {
            let message = "the rule combines unix sockets with peers outside the cluster";
            let help = "AF_UNIX sockets are local; write a separate rule for the peers outside";
            let problem = Problem::new("unix-outside", message, help);
            return self.none(problem, self.place(unix.range_qname()));
        }
        (access.from_nodes, access.to_nodes) = self.access_nodes(node, &access)?;
        access.names = self.hosts(node, &access)?;
        // A name opens a private network only if the rule lists it, even beside `outside`.
        if access.to.outside && !access.has_names() {
            access.to.networks.clear();
        }
        if access.from.outside {
            access.from.networks.clear();
        }
        Some(Body::Access(Box::new(access)))
    }

    fn traffic(&mut self, node: Node<'_, '_>) -> Option<Traffic> {
        let [tcp, udp, sctp] =
            ["tcp", "udp", "sctp"].map(|name| match self.attribute(node, name) {
                Some(list) => self.port_list(name, &list),
                None => Some(Vec::new()),
            });
        let echo = match self.attribute(node, "icmp") {
            Some(value) => self.keyword(&value, "icmp", &["echo"]).map(|_| true),
            None => Some(false),
        };
        let protocols = self.protocol_list(node);
        let mut unix = match self.attribute(node, "unix") {
            Some(list) => self.items("unix", &list, Self::socket_path)?,
            None => Vec::new(),
        };
        unix.sort_unstable();
        unix.dedup();
        Some(Traffic {
            tcp: tcp?,
            udp: udp?,
            sctp: sctp?,
            echo: echo?,
            unix,
            protocols: protocols?.into_iter().collect(),
        })
    }

    fn port_list(&mut self, attribute: &'static str, list: &Value) -> Option<Vec<PortRange>> {
        let items = self.items(attribute, list, |reader, item| {
            reader.members(item, Self::ports)
        })?;
        Some(PortRange::canonical(items.concat()))
    }

    fn socket_path(&mut self, value: &Value) -> Option<String> {
        if !is_socket_path(&value.text) {
            return self.bad_path(value, true);
        }
        let canonical = dsi_engine::unix::canonical(value.text.as_bytes());
        Some(String::from_utf8_lossy(canonical).into_owned())
    }
}
