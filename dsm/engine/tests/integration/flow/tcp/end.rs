//! One end of the connection, which uses the state machine as the module does.

use dsi_engine::flow::tcp::{opening_start, Connection, Labelling, Unlabelled, Verified};
use dsi_engine::packet::Headers;
use dsi_engine::seal::Seal;
use dsi_engine::{Peer, Start};

use super::{Policy, Segment, SENDERS, SYN};
use crate::label::Sip;

/// A socket, as TCP and the module keep it.
pub(super) struct End {
    pub(super) connection: Connection,
    pub(super) policy: Policy,
    pub(super) generation: u64,
    pub(super) start: u32,
    /// Known once a SYN or SYN-ACK has arrived.
    pub(super) peer_start: Option<u32>,
    pub(super) sent: u32,
    pub(super) is_listening: bool,
}

impl End {
    /// What the label of the peer's later segments covers.
    pub(super) fn inbound(&self) -> Option<Start> {
        let receiver = Some(self.start);
        self.peer_start.map(|sender| Start { sender, receiver })
    }

    fn verify(&self, seal: Seal, segment: &Segment, headers: &Headers<'_>) -> Option<Verified> {
        let epoch = seal.label.epoch;
        let fits = |start| seal.verify::<Sip>(headers.flow_words(), start, &[epoch; 16]);
        let is_valid = match (seal.label.stream, self.is_listening) {
            (false, _) => fits(None),
            (true, true) => {
                fits(Some(opening_start(headers))) || !headers.is_syn() && fits(self.inbound())
            }
            (true, false) => fits(
                self.connection
                    .expected_start(self.connection.state(), headers),
            ),
        };
        (is_valid && self.policy.has_key(epoch))
            .then(|| Verified::new(seal, segment.is_translated()))
    }

    /// The sender of a segment, if the caches allow it.
    pub(super) fn cached(&self, segment: &Segment) -> Option<Peer> {
        let (connection, generation) = (&self.connection, self.generation);
        match segment.seal {
            _ if self.is_listening || segment.flags & SYN != 0 => None,
            Some(seal) => connection
                .is_label_allowed(connection.state(), generation, &seal)
                .then(|| seal.label.sender()),
            None => match connection.allowed_bare(generation, || self.policy.by_handshake)? {
                Unlabelled::Peer => connection.peer(),
                _ => Some(Peer::OUTSIDE),
            },
        }
    }

    /// The sender of a segment, if the general path delivers it.
    pub(super) fn receive(&self, segment: &Segment, headers: &Headers<'_>) -> Option<Peer> {
        let Self {
            connection,
            policy,
            generation,
            ..
        } = self;
        let state = connection.state();
        let allowed = |sender, port| {
            let port = if port == 0 { headers.source().1 } else { port };
            policy.allows(sender, port).then_some(sender)
        };
        if let Some(seal) = segment.seal {
            let label = self.verify(seal, segment, headers)?;
            let sender = allowed(seal.label.sender(), seal.port)?;
            if !self.is_listening {
                connection
                    .receive(state, &label, headers, policy.by_handshake)
                    .ok()?;
                if !headers.is_first() {
                    connection.allow_label(state, *generation, &seal);
                }
            }
            return Some(sender);
        }
        let sender = match connection.bare_peer(state, policy.by_handshake) {
            _ if self.is_listening => return allowed(Peer::OUTSIDE, 0),
            Some(peer) => allowed(peer, state.peer_port())?,
            None => allowed(Peer::OUTSIDE, 0).filter(|_| connection.peer().is_none())?,
        };
        if !headers.is_syn() && sender == Peer::OUTSIDE {
            connection.allow_bare(state, *generation, Unlabelled::Outside);
        } else if !headers.is_syn() {
            connection.receive_bare(state);
            if policy.by_handshake {
                connection.allow_bare(state, *generation, Unlabelled::Peer);
            }
        }
        Some(sender)
    }

    /// Labels a segment, and checks the cached label against a new one.
    pub(super) fn send(&self, segment: Segment, is_again: bool) -> (Labelling, Segment) {
        let Self {
            connection,
            policy,
            generation,
            ..
        } = self;
        segment.with_headers(|headers| {
            let (state, labelling) = connection.send(
                headers,
                policy.by_handshake,
                || is_again,
                || self.peer_start,
            );
            let Labelling::Label(start) = labelling else {
                return (labelling, segment);
            };
            let segment = segment.labelled(SENDERS[segment.from], policy.epoch, start);
            let seal = segment.seal.unwrap();
            match connection.label(state, *generation, headers.tuple(), start.is_some()) {
                _ if headers.is_syn() => {}
                Some(cached) => assert_eq!(cached, (seal.label.epoch, seal.label.mac)),
                None => connection.set_label(state, *generation, headers.tuple(), &seal),
            }
            (labelling, segment)
        })
    }
}
