// SPDX-License-Identifier: GPL-2.0

//! Counts flows. Decides nothing. Any context.
//!
//! A TCP flow is counted at its SYN, and a UDP flow at its first datagram in each direction. The receiver's node counts
//! it, or the sender's if it leaves the cluster. Later packets take the fast path, until the next period invalidates the
//! caches: the flow is then recorded as still active, with a count of 0.

use crate::audit;
use crate::engine::counting::{Age, Seen};
use crate::engine::flow::tcp::Role;
use crate::engine::outside::Address;
use crate::engine::packet::{TCP, UDP};
use crate::engine::records::{FlowKey, Level, Verdict};
use crate::engine::{Decision, Flow, Peer, ScId};
use crate::state::records::{self, Ticket};
use crate::state::{levels, policy, sockets};
use crate::sys::sync::ptrmap::Held;
use core::net::IpAddr;

/// What has been counted, and has no state to say so: SYNs, and packets that were not delivered.
static ATTEMPTS: Seen<{ 1 << 13 }> = Seen::new();

/// Whether such a packet makes a new flow; `None` if that was recorded in this period. `detail` tells flows with the same
/// ends apart.
#[inline(always)]
pub(super) fn is_new_attempt(
    [source, target]: [ScId; 2],
    Address(high, low): Address,
    ports: u32,
    detail: u32,
) -> Option<bool> {
    let hash = records::hash(&[
        high,
        low,
        u64::from(source.0) << 32 | u64::from(target.0),
        u64::from(ports) << 32 | u64::from(detail),
    ]);
    match ATTEMPTS.touch(hash, records::period(), false).0 {
        Age::Unseen => Some(true),
        Age::Previous => Some(false),
        Age::Current => None,
    }
}

/// The same for a datagram of a flow, from this zone and with a verdict of this reason.
#[inline(always)]
pub(super) fn is_new_datagram_flow(
    flow: &sockets::Flow,
    is_inbound: bool,
    source: ScId,
    reason: u32,
) -> Option<bool> {
    flow.state.count(
        is_inbound,
        records::period(),
        ((source.0 ^ reason << 24).wrapping_mul(0x9E37_79B9) >> 16) as u16,
    )
}

/// Whether a TCP socket has opened its connection. `ports` has its own in the upper half. Of a connection that is older
/// than the module, the end with the higher port counts as the client.
#[inline(always)]
pub(super) fn is_client(role: Role, ports: u32) -> bool {
    role == Role::Active || role == Role::Unknown && ports >> 16 > ports & 0xFFFF
}

/// Records packets that belong to no flow with a state, if that is due.
#[cold]
pub(super) fn record_attempt(packets: &Packets<'_>, decision: Decision, held: &Held<'_>) {
    let Flow {
        protocol,
        sport,
        dport,
        ..
    } = *packets.flow;
    let (ports, detail) = (
        u32::from(sport) << 16 | u32::from(dport),
        decision.reason.number() << 8 | u32::from(protocol),
    );
    // A socket has no port before its first call that is allowed.
    let is_new = match protocol {
        TCP | UDP if sport == 0 => Some(true),
        _ => is_new_attempt(
            [packets.source.scid, packets.target.scid],
            Address::of(packets.remote),
            ports,
            detail,
        ),
    };
    if let Some(is_new) = is_new {
        packets.record(decision, is_new, held);
    }
}

/// Packets in one direction between two sockets.
pub(super) struct Packets<'a> {
    pub(super) source: Peer,
    pub(super) target: Peer,
    pub(super) flow: &'a Flow,
    /// The address of the end that is not on this node.
    pub(super) remote: IpAddr,
    pub(super) reply: bool,
    pub(super) multicast: bool,
}

impl<'a> Packets<'a> {
    /// Those that are checked before they reach a socket, or without a label.
    pub(super) fn in_transit(
        [source, target]: [Peer; 2],
        decision: Decision,
        flow: &'a Flow,
        multicast: bool,
    ) -> Self {
        let source = audit::proven(decision.reason, source);
        Self {
            source,
            target,
            flow,
            remote: if source == Peer::OUTSIDE {
                flow.saddr
            } else {
                flow.daddr
            },
            reply: false,
            multicast,
        }
    }

    /// Records their flow, and counts it if it is new. Returns where the same service's next flows are counted.
    pub(super) fn record(&self, decision: Decision, is_new: bool, held: &Held<'_>) -> Ticket {
        let verdict = match (decision.is_refusal(), decision.permit) {
            (false, _) => Verdict::Allowed,
            (true, true) => Verdict::WouldDeny,
            (true, false) => Verdict::Denied,
        };
        self.record_as(verdict, decision, is_new, held)
    }

    /// The same, with a verdict that is not the policy's.
    pub(super) fn record_as(
        &self,
        verdict: Verdict,
        decision: Decision,
        is_new: bool,
        held: &Held<'_>,
    ) -> Ticket {
        let level = levels::of([self.source.scid, self.target.scid]);
        if level
            < if verdict == Verdict::Allowed {
                Level::Flows
            } else {
                Level::Denied
            }
        {
            return Ticket::UNRECORDED;
        }
        let is_detailed = level == Level::Connections;
        let has_address =
            is_detailed || self.source == Peer::OUTSIDE || self.target == Peer::OUTSIDE;
        let Flow {
            protocol,
            sport,
            dport,
            ..
        } = *self.flow;
        let (client_port, port) = if self.reply {
            (dport, sport)
        } else {
            (sport, dport)
        };
        let key = FlowKey {
            source: self.source,
            target: self.target,
            protocol,
            port,
            client_port: if is_detailed { client_port } else { 0 },
            verdict,
            reason: decision.reason.number() as u8,
            rule: decision.rule,
            policy_version: policy::get(held).map_or(0, |policy| policy.meta().version()),
            reply: self.reply,
            multicast: self.multicast,
            address: if has_address {
                Address::of(self.remote)
            } else {
                Address(0, 0)
            },
        };
        let ticket = records::add_flow(&key, is_new, held);
        if has_address {
            Ticket::NONE
        } else {
            ticket
        }
    }
}
