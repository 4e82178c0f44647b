// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Learns `names` for the addresses that a zone has looked up, because those addresses change.

use std::collections::BTreeMap;

use dsi_engine::ScId;
use dsp_schema::analysis::{Grant, Question, When, Within};

use super::{
    learner::{Learner, united},
    occurrences::Occurrences,
};
use crate::event::denial::Denial;

/// The most names and ports that are proposed for one zone.
const MAX_ACCESSES: usize = 500;

/// For each zone, the rules with one name and one port that it needs.
#[derive(Default)]
pub(super) struct HostAccesses(BTreeMap<ScId, BTreeMap<(String, Grant), Occurrences>>);

impl Learner<'_> {
    /// Whether an event is about a UDP socket that was only connected to an address of a name, as resolvers do to sort
    /// them. A policy with names does not check that. Where it was enforced, no event shows the datagrams that would follow.
    pub(super) fn sorts_addresses(&self, event: &Denial) -> bool {
        (&*event.protocol, &*event.hook) == ("udp", "socket_connect")
            && event.host().is_some()
            && (!event.enforced || self.policy.policy().host_grants().next().is_some())
            && self.is_short
    }

    /// Whether the policy allows an access to an address of this name.
    pub(super) fn is_allowed_by_name(&self, question: &Question, name: &str) -> bool {
        let within = Within::of_hosts([name]);
        let answer = self
            .policy
            .answer_within(question, &When::default(), &within);
        answer.goes_ahead() && !answer.rests_on_a_staged_grant()
    }

    /// Records an access that needs a rule. Returns whether a rule with this name can allow it.
    pub(super) fn want_host(
        &mut self,
        question: &Question,
        name: &str,
        seen: &Occurrences,
    ) -> Result<bool, String> {
        let mut request = self.policy.narrowest(question);
        let Question::Permission { source, target, .. } = &mut request else {
            return Ok(false);
        };
        target.ports.take_if(|_| self.options.wider.any_port);
        let zone = source.scid;
        let Some(grant) = self.policy.grant_by_name(&request, name) else {
            return Ok(false);
        };
        let (wanted, key) = (
            self.hosts.0.entry(zone).or_default(),
            (name.to_owned(), grant),
        );
        if wanted.len() >= MAX_ACCESSES && !wanted.contains_key(&key) {
            return Err(format!(
                "limit of {MAX_ACCESSES} names reached for this zone; write a wildcard such as names=\"*.example.com\""
            ));
        }
        wanted.entry(key).or_default().add(seen);
        Ok(true)
    }

    /// The rules with names, each with its events. Names share a rule if they have the same ports.
    pub(super) fn host_rules(&mut self) -> Vec<(Grant, Occurrences)> {
        let mut rules = Vec::new();
        for wanted in std::mem::take(&mut self.hosts).0.into_values() {
            let mut by_name: BTreeMap<String, Vec<_>> = BTreeMap::new();
            for ((name, grant), seen) in wanted {
                by_name.entry(name).or_default().push((grant, seen));
            }
            let mut all = Vec::from_iter(by_name.into_values().flat_map(united));
            all.sort_by(|a, b| a.0.cmp(&b.0));
            rules.extend(united(all));
        }
        rules
    }
}
