// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the grants by host name, by binary search.

use super::super::host::HostId;
use super::super::ids::ScId;
use super::super::image::{HostGrant, Resolver};
use super::super::outside::Remote;
use super::{Finding, Policy};

impl<'a> Policy<'a> {
    /// The same policy, for a question about an address that has matched this pattern of the client's zone. Without this,
    /// no rule with `names` applies.
    #[inline(always)]
    pub fn named(self, host: HostId) -> Self {
        Self { host, ..self }
    }

    /// The grants by host name, in the order of their zones and patterns.
    pub fn host_grants(&self) -> impl Iterator<Item = HostGrant> + use<'a> {
        let section = self.meta.host_grants.within(self.bytes, 0);
        (0..section.len() / HostGrant::LEN).map(move |n| HostGrant::read(section, n))
    }

    /// Those of one zone and one pattern, or all of the zone for [`HostId::ANY`]. There are at most [`HostGrant::MAX_COUNT`].
    #[inline(always)]
    pub fn host_grants_of(
        &self,
        zone: ScId,
        host: HostId,
    ) -> impl Iterator<Item = HostGrant> + use<'a> {
        let section = self.meta.host_grants.within(self.bytes, 0);
        let zone = self.class_of(zone);
        let last = u64::from(zone.0) << 32 | u64::from(host.get());
        let first = match host {
            HostId::ANY => u64::from(zone.0) << 32,
            _ => last,
        };
        let count = section.len() / HostGrant::LEN;
        let (mut low, mut high) = (0, count);
        // An image has room for fewer than 2^21 records, so this takes at most 21 steps.
        while low < high {
            let middle = low.wrapping_add(high) / 2;
            if HostGrant::key_at(section, middle) < first {
                low = middle.wrapping_add(1);
            } else {
                high = middle;
            }
        }
        let places = (low..count).take_while(move |n| HostGrant::key_at(section, *n) <= last);
        places.map(move |n| HostGrant::read(section, n))
    }

    /// The pattern of a grant.
    pub fn host_pattern(&self, grant: &HostGrant) -> &'a [u8] {
        self.text(grant.pattern)
    }

    /// The policy's `resolvers`; none if it has no such attribute.
    pub fn resolvers(&self) -> impl Iterator<Item = Resolver> + use<'a> {
        let section = self.meta.resolvers.within(self.bytes, 0);
        (0..section.len() / Resolver::LEN).map(move |n| Resolver::read(section, n))
    }

    /// Whether the question is about a host name.
    #[inline(always)]
    pub(in super::super) fn is_named(&self) -> bool {
        self.host != HostId::NONE
    }

    /// Adds what the grants for that name say about a zone's traffic to an address.
    #[inline(never)]
    pub(in super::super) fn find_named(
        &self,
        zone: ScId,
        remote: &Remote,
        bits: u16,
        finding: &mut Finding,
    ) {
        for it in self.host_grants_of(zone, self.host) {
            let (first, last) = it.ports;
            if first <= remote.port && remote.port <= last && it.opens(remote.address) {
                finding.note(self, bits, it.allow, 0, it.rule);
                if finding.is_granted() {
                    return;
                }
            }
        }
    }
}
