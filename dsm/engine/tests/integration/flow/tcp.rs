//! Two ends of a TCP connection, on a network that loses, repeats, reorders and injects segments.

use dsi_engine::flow::tcp::{opening_start, Connection, Labelling, Role, Unlabelled, Verified};
use dsi_engine::packet::{Headers, Tuple, TCP};
use dsi_engine::seal::Seal;
use dsi_engine::{Label, Peer, ScId, SnId, Start};
use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, Index};

use super::{check, Reached};
use crate::label::Sip;

const CLIENT: usize = 0;
const SERVER: usize = 1;
/// Each end's own port.
const PORTS: [u16; 2] = [40_000, 80];
/// The two ends, then another zone on the client's node, and the server's zone on another node.
const SENDERS: [Peer; 4] = [peer(10, 1), peer(20, 2), peer(30, 1), peer(20, 3)];

const SYN: u8 = 2;
const ACK: u8 = 16;
const SYN_ACK: u8 = SYN | ACK;
const RESET: u8 = 4 | ACK;

const fn peer(scid: u32, snid: u16) -> Peer {
    Peer {
        scid: ScId(scid),
        snid: SnId::from_u16(snid),
    }
}

/// A node's policy and keys.
#[derive(Clone, Copy, Debug)]
struct Policy {
    by_handshake: bool,
    allows_zones: bool,
    allows_outside: bool,
    epoch: u8,
}

impl Policy {
    /// The rule for zones names the own ports of the ends.
    fn allows(self, sender: Peer, port: u16) -> bool {
        match sender {
            Peer::OUTSIDE => self.allows_outside,
            _ => self.allows_zones && PORTS.contains(&port),
        }
    }

    fn has_key(self, epoch: u8) -> bool {
        self.epoch.abs_diff(epoch) <= 1
    }
}

#[derive(Clone, Copy, Debug)]
struct Segment {
    from: usize,
    flags: u8,
    /// The initial sequence numbers of its connection.
    start: Start,
    /// The bytes that were sent before it.
    offset: u32,
    /// Whether NAT shows the server under another address and port.
    nat: bool,
    seal: Option<Seal>,
    /// For the model: what its label was made for, and whether that was changed afterwards.
    covers: Option<Start>,
    is_forged: bool,
}

impl Segment {
    fn new(from: usize, flags: u8, start: Start, nat: bool) -> Self {
        Self {
            from,
            flags,
            start,
            offset: 0,
            nat,
            seal: None,
            covers: None,
            is_forged: false,
        }
    }

    fn with_headers<T>(&self, read: impl FnOnce(&Headers<'_>) -> T) -> T {
        let ports = [PORTS[CLIENT], if self.nat { 8080 } else { PORTS[SERVER] }];
        let seq = (self.start.sender).wrapping_add(self.offset + u32::from(self.flags & SYN == 0));
        let ack = self.start.receiver.map_or(0, |start| start.wrapping_add(1));
        let mut tcp = [0; 20];
        tcp[..2].copy_from_slice(&ports[self.from].to_be_bytes());
        tcp[2..4].copy_from_slice(&ports[1 - self.from].to_be_bytes());
        tcp[4..8].copy_from_slice(&seq.to_be_bytes());
        tcp[8..12].copy_from_slice(&ack.to_be_bytes());
        tcp[13] = self.flags;
        read(&Headers::new(true, &[0x45; 20], TCP, &tcp))
    }

    fn is_translated(&self) -> bool {
        self.nat && self.from == SERVER
    }

    fn labelled(self, Peer { scid, snid }: Peer, epoch: u8, covers: Option<Start>) -> Self {
        let label = Label {
            stream: false,
            epoch,
            snid,
            scid,
            mac: 0,
        };
        let port = if self.is_translated() {
            PORTS[SERVER]
        } else {
            0
        };
        let seal = self.with_headers(|it| {
            Seal::new::<Sip>(label, port, it.flow_words(), covers, &[epoch; 16])
        });
        Self {
            seal: Some(seal),
            covers,
            ..self
        }
    }
}

/// A socket, as TCP and the module keep it.
struct End {
    connection: Connection,
    policy: Policy,
    generation: u64,
    start: u32,
    /// Known once a SYN or SYN-ACK has arrived.
    peer_start: Option<u32>,
    sent: u32,
    is_listening: bool,
}

impl End {
    /// What the label of the peer's later segments covers.
    fn inbound(&self) -> Option<Start> {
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
    fn cached(&self, segment: &Segment) -> Option<Peer> {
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
    fn receive(&self, segment: &Segment, headers: &Headers<'_>) -> Option<Peer> {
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
    fn send(&self, segment: Segment, is_again: bool) -> (Labelling, Segment) {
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

#[derive(Clone, Copy)]
enum Fact {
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
struct Model(Vec<Fact>);

impl Model {
    fn heard(&self) -> impl Iterator<Item = (Peer, Segment)> + '_ {
        self.0.iter().filter_map(|fact| match fact {
            Fact::Heard(sender, segment) => Some((*sender, *segment)),
            _ => None,
        })
    }

    fn peer(&self) -> Option<Peer> {
        self.heard().next().map(|(sender, _)| sender)
    }

    /// Whether a label over both initial sequence numbers was verified.
    fn is_bound(&self) -> bool {
        self.heard()
            .any(|(_, it)| it.covers.is_some_and(|start| start.receiver.is_some()))
    }

    fn is_inherited(&self) -> bool {
        matches!(self.0[0], Fact::Inherited)
    }

    fn knows_starts(&self) -> bool {
        let is_established = self.0.iter().any(|it| matches!(it, Fact::Established));
        !self.is_inherited() && (is_established || self.is_bound())
    }

    /// The positions of the labels that have arrived under `every-packet`.
    fn strict_labels(&self) -> impl Iterator<Item = usize> + '_ {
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
    fn verdict(&self, end: &End, segment: &Segment) -> Option<(Option<Peer>, &'static str)> {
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
    fn labellings(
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

/// The server's answer to a client whose initial sequence number is 1.
fn syn_ack(sender: u32) -> Segment {
    let start = Start {
        sender,
        receiver: Some(1),
    };
    Segment::new(SERVER, SYN_ACK, start, false).labelled(SENDERS[SERVER], 0, Some(start))
}

fn connecting() -> End {
    let end = End {
        connection: Connection::default(),
        policy: Policy {
            by_handshake: true,
            allows_zones: true,
            allows_outside: false,
            epoch: 0,
        },
        generation: 1,
        start: 1,
        peer_start: None,
        sent: 0,
        is_listening: false,
    };
    end.send(
        Segment::new(
            CLIENT,
            SYN,
            Start {
                sender: 1,
                receiver: None,
            },
            false,
        ),
        false,
    );
    end
}

#[test]
fn of_two_syn_cookies_the_one_that_tcp_takes_counts() {
    for taken in [7, 8] {
        let mut client = connecting();
        for segment in [7, 8].map(syn_ack) {
            assert!(segment
                .with_headers(|it| client.receive(&segment, it))
                .is_some());
        }
        client.peer_start = Some(taken);
        let start = Start {
            sender: 1,
            receiver: Some(taken),
        };
        let (labelling, _) = client.send(Segment::new(CLIENT, ACK, start, false), false);
        assert_eq!(labelling, Labelling::Label(Some(start)));
    }
}

#[test]
fn what_a_slow_processor_learns_does_not_apply_to_the_next_connection() {
    for is_overtaken in [false, true] {
        let (connection, segment) = (connecting().connection, syn_ack(7));
        let (state, seal) = (connection.state(), segment.seal.unwrap());
        if is_overtaken {
            connection.begin(Role::Active);
        }
        let label = Verified::new(seal, false);
        let is_bound = segment.with_headers(|it| connection.receive(state, &label, it, true));
        connection.receive_bare(state);
        connection.allow_bare(state, 1, Unlabelled::Peer);
        connection.set_outside(state, 1);
        let learned = [
            is_bound == Ok(true),
            connection.end(state),
            connection.peer().is_some(),
            connection.state().is_bare(),
            connection.allowed_bare(1, || true).is_some(),
            connection.is_outside(connection.state(), 1),
        ];
        assert_eq!(learned, [!is_overtaken; 6]);
    }
}

#[test]
fn a_labelled_syn_ends_the_cached_verdict_for_outside() {
    let mut end = connecting();
    end.policy.allows_outside = true;
    let start = Start {
        sender: 7,
        receiver: None,
    };
    let bare = Segment::new(SERVER, ACK, start, false);
    let syn = Segment::new(SERVER, SYN, start, false).labelled(SENDERS[SERVER], 0, Some(start));
    for (segment, cached) in [(bare, Some(Peer::OUTSIDE)), (syn, None)] {
        assert!(segment
            .with_headers(|it| end.receive(&segment, it))
            .is_some());
        assert_eq!(end.cached(&bare), cached);
    }
}

#[test]
fn a_connection_is_aborted_once_and_stays_so_until_the_next() {
    let connection = connecting().connection;
    assert!(connection.end(connection.state()) && !connection.end(connection.state()));
    let successor = Connection::from_words(connection.to_words());
    assert!(successor.state().is_ended());
    successor.begin(Role::Active);
    assert!(!successor.state().is_ended());
}

#[test]
fn a_cached_label_is_for_one_tuple_and_generation() {
    let (connection, segment) = (connecting().connection, syn_ack(7));
    let (state, seal) = (connection.state(), segment.seal.unwrap());
    let tuple = segment.with_headers(|it| it.tuple());
    connection.set_label(state, 1, tuple, &seal);
    assert_eq!(
        connection.label(state, 1, tuple, true),
        Some((0, seal.label.mac))
    );
    assert_eq!(connection.label(state, 2, tuple, true), None);
    assert_eq!(connection.label(state, 1, tuple, false), None);
    let (saddr, daddr, ports) = ([0, 1], [0, 1], 1);
    for translated in [
        Tuple { saddr, ..tuple },
        Tuple { daddr, ..tuple },
        Tuple { ports, ..tuple },
    ] {
        assert_eq!(connection.label(state, 1, translated, true), None);
    }
    assert!(!connection.is_outside(state, 1));
}
