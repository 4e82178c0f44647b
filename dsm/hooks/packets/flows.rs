// SPDX-License-Identifier: GPL-2.0

//! Counts network flows for the statistics that the manager reports. Makes no access decision. Any
//! context.
//!
//! A TCP flow is counted at its SYN, and a UDP flow at its first datagram in each direction. The
//! receiver's node counts it, or the sender's node if the flow leaves the cluster. Later packets
//! are not counted. Cached verdicts expire once a minute, and the next packet then reports its flow
//! as still active, with a count of 0.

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

/// The hashes of the SYNs and undelivered packets that the flow statistics have recently counted.
/// Such packets have no connection state, so this table keeps their repeats from being counted
/// again.
static ATTEMPTS: Seen<{ 1 << 13 }> = Seen::new();

/// Decides how the flow statistics count a packet that belongs to no connection yet, such as a SYN.
/// Returns `Some(true)` for a new flow, `Some(false)` for one that continues from the previous
/// minute, and `None` for one already reported in this minute. `detail`, such as a sequence number,
/// distinguishes flows with the same addresses and ports.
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

/// Whether a datagram counts as a new flow in the statistics. Returns `None` if its flow was
/// already reported in the current one-minute period, with the same sending zone and verdict
/// reason.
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

/// Whether a TCP socket is the client of its connection. If `role` is unknown, as for a connection
/// opened before the module was loaded, guesses that the end with the higher port is the client.
/// `ports` has the local port in its upper 16 bits and the remote port in its lower 16.
#[inline(always)]
pub(super) fn is_client(role: Role, ports: u32) -> bool {
    role == Role::Active || role == Role::Unknown && ports >> 16 > ports & 0xFFFF
}

/// Adds a flow without connection state, such as a denied attempt, to the flow statistics. Repeats
/// within a one-minute period are ignored.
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
    // Count every attempt of an unbound socket as a new flow, because there is no source port by
    // which to recognize a repeat.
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

/// Describes one direction of a flow between two sockets, for the flow statistics that the manager
/// reports.
pub(super) struct Packets<'a> {
    pub(super) source: Peer,
    pub(super) target: Peer,
    pub(super) flow: &'a Flow,
    /// The address that the flow statistics show for the other end, such as that of an outside
    /// host.
    pub(super) remote: IpAddr,
    pub(super) reply: bool,
    pub(super) multicast: bool,
}

impl<'a> Packets<'a> {
    /// Describes a flow whose receiving socket is unknown, as for a forwarded packet, or whose
    /// protocol has no labels, such as VRRP. If `decision` shows that the sender's identity is
    /// unproven, the sender is recorded as `outside`.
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

    /// Adds the flow and the policy's verdict to the flow statistics, and increments the count if
    /// the flow is new. Returns a handle with which later flows to the same service can be counted
    /// without a lookup.
    pub(super) fn record(&self, decision: Decision, is_new: bool, held: &Held<'_>) -> Ticket {
        let verdict = match (decision.is_refusal(), decision.permit) {
            (false, _) => Verdict::Allowed,
            (true, true) => Verdict::WouldDeny,
            (true, false) => Verdict::Denied,
        };
        self.record_as(verdict, decision, is_new, held)
    }

    /// Adds the flow to the flow statistics with an explicit verdict, such as "port closed".
    /// Returns a handle with which later flows to the same service can be counted without a lookup.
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
        let is_detailed = level >= Level::Connections;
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
