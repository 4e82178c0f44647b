// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Options that make learned rules wider than the events that they come from.

use std::net::IpAddr;

use dsp_schema::analysis::{Compiled, End, Question};

/// How much wider than the events the rules may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Widening {
    /// Leave the nodes out of the rules.
    pub any_node: bool,
    /// Leave the ports out of the rules.
    pub any_port: bool,
    /// Replace each IPv4 address with its network of this prefix length.
    pub ipv4: Option<u8>,
    /// Replace each IPv6 address with its network of this prefix length.
    pub ipv6: Option<u8>,
}

impl Widening {
    /// Widens a query to the access that its rule should allow.
    pub(super) fn of(self, question: &Question, policy: &Compiled) -> Question {
        let mut wider = policy.narrowest(question);
        if let Question::Permission { source, target, .. } = &mut wider {
            let asked = target.network;
            self.widen(source);
            self.widen(target);
            // No wider network opens a metadata service.
            if target.network != asked && policy.asks_for_metadata(question) {
                target.network = asked;
            }
        }
        wider
    }

    pub(super) fn widen(self, end: &mut End) {
        if self.any_node {
            end.node = dsi_engine::SnId::NONE;
        }
        if self.any_port {
            end.ports = None;
        }
        if let Some((address, bits)) = end.network {
            end.network = Some(match address {
                IpAddr::V4(v4) => {
                    let bits = self.ipv4.map_or(bits, |wider| wider.min(bits));
                    let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
                    (IpAddr::V4((v4.to_bits() & mask).into()), bits)
                }
                IpAddr::V6(v6) => {
                    let bits = self.ipv6.map_or(bits, |wider| wider.min(bits));
                    let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
                    (IpAddr::V6((v6.to_bits() & mask).into()), bits)
                }
            });
        }
    }

    pub(super) fn remarks(self) -> Vec<String> {
        let mut remarks = Vec::new();
        if self.any_node {
            remarks.push(
                "the rules name no node, so access seen on one node is allowed on all".to_owned(),
            );
        }
        if self.any_port {
            remarks.push("the rules name no port".to_owned());
        }
        for (family, bits) in [("IPv4", self.ipv4), ("IPv6", self.ipv6)] {
            if let Some(bits) = bits {
                remarks.push(format!(
                    "each {family} address is widened to its /{bits} network"
                ));
            }
        }
        remarks
    }
}
