// SPDX-License-Identifier: GPL-2.0

//! Rules by host name: asks the policy under the patterns that an address has matched. Any context; RCU is held.

use crate::engine::host::HostId;
use crate::engine::outside::Address;
use crate::engine::{Decision, Policy, ScId};
use crate::state::hosts;
use crate::state::networks::{self, Kind};
use crate::sys::sync::ptrmap::Held;

/// A machine outside, as a zone knows it.
#[derive(Clone, Copy)]
pub(in crate::hooks) struct Host {
    pub(in crate::hooks) zone: ScId,
    pub(in crate::hooks) address: Address,
    /// The pattern by which the flow was allowed before. It counts even if the address has expired.
    pub(in crate::hooks) remembered: HostId,
}

impl Host {
    /// The first answer of `ask` under one of its patterns that is no refusal, and that pattern.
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
                // A node has this address, although the server has not accepted it.
                found.filter(|_| {
                    networks::owner(Kind::Unlisted, self.address.to_ip(), held).is_none()
                })
            })
    }

    /// The decision of `ask` under the pattern that allows it, or else under none.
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
