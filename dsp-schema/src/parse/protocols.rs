// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the attribute `protocols` of `<allow>` and `<deny>`.

use super::elements::Value;
use super::reader::Reader;
use super::values::{Numeral, numeral};
use crate::diagnostics::{Problem, nearest, shown};
use dsi_engine::protocols::{NAMED, from_name, is_nameable};
use roxmltree::Node;

impl Reader<'_> {
    /// The protocols that a rule lists; none if it lacks the attribute.
    pub(super) fn protocol_list(&mut self, node: Node<'_, '_>) -> Option<Vec<u8>> {
        let Some(list) = self.attribute(node, "protocols") else {
            return Some(Vec::new());
        };
        let encryption = self.attribute(node, "encryption");
        if let Some(value) = encryption.filter(|it| it.text.eq_ignore_ascii_case("required")) {
            let message = "a rule with protocols cannot require encryption, because their packets need no labels";
            let help = "move protocols to a rule of its own; for SCTP, list the ports with the attribute sctp";
            let problem = Problem::new("protocol-encryption", message, help);
            self.fault(problem, value.span);
        }
        self.items("protocols", &list, Self::protocol)
    }

    /// Reads the name or number of an IP protocol that a rule can name.
    pub(crate) fn protocol(&mut self, value: &Value) -> Option<u8> {
        let number = match (numeral(&value.text), &*value.text.to_ascii_lowercase()) {
            (Numeral::Number(number), _) => u8::try_from(number).ok(),
            (_, "icmp" | "icmpv6") => Some(1),
            (_, "tcp") => Some(6),
            (_, "udp") => Some(17),
            (_, name) => from_name(name),
        };
        let help = match number {
            Some(number) if is_nameable(number) => return Some(number),
            Some(1 | 58) => {
                "use icmp=\"echo\"; other ICMP needs the socket permission create_unmediated".into()
            }
            Some(6) => "list the ports with the attribute tcp".into(),
            Some(17) => "list the ports with the attribute udp".into(),
            Some(255) => {
                "with 255 a process can send any protocol; name the protocol that it sends".into()
            }
            Some(_) => "this is an IPv6 extension header; name the protocol that follows it".into(),
            None => {
                let names = Vec::from_iter(NAMED.iter().map(|(name, _)| *name));
                match nearest(&value.text, names.iter().copied()) {
                    Some(name) => format!("did you mean {name}?"),
                    None => format!(
                        "use a number from /etc/protocols, or one of {}",
                        names.join(", ")
                    ),
                }
            }
        };
        let message = match number {
            Some(_) => format!("protocols cannot name {}", shown(&value.text)),
            None => format!("unknown protocol '{}'", shown(&value.text)),
        };
        let problem = Problem::new("bad-protocol", message, help);
        self.fault(problem, value.span.clone());
        None
    }
}
