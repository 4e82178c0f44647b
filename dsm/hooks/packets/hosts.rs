// SPDX-License-Identifier: GPL-2.0

//! Applies the rules that name hosts. For an outside address, evaluates the policy once for each
//! host-name pattern that matches a DNS name which resolved to that address. Any context; RCU is
//! held.

use crate::engine::host::HostId;
use crate::engine::outside::Address;
use crate::engine::{Decision, Policy, ScId};
use crate::state::hosts;
use crate::state::networks::{self, Kind};
use crate::sys::sync::ptrmap::Held;

/// The address of a host outside the cluster, and the zone that communicates with it. Only that
/// zone's DNS lookups associate host names with the address.
#[derive(Clone, Copy)]
pub(in crate::hooks) struct Host {
    pub(in crate::hooks) zone: ScId,
    pub(in crate::hooks) address: Address,
    /// The host-name pattern that last allowed this traffic. It still applies after the DNS record
    /// for the address has expired.
    pub(in crate::hooks) remembered: HostId,
}

impl Host {
    /// One that no pattern has allowed yet.
    pub(super) fn new(zone: ScId, address: Address) -> Self {
        Self {
            zone,
            address,
            remembered: HostId::NONE,
        }
    }

    /// Tries each of the policy's host-name patterns, such as `*.example.com`, that matches this
    /// host. For each, calls `ask` with a view of the policy in which that pattern's rules apply.
    /// Returns the first result that is not `None`, with its pattern.
    #[inline(always)]
    pub(super) fn find<R>(
        self,
        policy: &Policy<'_>,
        held: &Held<'_>,
        ask: impl Fn(&Policy<'_>) -> Option<R>,
    ) -> Option<(R, HostId)> {
        let under = |pattern| ask(&policy.named(pattern)).map(|answer| (answer, pattern));
        Some(self.remembered)
            .filter(|it| *it != HostId::NONE)
            .and_then(under)
            .or_else(|| {
                let known = hosts::get(self.zone, self.address, held)?;
                let found = known
                    .patterns()
                    .filter(|it| *it != self.remembered)
                    .find_map(under)?;
                known.note_use();
                // Rules for host names apply only to outside hosts. Ignore the match if a node
                // claims the address as its own, even though the server has not accepted that
                // claim.
                Some(found).filter(|_| {
                    networks::owner(Kind::Unlisted, self.address.to_ip(), held).is_none()
                })
            })
    }

    /// Decides whether traffic with this host is allowed. Calls `ask` once for each of the policy's
    /// host-name patterns, such as `*.example.com`, that matches the host. Returns the first
    /// decision that allows the traffic, with its pattern, or else the decision for the address
    /// alone.
    #[inline(never)]
    pub(in crate::hooks) fn decide(
        self,
        policy: &Policy<'_>,
        held: &Held<'_>,
        ask: &dyn Fn(&Policy<'_>) -> Decision,
    ) -> (Decision, HostId) {
        self.find(policy, held, |policy| {
            Some(ask(policy)).filter(|it| !it.is_refusal())
        })
        .unwrap_or_else(|| (ask(policy), HostId::NONE))
    }
}
