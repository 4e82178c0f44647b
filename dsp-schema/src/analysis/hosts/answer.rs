// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Questions about the address of a host name, and the rule that would allow one.

use super::addresses::opened;
use crate::analysis::allow::{self, Traffic};
use crate::analysis::claims::Claim;
use crate::analysis::operation::Family;
use crate::analysis::space::ADDRESS;
use crate::analysis::{
    AccessRequest, Answer, Compiled, End, Grant, Operation, Point, Question, Set, Space, When,
    Within,
};
use dsi_engine::host::{HostId, covers, required_prefix};
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsi_engine::{Decision, Policy, ScId};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The patterns of a zone that some names match, and what the rules for those patterns claim.
#[derive(Default)]
pub(in crate::analysis) struct Matches<'p> {
    ids: BTreeSet<HostId>,
    pub(in crate::analysis) claims: Vec<&'p Claim>,
}

impl<'p> Matches<'p> {
    /// Those of the zone of an access to or from outside.
    pub(in crate::analysis) fn of(
        policy: &'p Compiled,
        access: &AccessRequest,
        names: &[impl AsRef<str>],
    ) -> Self {
        let zone = match (access.source, access.target) {
            (zone, ScId::OUTSIDE) | (ScId::OUTSIDE, zone) if !names.is_empty() => zone,
            _ => return Self::default(),
        };
        let matches = |it: &[u8]| {
            names
                .iter()
                .any(|name| covers(it, name.as_ref().as_bytes()))
        };
        let image = policy.policy();
        let grants = image.host_grants_of(zone, HostId::ANY);
        let grants = grants.filter(|it| matches(image.host_pattern(it)));
        let claims = (policy.host_claims).between(Family::Network, access.source, access.target);
        Self {
            ids: grants.map(|it| it.host).collect(),
            claims: claims
                .filter(|it| it.host().is_some_and(|it| matches(it.as_bytes())))
                .collect(),
        }
    }

    /// The addresses that the rules open for the names.
    pub(in crate::analysis) fn addresses(&self) -> Set {
        let sides = self.claims.iter().map(|it| it.sides[ADDRESS].clone());
        sides.flatten().collect()
    }

    /// Those of the rules that concern a question, or the public addresses if none does.
    pub(in crate::analysis) fn likely_addresses(&self, deed: Operation, asked: &Space) -> Set {
        let mut claims = self.claims.clone();
        claims.retain(|it| it.names(deed.bits()) && it.overlaps(asked));
        let addresses: Set = claims
            .iter()
            .filter_map(|it| it.sides[ADDRESS].clone())
            .collect();
        if addresses.is_empty() {
            opened(None)
        } else {
            addresses
        }
    }

    /// Asks as the kernel does: under each pattern, and then under none.
    pub(in crate::analysis) fn ask(
        &self,
        policy: &Policy<'_>,
        access: &AccessRequest,
        at: &Point,
        path: &str,
    ) -> Decision {
        let mut named = self.ids.iter().map(|id| access.ask(&policy.named(*id), at));
        let allowed = named.find(|it| !it.is_refusal());
        allowed.unwrap_or_else(|| access.ask_of_path(policy, at, path))
    }
}

impl Compiled {
    /// As [`Self::answer_within`]. A question about more than one address outside also gets the cases that rules with
    /// `names` allow, since a name can resolve to any of them.
    pub fn answer_for_any_host(&self, question: &Question, when: &When, within: &Within) -> Answer {
        let mut answer = self.answer_within(question, when, within);
        let (asked, addresses) = (&answer.asked, answer.asked.addresses());
        let is_one = addresses
            .first()
            .is_none_or(|it| *addresses == Set::one(it));
        let is_open = within.hosts.is_empty() && !is_one && !answer.goes_ahead();
        let Some((access, _)) = question.scope().filter(|_| is_open) else {
            return answer;
        };
        let claims = (self.host_claims).between(Family::Network, access.source, access.target);
        let patterns = Vec::from_iter(BTreeSet::from_iter(claims.filter_map(Claim::host)));
        if patterns.is_empty() {
            return answer;
        }
        let named = Matches::of(self, &access, &patterns);
        let public = opened(None).intersection(addresses);
        let cases = self.permission(access, asked.clone(), None, &named).cases;
        let cases = Vec::from_iter(cases.into_iter().filter_map(|mut case| {
            let hosts = self.names.hosts_of_rule(case.findings.last()?.rule);
            case.jobs.push(format!("at {}", hosts.join(", ")));
            if case.space.0[ADDRESS] == public {
                case.space.0[ADDRESS] = addresses.clone();
            }
            (case.is_allowed() && !hosts.is_empty()).then_some(case)
        }));
        if !cases.is_empty() {
            let others = answer.cases.iter_mut().filter(|it| !it.is_allowed());
            others.for_each(|it| it.jobs.push("without such a name".to_owned()));
        }
        answer.cases.splice(..0, cases);
        answer
    }

    /// The narrowest `<allow>` with `names` for a zone's access to an address of a host. `None` if no such rule can allow it.
    pub fn grant_by_name(&self, question: &Question, name: &str) -> Option<Grant> {
        let request = allow::narrowest(question)?;
        let Question::Permission {
            deed: Operation::Connection | Operation::Datagram,
            source,
            target:
                target @ End {
                    scid: ScId::OUTSIDE,
                    ..
                },
            ..
        } = request
        else {
            return None;
        };
        // A private address may change within its range.
        let network = match target.network.map(|(it, _)| Address::of(it)) {
            Some(address) => match required_prefix(address)? {
                0 => None,
                bits => Some(match address.first(bits).to_ip() {
                    first @ IpAddr::V4(_) => (first, bits - IPV4_PREFIX),
                    first => (first, bits),
                }),
            },
            None => None,
        };
        let traffic = Traffic::of(&request).named(crate::policy::host_pattern(name)?);
        self.allow(traffic, &source, &End { network, ..target })
            .ok()
    }

    /// The zones and networks in the policy's `resolvers`, as it spells them; none if it has no such attribute.
    pub(crate) fn resolvers(&self) -> Vec<String> {
        let resolvers = self.policy().resolvers();
        let spelt = resolvers.map(|it| match (it.zone, it.network.0.to_ip()) {
            (ScId::OUTSIDE, first) if it.network.1 == 128 => first.to_string(),
            (ScId::OUTSIDE, IpAddr::V4(first)) => format!("{first}/{}", it.network.1 - IPV4_PREFIX),
            (ScId::OUTSIDE, first) => format!("{first}/{}", it.network.1),
            (zone, _) => self.names.spell_context(zone.0),
        });
        spelt.collect()
    }
}
