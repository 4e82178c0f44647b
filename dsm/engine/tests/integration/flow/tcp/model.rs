//! The naive model of one end.

use dsi_engine::flow::tcp::Labelling;
use dsi_engine::seal::Seal;
use dsi_engine::Peer;

use super::end::End;
use super::{Segment, CLIENT, SERVER, SYN, SYN_ACK};

#[derive(Clone, Copy)]
pub(super) enum Fact {
    /// The connection is older than the module.
    Inherited,
    /// The policy has this value for `by_handshake` from now on.
    Mode(bool),
    /// TCP has both initial sequence numbers, and has used them.
    Established,
    /// A zone's segment was delivered.
    Heard(Peer, Segment),
}

/// All that has happened at one end since its connection began. The rules are those of "TCP by handshake" in the manual.
#[derive(Default)]
pub(super) struct Model(pub(super) Vec<Fact>);

impl Model {
    pub(super) fn heard(&self) -> impl Iterator<Item = (Peer, Segment)> + '_ {
        self.0.iter().filter_map(|fact| match fact {
            Fact::Heard(sender, segment) => Some((*sender, *segment)),
            _ => None,
        })
    }

    pub(super) fn peer(&self) -> Option<Peer> {
        self.heard().next().map(|(sender, _)| sender)
    }

    /// Whether a label over both initial sequence numbers was verified.
    pub(super) fn is_bound(&self) -> bool {
        self.heard()
            .any(|(_, it)| it.covers.is_some_and(|start| start.receiver.is_some()))
    }

    pub(super) fn is_inherited(&self) -> bool {
        matches!(self.0[0], Fact::Inherited)
    }

    pub(super) fn knows_starts(&self) -> bool {
        let is_established = self.0.iter().any(|it| matches!(it, Fact::Established));
        !self.is_inherited() && (is_established || self.is_bound())
    }

    /// The positions of the labels that have arrived under `every-packet`.
    pub(super) fn strict_labels(&self) -> impl Iterator<Item = usize> + '_ {
        let mut by_handshake = false;
        (0..self.0.len()).filter(move |at| match self.0[*at] {
            Fact::Mode(mode) => {
                by_handshake = mode;
                false
            }
            Fact::Heard(_, segment) => !by_handshake && segment.seal.is_some(),
            _ => false,
        })
    }

    /// Whose segment it is if it must be delivered, and why. `None` where the manual allows either verdict.
    pub(super) fn verdict(
        &self,
        end: &End,
        segment: &Segment,
    ) -> Option<(Option<Peer>, &'static str)> {
        let (policy, peer) = (end.policy, self.peer());
        let by_rule = |sender, why| match policy.allows_zones {
            true => (Some(sender), why),
            false => (None, "no rule"),
        };
        let Some(Seal { label, .. }) = segment.seal else {
            let since = self.0.iter().rposition(|it| matches!(it, Fact::Mode(true)));
            return Some(match (peer, self.strict_labels().last()) {
                (None, _) if policy.allows_outside => (Some(Peer::OUTSIDE), "outside"),
                _ if !self.is_bound() => (None, "bare before the handshake"),
                _ if policy.by_handshake => by_rule(peer?, "bare"),
                (_, None) => by_rule(peer?, "bare after a change to every-packet"),
                (_, last) if last > since => (None, "bare after the peer has labelled again"),
                // The policy has changed back and forth since then.
                _ if policy.allows_zones => return None,
                _ => (None, "no rule"),
            });
        };
        let is_own = segment.covers == Some(segment.start);
        let fits = match segment.flags {
            _ if segment.covers.is_none() => true,
            SYN => is_own,
            SYN_ACK => is_own && !self.is_inherited() && segment.start.receiver == Some(end.start),
            _ if end.is_listening => {
                is_own && segment.offset == 0 || segment.covers == end.inbound()
            }
            _ => self.knows_starts() && segment.covers == end.inbound(),
        };
        let sender = label.sender();
        Some(match segment.covers {
            _ if segment.is_forged => (None, "forged label"),
            _ if !policy.has_key(label.epoch) => (None, "retired key"),
            _ if !fits => (None, "label of another connection"),
            _ if peer.is_some_and(|peer| peer != sender) => (None, "label of another sender"),
            Some(_) => by_rule(sender, "handshake label"),
            None => by_rule(sender, "per-packet label"),
        })
    }

    /// The ways in which a segment may leave, and why.
    pub(super) fn labellings(
        &self,
        end: &End,
        segment: &Segment,
        is_again: bool,
    ) -> (Vec<Labelling>, &'static str) {
        let (stream, per_packet) = (
            Labelling::Label(Some(segment.start)),
            Labelling::Label(None),
        );
        let is_per_packet = |(_, it): (Peer, Segment)| it.seal.is_some() && it.covers.is_none();
        let has_changed = self.0.iter().any(|it| matches!(it, Fact::Mode(false)))
            || self.heard().any(is_per_packet);
        let got_bare = self
            .heard()
            .any(|(_, it)| it.seal.is_none() && it.flags & SYN == 0);
        let may_stop = got_bare || segment.from == SERVER && self.is_bound();
        let label = if end.peer_start.is_some() {
            stream
        } else {
            Labelling::Withheld
        };
        match segment.flags {
            _ if !end.policy.by_handshake => (vec![per_packet], "sent under every-packet"),
            SYN => (vec![stream], "sent to open"),
            _ if self.is_inherited() => (vec![per_packet], "sent on an old connection"),
            _ if self.heard().last().is_some_and(is_per_packet) => {
                (vec![per_packet], "sent in kind")
            }
            _ if has_changed && may_stop && !is_again => (
                vec![label, per_packet, Labelling::Bare],
                "sent after a change",
            ),
            _ if has_changed => (vec![label, per_packet], "sent after a change"),
            _ if may_stop && is_again => (vec![stream], "sent again"),
            _ if may_stop && segment.from == CLIENT => {
                (vec![Labelling::Bare], "sent bare by the client")
            }
            _ if may_stop => (vec![Labelling::Bare], "sent bare by the server"),
            _ if label == stream => (vec![label], "sent with both numbers"),
            _ => (vec![label], "sent before the handshake"),
        }
    }
}
