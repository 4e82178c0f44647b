// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of the attribute `protocols` of `<allow>` and `<deny>`.

use super::declarations::Dsp;
use super::members::join;
use super::rule::{Rule, RuleBody};
use super::short_form::{Access, Traffic};
use dsi_engine::protocols::name_of;
use std::collections::{BTreeMap, BTreeSet};

/// The rules that have `protocols`, by their numbers. Each is also in [`Dsp::rules`], with its conditions and its other
/// traffic. If it has no other traffic, its ends there are empty, so that it covers nothing.
pub type ProtocolRules = BTreeMap<u32, ProtocolRule>;

/// An `<allow>` or `<deny>` with `protocols`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProtocolRule {
    /// The rule's other attributes, as they were written.
    pub access: Access,
    /// The numbers of the IP protocols.
    pub protocols: BTreeSet<u8>,
}

impl ProtocolRule {
    /// Whether the rule covers nothing but its protocols.
    pub fn is_alone(&self) -> bool {
        self.access.traffic.is_all()
    }
}

/// The name of a protocol in the policy language, or else its number.
pub fn spell_protocol(protocol: u8) -> String {
    name_of(protocol).map_or_else(|| protocol.to_string(), str::to_owned)
}

/// A policy with only the rules for protocols, and with each protocol written as a TCP port. Size, delegation and
/// consent are the same for both, so the code for ports handles them.
pub(crate) fn as_ports(dsp: &Dsp, protocols: &ProtocolRules) -> Dsp {
    let rules = protocols.iter().filter_map(|(id, written)| {
        let numbers = written.protocols.iter().map(|it| u32::from(*it));
        let ranges = join(numbers.map(|it| (it, it)).collect()).into_iter();
        let traffic = Traffic {
            // The bounds are protocols, which have 8 bits.
            tcp: ranges.map(|(a, b)| (a as u16, b as u16)).collect(),
            ..Traffic::default()
        };
        let body = RuleBody::Access(Box::new(Access {
            traffic,
            ..written.access.clone()
        }));
        let rule = dsp.rules.get(*id as usize - 1)?.clone();
        Some(Rule { body, ..rule })
    });
    Dsp {
        contexts: dsp.contexts.clone(),
        parts: dsp.parts.clone(),
        rules: rules.collect(),
        ..Dsp::unread(dsp.source_sha256)
    }
}
