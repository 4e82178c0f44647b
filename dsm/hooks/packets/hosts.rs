// SPDX-License-Identifier: GPL-2.0

//! Applies rules with host names: evaluates the policy once for each name pattern that an address
//! has resolved from. Any context; RCU is held.

use crate::engine::host::HostId;
use crate::engine::outside::Address;
use crate::engine::{Decision, Policy, ScId};
use crate::state::hosts;
use crate::state::networks::{self, Kind};
use crate::sys::sync::ptrmap::Held;

/// An outside host's address, with the zone whose DNS lookups give it names.
#[derive(Clone, Copy)]
pub(in crate::hooks) struct Host {
    pub(in crate::hooks) zone: ScId,
    pub(in crate::hooks) address: Address,
    /// The name pattern that allowed the flow before. It stays valid after the address has expired.
    pub(in crate::hooks) remembered: HostId,
}

impl Host {
    /// Calls `ask` for each name pattern of this host. Returns the first result that is not `None`,
    /// with its pattern.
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
                let found = hosts::patterns(self.zone, self.address, held)
                    .filter(|it| *it != self.remembered)
                    .find_map(under);
                // Names do not apply to an address that a node reports as its own, even if the
                // server has not accepted it.
                found.filter(|_| {
                    networks::owner(Kind::Unlisted, self.address.to_ip(), held).is_none()
                })
            })
    }

    /// Returns the decision of `ask` under the first name pattern that allows the flow, and that
    /// pattern. If none does, returns the decision for the bare address.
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
