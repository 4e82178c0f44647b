//! Compares both ends with their models, in generated orders of events.

use dsi_engine::flow::tcp::{Connection, Labelling, Role, Verified};
use dsi_engine::seal::Seal;
use dsi_engine::{Peer, ScId, Start};
use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, Index};

use super::end::End;
use super::model::{Fact, Model};
use super::{Policy, Segment, ACK, CLIENT, PORTS, RESET, SENDERS, SERVER, SYN, SYN_ACK};
use crate::flow::{check, Reached};

/// How an injected segment differs from one of the peer.
#[derive(Clone, Copy, Debug)]
enum Injection {
    Unlabelled,
    PerPacket,
    Sender(usize),
    SenderStart,
    ReceiverStart,
    /// It has a valid label with one field changed.
    Altered(fn(&mut Seal)),
}

#[derive(Clone, Debug)]
enum Step {
    /// An end sends these flags if its state allows that; as a retransmission or not.
    Send(usize, u8, bool),
    /// The oldest segment in flight arrives.
    Deliver,
    Lose,
    /// Any segment that was ever sent arrives.
    Replay(Index),
    Inject(usize, u8, Injection),
    Policy(usize, Policy),
    ReplaceModule(usize),
    /// The client connects again, and the module sees the call or only its SYN.
    Reconnect(bool),
}

struct World<'a> {
    ends: [End; 2],
    models: [Model; 2],
    nat: bool,
    fast_open: bool,
    sent: Vec<Segment>,
    /// How many of them are no longer in flight.
    gone: usize,
    /// Whether a segment was delivered that is not of this connection's ends.
    is_disturbed: bool,
    reached: &'a Reached,
}

impl World<'_> {
    fn send(&mut self, from: usize, flags: u8, is_again: bool) {
        let (end, model) = (&mut self.ends[from], &mut self.models[from]);
        let flags = if end.peer_start.is_none() && flags != RESET {
            SYN
        } else {
            flags
        };
        if end.is_listening {
            return;
        }
        let start = Start {
            sender: end.start,
            receiver: end.peer_start,
        };
        let segment = Segment {
            offset: end.sent,
            ..Segment::new(from, flags, start, self.nat)
        };
        let (allowed, why) = model.labellings(end, &segment, is_again);
        let (labelling, segment) = end.send(segment, is_again);
        assert!(allowed.contains(&labelling), "{why}: {labelling:?}");
        self.reached.add(why);
        if end.peer_start.is_some() {
            model.0.push(Fact::Established);
            end.sent += 1;
        }
        let is_understood = self.models[1 - from].is_bound() || self.is_disturbed;
        assert!(
            labelling != Labelling::Bare || is_understood,
            "bare too early"
        );
        self.sent.push(segment);
    }

    /// Returns whether it is delivered.
    fn arrive(&mut self, segment: Segment, is_injected: bool) -> bool {
        let to = 1 - segment.from;
        let is_foreign = is_injected || segment.start.sender != self.ends[segment.from].start;
        let (end, model) = (&mut self.ends[to], &mut self.models[to]);
        let expected = model.verdict(end, &segment);
        let cached = end.cached(&segment);
        let sender = cached.or_else(|| segment.with_headers(|it| end.receive(&segment, it)));
        if let Some((expected, why)) = expected {
            assert_eq!(sender, expected, "{why}: {segment:?}");
            self.reached.add(why);
        }
        let Some(sender) = sender else { return false };
        let is_bare = segment.seal.is_none() && sender != Peer::OUTSIDE;
        self.reached.add_if(
            cached.is_some(),
            if is_bare { "cached, bare" } else { "cached" },
        );
        self.reached
            .add_if(is_bare && segment.is_translated(), "bare through NAT");
        self.reached.add_if(segment.flags == RESET, "reset");
        self.is_disturbed |= is_foreign;
        let heard = (sender != Peer::OUTSIDE).then_some(Fact::Heard(sender, segment));
        if !end.is_listening {
            model.0.extend(heard);
        }
        // The rest is what TCP does with it.
        let (
            theirs,
            Policy {
                by_handshake,
                epoch,
                ..
            },
        ) = (segment.start.sender, end.policy);
        let starts = [end.start, theirs];
        let accepted = [Fact::Mode(by_handshake), Fact::Established];
        match (to, segment.flags) {
            (CLIENT, SYN_ACK) if segment.start.receiver == Some(end.start) => {
                end.peer_start.get_or_insert(theirs);
            }
            (SERVER, SYN) if end.is_listening || end.peer_start == Some(theirs) => {
                if end.is_listening && self.fast_open {
                    end.connection.accept(starts, None, by_handshake);
                    (end.is_listening, model.0) = (false, accepted.into());
                    self.reached.add("fast open");
                }
                end.peer_start = Some(theirs);
                let start = Start {
                    sender: end.start,
                    receiver: Some(theirs),
                };
                let answer = Segment::new(SERVER, SYN_ACK, start, self.nat);
                self.sent.push(answer.labelled(
                    SENDERS[SERVER],
                    epoch,
                    by_handshake.then_some(start),
                ));
            }
            (SERVER, ACK) if end.is_listening && Some(segment.start) == end.inbound() => {
                let label = segment.seal.map(|seal| Verified::new(seal, false));
                let state = end.connection.accept(starts, label.as_ref(), by_handshake);
                if let Some(seal) = segment.seal.filter(|seal| seal.label.stream) {
                    end.connection.allow_label(state, end.generation, &seal);
                }
                (end.is_listening, model.0) = (false, accepted.into_iter().chain(heard).collect());
                self.reached
                    .add_if(segment.offset != 0, "accepted without the first ACK");
                self.reached.add_if(
                    starts.contains(&u32::MAX),
                    "accepted as the numbers wrap around",
                );
            }
            _ => {}
        }
        true
    }

    fn deliver(&mut self) -> Option<bool> {
        let segment = *self.sent.get(self.gone)?;
        self.gone += 1;
        Some(self.arrive(segment, false))
    }

    fn inject(&mut self, from: usize, flags: u8, how: Injection) {
        let flags = if (from, flags) == (CLIENT, SYN_ACK) {
            ACK
        } else {
            flags
        };
        let (sender, epoch) = (self.ends[from].start, self.ends[from].policy.epoch);
        let receiver = (flags != SYN).then_some(self.ends[1 - from].start);
        let start = Start { sender, receiver };
        let bare = Segment::new(from, flags, start, self.nat);
        let covering = |sender, receiver| {
            bare.labelled(SENDERS[from], epoch, Some(Start { sender, receiver }))
        };
        let segment = match how {
            Injection::Unlabelled => bare,
            Injection::PerPacket => bare.labelled(SENDERS[from], epoch, None),
            Injection::Sender(other) => bare.labelled(SENDERS[other], epoch, Some(start)),
            Injection::SenderStart => covering(sender ^ 1 << 31, receiver),
            Injection::ReceiverStart => covering(sender, Some(receiver.unwrap_or(0) ^ 1 << 31)),
            Injection::Altered(alter) => {
                let mut segment = Segment {
                    is_forged: true,
                    ..covering(sender, receiver)
                };
                segment.seal.iter_mut().for_each(alter);
                segment
            }
        };
        self.arrive(segment, true);
    }

    fn set_policy(&mut self, at: usize, policy: Policy) {
        let end = &mut self.ends[at];
        (end.policy, end.generation) = (policy, end.generation + 1);
        self.models[at].0.push(Fact::Mode(policy.by_handshake));
    }

    fn connect(&mut self, is_call_seen: bool) {
        for (end, model) in self.ends.iter_mut().zip(&mut self.models) {
            (end.start, end.peer_start, end.sent) = (end.start.wrapping_add(1000), None, 0);
            model.0 = vec![Fact::Mode(end.policy.by_handshake)];
        }
        if is_call_seen {
            self.ends[CLIENT].connection.begin(Role::Active);
        }
        self.ends[SERVER].connection.begin(Role::Passive);
        (self.ends[SERVER].is_listening, self.is_disturbed) = (true, false);
        self.send(CLIENT, SYN, false);
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Send(from, flags, is_again) => self.send(from, flags, is_again),
            Step::Deliver => _ = self.deliver(),
            Step::Lose => self.gone = self.sent.len().min(self.gone + 1),
            Step::Replay(_) if self.sent.is_empty() => {}
            Step::Replay(index) => _ = self.arrive(*index.get(&self.sent), false),
            Step::Inject(from, flags, how) => self.inject(from, flags, how),
            Step::Policy(at, policy) => self.set_policy(at, policy),
            Step::ReplaceModule(at) => {
                let connection = &mut self.ends[at].connection;
                *connection = Connection::from_words(connection.to_words());
            }
            Step::Reconnect(is_call_seen) => self.connect(is_call_seen),
        }
        // Revocation goes by these.
        for (at, role) in [(CLIENT, Role::Active), (SERVER, Role::Passive)] {
            let (connection, model) = (&self.ends[at].connection, &self.models[at]);
            let (state, peer) = (connection.state(), model.peer());
            let role = if model.is_inherited() {
                Role::Unknown
            } else {
                role
            };
            assert_eq!((connection.peer(), state.role()), (peer, role));
            let is_translated = self.nat && at == CLIENT && peer.is_some();
            let port = if is_translated { PORTS[SERVER] } else { 0 };
            assert_eq!(
                (state.is_translated(), state.peer_port()),
                (is_translated, port)
            );
        }
    }

    /// Once the rule is back and nothing is lost, both ends get through, whatever their modes are.
    fn recover(&mut self) {
        self.gone = self.sent.len();
        for at in [CLIENT, SERVER] {
            let policy = Policy {
                allows_zones: true,
                epoch: 0,
                ..self.ends[at].policy
            };
            self.set_policy(at, policy);
        }
        for round in 0..4 {
            for from in [CLIENT, SERVER] {
                self.send(from, ACK, false);
                while let Some(is_delivered) = self.deliver() {
                    assert!(is_delivered || round < 2, "the connection is stuck");
                }
            }
        }
        assert!(!self.ends[SERVER].is_listening);
        self.reached.add("recovered");
    }
}

fn policy() -> impl Strategy<Value = Policy> {
    let fields = (
        weighted(0.7),
        weighted(0.85),
        weighted(0.2),
        select(vec![0, 1, 1, 1, 2]),
    );
    fields.prop_map(
        |(by_handshake, allows_zones, allows_outside, epoch)| Policy {
            by_handshake,
            allows_zones,
            allows_outside,
            epoch,
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let injections = vec![
        Injection::Unlabelled,
        Injection::Unlabelled,
        Injection::Unlabelled,
        Injection::PerPacket,
        Injection::Sender(2),
        Injection::Sender(3),
        Injection::SenderStart,
        Injection::ReceiverStart,
        Injection::Altered(|seal| seal.label.mac ^= 1),
        Injection::Altered(|seal| seal.label.epoch ^= 1),
        Injection::Altered(|seal| seal.label.stream = false),
        Injection::Altered(|seal| seal.label.scid = ScId(30)),
        Injection::Altered(|seal| seal.port ^= 80),
    ];
    let end = || CLIENT..=SERVER;
    let flags = prop_oneof![9 => Just(ACK), 1 => Just(RESET)];
    let injected = (
        end(),
        select(vec![SYN, SYN_ACK, ACK, ACK, ACK, RESET]),
        select(injections),
    );
    prop_oneof![
        24 => (end(), flags, weighted(0.2)).prop_map(|(from, flags, again)| Step::Send(from, flags, again)),
        36 => Just(Step::Deliver),
        3 => Just(Step::Lose),
        6 => any::<Index>().prop_map(Step::Replay),
        10 => injected.prop_map(|(from, flags, how)| Step::Inject(from, flags, how)),
        6 => (end(), policy()).prop_map(|(at, policy)| Step::Policy(at, policy)),
        2 => end().prop_map(Step::ReplaceModule),
        1 => any::<bool>().prop_map(Step::Reconnect),
    ]
}

#[test]
fn exactly_the_segments_of_the_model_are_delivered() {
    let situations = [
        "handshake label",
        "per-packet label",
        "bare",
        "bare through NAT",
        "bare after a change to every-packet",
        "outside",
        "cached",
        "cached, bare",
        "reset",
        "no rule",
        "forged label",
        "retired key",
        "label of another connection",
        "label of another sender",
        "bare before the handshake",
        "bare after the peer has labelled again",
        "fast open",
        "accepted without the first ACK",
        "accepted as the numbers wrap around",
        "sent under every-packet",
        "sent on an old connection",
        "sent in kind",
        "sent again",
        "sent bare by the client",
        "sent bare by the server",
        "sent with both numbers",
        "sent before the handshake",
        "recovered",
    ];
    // Each connection adds 1000.
    let start = || {
        prop_oneof![
            Just(u32::MAX - 1000),
            Just(u32::MAX - 1003),
            Just(u32::MAX - 999),
            any::<u32>()
        ]
    };
    let ends = [(policy(), start()), (policy(), start())];
    let cases = (
        ends,
        weighted(0.3),
        weighted(0.2),
        weighted(0.1),
        vec(step(), 0..100),
    );
    check(
        cases,
        &situations,
        |(ends, nat, fast_open, is_inherited, steps), reached| {
            let end = |at: usize| End {
                connection: Connection::default(),
                policy: ends[at].0,
                generation: 1,
                start: ends[at].1,
                peer_start: Some(ends[1 - at].1),
                sent: 0,
                is_listening: false,
            };
            let mut world = World {
                ends: [CLIENT, SERVER].map(end),
                models: ends
                    .map(|(it, _)| Model(vec![Fact::Inherited, Fact::Mode(it.by_handshake)])),
                nat,
                fast_open,
                sent: Vec::new(),
                gone: 0,
                is_disturbed: false,
                reached,
            };
            if !is_inherited {
                world.connect(true);
            }
            steps.into_iter().for_each(|step| world.step(step));
            if !world.is_disturbed {
                world.recover();
            }
        },
    );
}
