// SPDX-License-Identifier: GPL-2.0

//! Decides whether an SCTP socket may receive a packet, and records the peer of a new association.

use super::association::{self, far_end};
use crate::counters::{self, Event};
use crate::engine::flow::tcp::Role;
use crate::engine::packet::chunk::Chunk;
use crate::engine::protocols::Opener;
use crate::engine::{Decision, Peer, Reason, ScId};
use crate::hooks::packets::flows::{self, Packets};
use crate::hooks::packets::sender::Sender;
use crate::hooks::packets::{blocked, incoming, plaintext, unanswered, unmapped};
use crate::hooks::{allows_all, refuse, Refused, Verdict};
use crate::state::associations::{self, Association, Key};
use crate::state::paths::{Path, Way};
use crate::state::{self, nodes, policy, sockets};
use crate::sys::net::SockRef;
use crate::sys::packet::{Incoming, Packet};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;

/// Decides whether an SCTP socket may receive this packet.
#[inline(always)]
pub(crate) fn check_incoming(
    sock: SockRef<'_>,
    incoming: &Incoming<'_>,
    held: &Held<'_>,
) -> Verdict {
    let (generation, packet, owner) = (
        state::generation(),
        incoming.packet(),
        super::owner(sock, held),
    );
    let way = match transit::is_encrypting() && incoming.is_plaintext() {
        true => Way::InPlaintext,
        false => Way::In,
    };
    let path = Path::of(generation, owner.unwrap_or(ScId::OUTSIDE), way, &packet);
    match path.label().zip(packet.label_words()) {
        Some(([a, b, c], [x, y, z])) if (a ^ x) | (b ^ y) | (c ^ z) == 0 => {
            counters::add(match a {
                0 => Event::InUnlabelled,
                _ => Event::InLabelled,
            });
            Ok(())
        }
        _ if allows_all(generation) => Ok(()),
        _ => check_in_full(sock, incoming, &path, held),
    }
}

#[inline(never)]
fn check_in_full(
    sock: SockRef<'_>,
    incoming: &Incoming<'_>,
    path: &Path,
    held: &Held<'_>,
) -> Verdict {
    let packet = &incoming.packet();
    if let Some(verdict) = blocked::check_incoming(sock, packet, held) {
        return verdict;
    }
    let chunk = packet.first_chunk();
    let Some(arrival) = Arrival::of(sock, incoming, packet, held) else {
        // SCTP gives the packets for closed ports to a socket of the kernel.
        if chunk == Chunk::Init && sock.port() != packet.dport() {
            unanswered::count(packet, false, held);
        }
        return Ok(());
    };
    if arrival.only_closes(chunk) {
        counters::add(Event::InKernel);
        return Ok(());
    }
    let role = arrival.known.map_or(chunk.receiver(), |known| known.role);
    let mut decision = arrival.evaluate(role);
    let is_accepted = decision.permit && arrival.sender.fault.is_none();
    let is_running = arrival.known.is_some() || chunk.receiver() == Role::Unknown;
    let is_tracked = is_running && arrival.adopt(role);
    if is_accepted {
        incoming::count_accepted(&arrival.sender);
        if let Some(label) = packet.label_words().filter(|_| is_tracked) {
            path.allow(label);
        }
    }
    // The server's node reports an allowed association at its INIT, and then once a minute. If the
    // server is outside, this node does the latter.
    let is_reporter = chunk == Chunk::Init
        || is_running && (!arrival.is_client(role) || arrival.sender.peer == Peer::OUTSIDE);
    let is_reported = (is_reporter || !is_accepted) && arrival.count(decision, role, chunk);
    decision.audit &= is_reported || !is_accepted;
    arrival.enforce(decision)
}

/// Decides whether a packet may complete the handshake of an association in which this end has
/// `role`, and records the peer. Other chunks may precede the one that does so, so
/// [`check_incoming`] alone cannot tell.
pub(crate) fn establish(
    sock: SockRef<'_>,
    incoming: &Incoming<'_>,
    role: Role,
    held: &Held<'_>,
) -> Verdict {
    let packet = &incoming.packet();
    let arrival = Arrival::of(sock, incoming, packet, held);
    let Some(arrival) = arrival.filter(|_| !allows_all(state::generation())) else {
        return Ok(());
    };
    if super::refuses_handshakes(held) {
        return Err(Refused);
    }
    let decision = match arrival.evaluate(role) {
        denied if !denied.permit => denied,
        _ => match arrival.record(role) {
            Ok(()) => return Ok(()),
            Err(reason) => refuse(policy::get(held).as_ref(), reason),
        },
    };
    arrival.count(decision, role, Chunk::Other);
    arrival.enforce(decision)
}

/// A packet that has reached an SCTP socket, with all that its check needs.
struct Arrival<'a> {
    sock: SockRef<'a>,
    incoming: &'a Incoming<'a>,
    packet: &'a Packet<'a>,
    owner: ScId,
    sender: Sender,
    key: Option<Key>,
    known: Option<Association>,
    held: &'a Held<'a>,
}

impl<'a> Arrival<'a> {
    /// Identifies the sender and the association. Returns `None` if the socket is exempt.
    fn of(
        sock: SockRef<'a>,
        incoming: &'a Incoming<'a>,
        packet: &'a Packet<'a>,
        held: &'a Held<'a>,
    ) -> Option<Self> {
        let recorded = super::owner(sock, held);
        let owner = Some(recorded.unwrap_or(ScId::DEFAULT)).filter(|it| !it.is_exempt())?;
        let mut sender = Sender::of(packet, None, held, || None);
        let policy = policy::get(held);
        sender.fault = match (sender.fault, &policy) {
            _ if recorded.is_none() => Some(Reason::NoMemory),
            (None, Some(policy))
                if plaintext::needs_tunnel(policy, sender.peer, owner)
                    && incoming.is_plaintext() =>
            {
                Some(Reason::Plaintext)
            }
            (None, Some(policy))
                if sender.peer == Peer::OUTSIDE
                    && sender.unmapped.is_none()
                    && policy.meta().has_sctp_zone_denies()
                    && unmapped::may_be_of_zone(packet, held, incoming) =>
            {
                Some(Reason::UnknownNode)
            }
            (None, Some(policy))
                if sender.peer == Peer::OUTSIDE
                    && unmapped::is_unlisted_packet(
                        policy,
                        sender.unmapped,
                        packet,
                        incoming,
                        held,
                    ) =>
            {
                Some(Reason::UnknownNode)
            }
            (fault, _) => fault,
        };
        let key = Key::of(packet.ports(), packet.verification_tag());
        Some(Self {
            sock,
            incoming,
            packet,
            owner,
            sender,
            key,
            known: key.and_then(|key| key.get(held)),
            held,
        })
    }

    /// Whether a node's packet only ends an association. That needs no rule, so that a peer learns
    /// of a revocation or a closed port. Only a kernel may add text.
    fn only_closes(&self, chunk: Chunk) -> bool {
        self.sender.label.is_some()
            && (chunk == Chunk::Close || chunk.closes() && self.sender.peer.scid == ScId::KERNEL)
    }

    fn association(&self, peer: Peer, role: Role) -> Association {
        Association {
            peer,
            port: self.sender.port,
            role,
        }
    }

    fn evaluate(&self, role: Role) -> Decision {
        let (policy, flow, sender) = (policy::get(self.held), self.packet.flow(), &self.sender);
        let policy = policy.as_ref();
        let ask = |peer| {
            let association = self.association(peer, role);
            association::evaluate(policy, self.owner, association, &flow, self.held)
        };
        match sender.fault {
            Some(reason) => return refuse(policy, reason),
            None if sender.peer.scid.is_exempt() => return refuse(policy, Reason::KernelLabel),
            None => {}
        }
        let claimed = sender.unmapped.map(ask);
        if let Some(denied) = claimed.filter(|it| it.reason == Reason::DeniedByRule) {
            return denied;
        }
        let is_other_peer =
            |known: Association| ![Peer::OUTSIDE, sender.peer].contains(&known.peer);
        let Some(policy) = policy.filter(|_| self.known.is_some_and(is_other_peer)) else {
            return ask(sender.peer);
        };
        // Under a rule with `sctp`, all paths must lead to one zone on one node.
        let far = far_end(sender.peer, flow.saddr, self.held);
        let own = policy.sctp_by_protocols(nodes::local(self.owner), far, Opener::Unknown);
        match own.is_refusal() {
            true => policy.refuse(Reason::NotBound).and(|| ask(sender.peer)),
            false => ask(sender.peer),
        }
    }

    /// Records the association, and lets revocation find its socket.
    fn record(&self, role: Role) -> Result<(), Reason> {
        let key = self.key.ok_or(Reason::NotBound)?;
        sockets::track(self.sock, self.owner, self.held).map_err(|_| Reason::NoMemory)?;
        key.set(self.association(self.sender.verified(), role), self.held)
    }

    /// Lets revocation find a running association that is older than the module, or than its
    /// peer's labels. Returns whether it can.
    fn adopt(&self, role: Role) -> bool {
        let has_peer = self.known.is_some_and(|known| known.peer != Peer::OUTSIDE);
        match self.sender.label {
            _ if has_peer => true,
            Some(_) => self.record(role).is_ok(),
            // Anyone can send such a packet, so it gets no entry.
            None => {
                associations::note_unknown();
                self.key.is_some() && sockets::track(self.sock, self.owner, self.held).is_ok()
            }
        }
    }

    fn is_client(&self, role: Role) -> bool {
        flows::is_client(role, self.packet.ports().rotate_left(16))
    }

    /// Adds the packet to the flow statistics. Returns false if its flow has been added with the
    /// same verdict in this minute.
    fn count(&self, decision: Decision, role: Role, chunk: Chunk) -> bool {
        let (packet, source) = (self.packet, self.sender.verified());
        let detail = packet.verification_tag() ^ decision.reason.number();
        let ends = [source.scid, self.owner];
        let Some(is_new) = flows::is_new_attempt(ends, packet.source().0, packet.ports(), detail)
        else {
            return false;
        };
        let (mut flow, reply) = (packet.flow(), self.is_client(role));
        if reply && self.sender.port != 0 {
            flow.sport = self.sender.port;
        }
        let packets = Packets {
            source,
            target: nodes::local(self.owner),
            flow: &flow,
            remote: flow.saddr,
            reply,
            multicast: false,
        };
        let is_attempt = chunk == Chunk::Init || !decision.permit;
        packets.record(decision, is_new && is_attempt, self.held);
        true
    }

    fn enforce(&self, decision: Decision) -> Verdict {
        incoming::enforce_on_packet(
            decision,
            &self.sender,
            self.owner,
            (self.packet, &self.packet.flow()),
            self.incoming,
            self.held,
        )
    }
}
