// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which end of a flow is the server, where the ports do not show it: both are ephemeral ports, or neither is.
//!
//! In permissive mode both directions of a flow can be logged. Taking the second for a request would open the client's
//! port to the server.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use dsi_engine::ScId;

use super::occurrences::Occurrences;
use crate::event::{
    denial::Denial,
    query::{FIRST_EPHEMERAL, is_answer, is_request},
};

/// The maximum number of flows of unknown direction that the learner keeps until it has read all events.
pub(crate) const MAX_FLOWS: usize = 50_000;

/// A zone's ScID, with an address if the peer is outside.
type Peer = (u32, String);

/// A client's use of a server's port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Service {
    protocol: String,
    client: Peer,
    server: Peer,
    port: u32,
}

impl Service {
    /// The service that a packet uses if it is a request, and the service that it uses if it is a reply.
    fn of(event: &Denial) -> [Self; 2] {
        let peer = |scid: u32, address: &str| match ScId(scid) {
            ScId::OUTSIDE => (scid, address.to_owned()),
            _ => (scid, String::new()),
        };
        let source = peer(event.sscid, &event.source_address);
        let target = peer(event.tscid, &event.target_address);
        let service = |client: &Peer, server: &Peer, port| Self {
            protocol: event.protocol.clone(),
            client: client.clone(),
            server: server.clone(),
            port,
        };
        [
            service(&source, &target, event.target_port),
            service(&target, &source, event.source_port),
        ]
    }
}

/// The events of one direction of a flow.
pub struct Flow {
    /// The flow's earliest event.
    pub event: Denial,
    /// A summary of all the flow's events.
    pub seen: Occurrences,
    /// Whether the packets go from the server to the client.
    pub is_reply: bool,
    /// The flow's position in the input.
    number: usize,
}

/// Flows whose direction is not known yet. The key is the service (assuming a request), the source port, and the nodes.
#[derive(Default)]
pub(crate) struct Exchanges(BTreeMap<(Service, u32, [u32; 2]), Flow>);

impl Exchanges {
    /// Whether only other events can show if this event's packet is a request or a reply.
    pub(crate) fn is_ambiguous(event: &Denial) -> bool {
        let has_ports = event.source_port != 0 && event.target_port != 0;
        event.class == "network"
            && event.permission != "multicast"
            && has_ports
            && !is_answer(event)
            && !is_request(event)
    }

    /// Keeps an event until the direction of its flow is known; returns false if too many flows are kept already.
    pub(crate) fn keep(&mut self, event: &Denial) -> bool {
        let [service, _] = Service::of(event);
        let key = (service, event.source_port, [event.ssnid, event.tsnid]);
        let number = self.0.len();
        if number >= MAX_FLOWS && !self.0.contains_key(&key) {
            return false;
        }
        let flow = self.0.entry(key).or_insert_with(|| Flow {
            event: event.clone(),
            seen: Occurrences::default(),
            is_reply: false,
            number,
        });
        flow.event.time_unix_ns = flow.event.time_unix_ns.min(event.time_unix_ns);
        flow.seen.note(event);
        true
    }

    /// The flows with their directions. Of two opposite flows, the request is the one that a process was seen to
    /// open, or else the one to the port that more ephemeral ports use, or else the earlier one. Time comes last
    /// because the two events may be from different clocks.
    pub(crate) fn settle(self) -> Vec<Flow> {
        let mut clients: BTreeMap<Service, usize> = BTreeMap::new();
        for (service, port, _) in self.0.keys() {
            *clients.entry(service.clone()).or_default() += usize::from(*port >= FIRST_EPHEMERAL);
        }
        let mut flows: Vec<Flow> = self.0.into_values().collect();
        flows.sort_by_cached_key(|Flow { event, number, .. }| {
            let [service, _] = Service::of(event);
            let evidence = (
                event.hook == "socket_connect",
                clients.get(&service).copied(),
            );
            (Reverse(evidence), event.time_unix_ns, *number)
        });
        let mut served = BTreeSet::new();
        for flow in &mut flows {
            let [as_request, as_reply] = Service::of(&flow.event);
            flow.is_reply = !served.contains(&as_request) && served.contains(&as_reply);
            if !flow.is_reply {
                served.insert(as_request);
            }
        }
        flows
    }
}
