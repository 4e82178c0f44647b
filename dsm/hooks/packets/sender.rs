// SPDX-License-Identifier: GPL-2.0

//! Identifies the sender of an incoming packet, and verifies its label. Any context; RCU is held.

use super::{seal, tag, unmapped};
use crate::engine::flow::tcp::{opening_start, Connection, State, Verified};
use crate::engine::packet::{Headers, TCP};
use crate::engine::protocols::SCTP;
use crate::engine::seal::Seal;
use crate::engine::{Peer, Reason, Start};
use crate::state::{nodes, policy};
use crate::sys::packet::Packet;
use crate::sys::prf::KernelPrf;
use crate::sys::sync::ptrmap::Held;
use core::net::IpAddr;

/// The module's record of a TCP connection, and a copy of the connection's state that was taken
/// before the current packet was checked.
pub(super) type Stream<'a> = (&'a Connection, State);

/// The sender of an incoming packet, as far as it can be verified.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    /// The zone and node that the sender claims to be. An unidentified sender is `outside`.
    pub(super) peer: Peer,
    /// The reason to deny the packet regardless of the rules, such as a wrong MAC. `None` if the
    /// sender passed all built-in checks.
    pub(super) fault: Option<Reason>,
    /// The packet's label, if its MAC is valid.
    pub(super) label: Option<Verified>,
    /// The sender that the label claims, if the label cannot be verified because the packet's
    /// source or destination is missing from the table of node addresses. The packet then counts as
    /// coming from `outside`, but deny rules for the claimed sender still apply.
    pub(super) unmapped: Option<Peer>,
    /// The sender's real port, if NAT or a proxy makes the packet show a different source port.
    /// Otherwise 0.
    pub(super) port: u16,
}

impl Sender {
    const OUTSIDE: Self = Self {
        peer: Peer::OUTSIDE,
        fault: None,
        label: None,
        unmapped: None,
        port: 0,
    };

    /// Identifies a packet's sender by its label or, for an unlabelled TCP segment, by the verified
    /// peer of its connection. The callback `handshake` looks up the initial sequence numbers that
    /// the MAC covers, for a segment that reaches a listener and does not show them.
    pub(super) fn of(
        packet: &Packet<'_>,
        stream: Option<Stream<'_>>,
        held: &Held<'_>,
        handshake: impl FnOnce() -> Option<Start>,
    ) -> Self {
        let seal = match seal::find(packet) {
            Ok(Some(seal)) => seal,
            Ok(None) => {
                return stream
                    .and_then(|stream| Self::of_bare(packet, stream, held))
                    .unwrap_or(Self::OUTSIDE)
            }
            Err(_) => {
                return Self {
                    fault: Some(Reason::BadLabel),
                    ..Self::OUTSIDE
                }
            }
        };
        let is_valid = |label: Verified| {
            if seal.label.stream && packet.is_raw() && packet.protocol() == TCP {
                Err(Reason::BadLabel)
            } else {
                Ok(label)
            }
        };
        let verified =
            verify(&seal, packet, packet.is_listening(), stream, held).or_else(|reason| {
                let is_later = seal.label.stream && packet.is_listening() && !packet.is_syn();
                let start = is_later.then(handshake).flatten().ok_or(reason)?;
                verify_with(&seal, packet, Some(start), held)
            });
        let peer = seal.label.sender();
        match verified.and_then(is_valid) {
            Ok(label) => Self {
                peer,
                label: Some(label),
                port: seal.port,
                ..Self::OUTSIDE
            },
            Err(_) if unmapped::has_unmapped_end(packet, held) => Self {
                unmapped: Some(peer),
                ..Self::OUTSIDE
            },
            Err(reason) => Self {
                peer,
                fault: Some(reason),
                ..Self::OUTSIDE
            },
        }
    }

    /// Identifies an unlabelled segment's sender as the connection's verified peer, if that peer
    /// may omit labels.
    fn of_bare(
        packet: &Packet<'_>,
        (connection, state): Stream<'_>,
        held: &Held<'_>,
    ) -> Option<Self> {
        let peer = connection
            .bare_peer(state, policy::handshake())
            .filter(|_| !packet.is_listening())?;
        Some(Self {
            peer,
            fault: check_peer_address(state, packet.saddr(), peer, held),
            port: state.peer_port(),
            ..Self::OUTSIDE
        })
    }

    /// Returns the sender if its identity is proven, and otherwise `outside`.
    pub(super) fn verified(&self) -> Peer {
        match self.fault {
            None | Some(Reason::Plaintext) => self.peer,
            Some(_) => Peer::OUTSIDE,
        }
    }
}

/// Checks that a connection's peer still owns its address. Returns a denial reason if the address
/// now belongs to another node, or to none.
pub(in crate::hooks) fn check_peer_address(
    state: State,
    address: IpAddr,
    peer: Peer,
    held: &Held<'_>,
) -> Option<Reason> {
    match nodes::get(address, held) {
        Some(node) if node.snid() == peer.snid => None,
        _ if state.is_translated() && nodes::by_id(peer.snid, held).is_some() => None,
        Some(_) => Some(Reason::WrongSource),
        None => Some(Reason::UnknownNode),
    }
}

/// Verifies the MAC of a packet's label.
#[inline(always)]
pub(super) fn verify(
    seal: &Seal,
    packet: &Headers<'_>,
    is_listening: bool,
    stream: Option<Stream<'_>>,
    held: &Held<'_>,
) -> Result<Verified, Reason> {
    let start = covered_start(seal, packet, is_listening, stream)?;
    verify_with(seal, packet, start, held)
}

/// Returns the initial sequence numbers that a label must cover, if it claims to cover any. They are
/// taken from the segment during the handshake, and from the connection's state afterwards.
#[inline(always)]
pub(super) fn covered_start(
    seal: &Seal,
    packet: &Headers<'_>,
    is_listening: bool,
    stream: Option<Stream<'_>>,
) -> Result<Option<Start>, Reason> {
    Ok(match stream {
        _ if !seal.label.stream => None,
        _ if packet.protocol() == SCTP => Some(seal::start(packet)),
        _ if packet.protocol() != TCP => return Err(Reason::BadLabel),
        _ if packet.is_first() || is_listening => Some(opening_start(packet)),
        stream => Some(
            stream
                .and_then(|(connection, state)| connection.expected_start(state, packet))
                .ok_or(Reason::NotBound)?,
        ),
    })
}

/// Verifies the MAC of a label that must cover `start`.
#[inline(always)]
pub(super) fn verify_with(
    seal: &Seal,
    packet: &Headers<'_>,
    start: Option<Start>,
    held: &Held<'_>,
) -> Result<Verified, Reason> {
    if tag::is_shown(seal) {
        return tag::verify(seal, packet, start, held);
    }
    let (key, mismatch) =
        seal::receive_key((seal.label.snid, seal.label.epoch), packet.saddr(), held)?;
    match seal.verify::<KernelPrf>(packet.flow_words(), start, key) {
        true => Ok(Verified::new(*seal, mismatch != Reason::BadMac)),
        false => Err(mismatch),
    }
}
