//! Datagrams between three sockets on nodes and a host outside, under changing rules.

use std::collections::HashMap;

use dsi_engine::flow::udp::{Aging, Endpoint, Event, Fate, Side, UdpFlow};
use dsi_engine::outside::Address;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::{check, Reached};

const OUTSIDE: usize = 3;
/// How each host appears to the others, directly and through NAT. Most differ from the first in one word.
const HOSTS: [[Endpoint; 2]; 4] = [
    [(Address(0, 1), 53), (Address(0, 1), 5353)],
    [(Address(0, 2), 53), (Address(0, 9), 53)],
    [(Address(0, 1), 54), (Address(0, 9), 54)],
    [(Address(1, 1), 53), (Address(1, 9), 53)],
];
/// Any host on port 53.
const GROUP: Endpoint = (Address(0, 0), 53);

/// Who may send requests to whom.
type Rules = [[bool; 4]; 4];

/// A socket's flows, as the module keeps them.
#[derive(Default)]
struct Socket {
    first: UdpFlow,
    further: Vec<UdpFlow>,
    now: u32,
}

impl Socket {
    fn flow(&self, peer: Endpoint) -> Option<&UdpFlow> {
        self.further
            .iter()
            .chain([&self.first])
            .find(|flow| flow.is_with(peer))
    }

    fn side(&self, peer: Endpoint) -> Option<Side> {
        self.flow(peer)?.side(self.now)
    }

    fn apply(&mut self, event: Event, peer: Endpoint) {
        if self.flow(peer).is_none() && event.apply(None).is_some() && !self.first.claim(peer) {
            self.further.push(UdpFlow::of(peer, self.now));
        }
        if let Some(flow) = self.flow(peer) {
            flow.apply(event, flow.side(self.now), self.now);
        }
    }

    /// Whether a datagram is delivered. The flags are the rules for requests in each direction.
    fn receive(&mut self, peer: Endpoint, inward: bool, outward: bool) -> bool {
        let is_client = |peer| self.side(peer) == Some(Side::Client);
        let event = match is_client(peer) || is_client((GROUP.0, peer.1)) {
            _ if inward => Event::Receive,
            true if outward => Event::ReceiveReply,
            _ => Event::ReceiveRefused,
        };
        self.apply(event, peer);
        event != Event::ReceiveRefused
    }

    /// Whether a datagram leaves for outside, on a node with NAT: the call passes, and its packet is checked.
    fn send_outside(&mut self, peer: Endpoint, inward: bool, outward: bool) -> bool {
        self.apply(Event::Send, peer);
        let leaves = outward || inward && self.side(peer) == Some(Side::Server);
        if !leaves {
            self.apply(Event::SendRefused, peer);
        }
        leaves
    }

    fn wait(&mut self, seconds: u32) {
        self.now = self.now.wrapping_add(seconds);
        let aging = Aging::new(self.now, 0, 1000);
        self.further.retain(|flow| aging.fate(flow) == Fate::Kept);
    }

    /// The new module has a clock of its own.
    fn replace_module(&mut self, now: u32) {
        for flow in self.further.iter_mut().chain([&mut self.first]) {
            *flow = UdpFlow::from_words(flow.to_words(self.now), now);
        }
        self.now = now;
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Party {
    Us,
    Peer,
}

/// The datagrams between a socket and a peer: when, and who has sent each. The first sender is the client.
#[derive(Default)]
struct Conversation(Vec<(u32, Party)>);

impl Conversation {
    /// Three minutes of silence end it.
    fn is_over(&self, now: u32) -> bool {
        self.0.last().is_some_and(|(time, _)| now - time >= 180)
    }

    fn is_client(&self, party: Party, now: u32) -> bool {
        !self.is_over(now) && self.0.first().is_some_and(|(_, first)| *first == party)
    }

    fn passed(&mut self, sender: Party, now: u32) {
        if self.is_over(now) {
            self.0.clear();
        }
        self.0.push((now, sender));
    }

    /// So does the refusal of its client.
    fn refused(&mut self, sender: Party, now: u32) {
        if self.is_client(sender, now) {
            self.0.clear();
        }
    }
}

/// The manual's rules: a datagram needs a rule of its own, or it answers a client whose rule still holds.
#[derive(Default)]
struct Model {
    conversations: HashMap<(usize, u64, u64, u16), Conversation>,
    now: u32,
}

impl Model {
    fn with(&mut self, host: usize, (Address(high, low), port): Endpoint) -> &mut Conversation {
        self.conversations
            .entry((host, high, low, port))
            .or_default()
    }

    /// Whether a datagram of `sender` passes the node of `host`, and why.
    fn check(
        &mut self,
        (host, peer): (usize, Endpoint),
        sender: Party,
        forth: bool,
        back: bool,
    ) -> (bool, &'static str) {
        let now = self.now;
        let receiver = if sender == Party::Us {
            Party::Peer
        } else {
            Party::Us
        };
        let asked_group = sender == Party::Peer
            && peer.1 == GROUP.1
            && self.with(host, GROUP).is_client(Party::Us, now);
        let it = self.with(host, peer);
        let verdict = match (it.is_client(receiver, now), back) {
            _ if forth => (true, "request"),
            (true, true) if sender == Party::Us => (true, "reply to outside"),
            (true, true) if now - it.0[0].0 >= 180 => (true, "reply in an old flow"),
            (true, true) => (true, "reply"),
            (false, true) if asked_group => {
                *it = Conversation(vec![(now, Party::Us)]);
                (true, "reply of a group's member")
            }
            (true, false) => (false, "reply without the request's rule"),
            (false, true) if it.is_client(sender, now) => (false, "request that poses as a reply"),
            _ if back && it.is_over(now) => (false, "late reply"),
            _ => (false, "unsolicited"),
        };
        // A call to send keeps the flow alive, even if its packet is refused.
        if verdict.0 || sender == Party::Us {
            it.passed(sender, now);
        }
        if !verdict.0 {
            it.refused(sender, now);
        }
        verdict
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// The sender, the receiver, whether NAT translates it, and whether it is lost.
    Datagram(usize, usize, bool, bool),
    /// One that reverses the last.
    Answer,
    Repeat,
    ToGroup(usize),
    /// Inverts the rule for the last datagram's direction, or the opposite one.
    Toggle(bool),
    Wait(u32),
    ReplaceModule(usize, u32),
}

fn clock() -> impl Strategy<Value = u32> {
    select(vec![0, i32::MAX as u32 - 100, u32::MAX - 100])
}

fn step() -> impl Strategy<Value = Step> {
    let datagram = (
        0..4_usize,
        1..4_usize,
        prop::bool::weighted(0.3),
        prop::bool::weighted(0.1),
    );
    prop_oneof![
        4 => datagram.prop_map(|(from, by, nat, lost)| Step::Datagram(from, (from + by) % 4, nat, lost)),
        8 => Just(Step::Answer),
        2 => Just(Step::Repeat),
        1 => (0..OUTSIDE).prop_map(Step::ToGroup),
        3 => any::<bool>().prop_map(Step::Toggle),
        3 => select(vec![1, 30, 90, 179, 180]).prop_map(Step::Wait),
        1 => (0..OUTSIDE, clock()).prop_map(|(host, now)| Step::ReplaceModule(host, now)),
    ]
}

fn run((mut rules, now, steps): (Rules, u32, Vec<Step>), reached: &Reached) {
    let mut sockets = [(); OUTSIDE].map(|()| Socket {
        now,
        ..Socket::default()
    });
    let (mut model, mut from, mut to, mut nat) = (Model::default(), 0, 1, false);
    for step in steps {
        let (mut is_lost, now) = (false, model.now);
        match step {
            Step::Datagram(a, b, c, d) => (from, to, nat, is_lost) = (a, b, c, d),
            Step::Answer => (from, to) = (to, from),
            Step::Repeat => {}
            Step::ToGroup(host) => {
                sockets[host].apply(Event::SendToGroup, GROUP);
                model.with(host, GROUP).passed(Party::Us, now);
                continue;
            }
            Step::Toggle(is_forth) => {
                let (a, b) = if is_forth { (from, to) } else { (to, from) };
                rules[a][b] ^= true;
                continue;
            }
            Step::Wait(seconds) => {
                sockets.iter_mut().for_each(|socket| socket.wait(seconds));
                model.now += seconds;
                continue;
            }
            Step::ReplaceModule(host, now) => {
                sockets[host].replace_module(now);
                continue;
            }
        }
        let [source, destination] = [from, to].map(|host| HOSTS[host][usize::from(nat)]);
        let (forth, back) = (rules[from][to], rules[to][from]);
        let (passes, (is_allowed, why)) = if to == OUTSIDE {
            let passes = sockets[from].send_outside(destination, back, forth);
            (
                passes,
                model.check((from, destination), Party::Us, forth, back),
            )
        } else {
            if from != OUTSIDE {
                sockets[from].apply(Event::Send, destination);
                model.with(from, destination).passed(Party::Us, now);
            }
            if is_lost {
                continue;
            }
            let passes = sockets[to].receive(source, forth, back);
            reached.add_if(
                passes && !forth && !sockets[to].first.is_with(source),
                "reply in a further flow",
            );
            (passes, model.check((to, source), Party::Peer, forth, back))
        };
        assert_eq!(passes, is_allowed, "{why}");
        reached.add(why);
        reached.add_if(passes && !forth && nat, "reply through NAT");
    }
}

#[test]
fn exactly_the_requests_and_replies_of_the_model_pass() {
    let situations = [
        "request",
        "reply",
        "reply to outside",
        "reply through NAT",
        "reply in an old flow",
        "reply in a further flow",
        "reply of a group's member",
        "reply without the request's rule",
        "request that poses as a reply",
        "late reply",
        "unsolicited",
    ];
    check(
        (any::<Rules>(), clock(), vec(step(), 0..80)),
        &situations,
        run,
    );
}

#[test]
fn a_refused_datagram_does_not_stop_a_server_from_answering() {
    let (mut server, client) = (Socket::default(), HOSTS[OUTSIDE][0]);
    assert!(!server.send_outside(client, true, false));
    assert!(server.receive(client, true, false));
    assert!(server.send_outside(client, true, false));
}

#[test]
fn one_processor_wins_the_race_for_the_first_flow() {
    for _ in 0..100 {
        let (flow, peers) = (&UdpFlow::default(), HOSTS.map(|[peer, _]| peer));
        let won = std::thread::scope(|scope| {
            let threads = peers.map(|peer| scope.spawn(move || flow.claim(peer)));
            threads.map(|thread| thread.join().unwrap())
        });
        assert_eq!(won, peers.map(|peer| flow.is_with(peer)));
        assert_eq!(won, peers.map(|peer| flow.peer() == peer));
        assert!(won.contains(&true));
    }
}

#[test]
fn a_flow_that_another_processor_renews_a_second_later_is_not_idle() {
    let flow = UdpFlow::of(GROUP, 0);
    flow.apply(Event::Send, None, 0);
    flow.renew(101);
    let sides = [100, 280, 281].map(|now| flow.side(now));
    assert_eq!(sides, [Some(Side::Client), Some(Side::Client), None]);
}

#[test]
fn a_refusal_keeps_the_side_that_another_processor_has_just_set() {
    let flow = UdpFlow::of(GROUP, 0);
    flow.apply(Event::Send, None, 0);
    flow.apply(Event::ReceiveRefused, None, 0);
    assert_eq!(flow.side(0), Some(Side::Client));
}

#[test]
fn a_flood_of_requests_displaces_no_flow_of_a_client() {
    let sides = [Some(Side::Client), Some(Side::Server), None];
    assert_eq!(
        sides.map(|side| Event::Receive.displaces(side)),
        [false, true, true]
    );
    assert_eq!(sides.map(|side| Event::Send.displaces(side)), [true; 3]);
}

#[test]
fn a_flow_is_recorded_once_a_period_and_is_new_after_a_gap_or_with_another_sender() {
    let flow = UdpFlow::default();
    for (is_inbound, period, kind, expected) in [
        (true, u16::MAX, 0, Some(true)),
        (true, u16::MAX, 0, None),
        (false, u16::MAX, 0, Some(true)),
        (true, 0, 0, Some(false)),
        (true, 2, 0, Some(true)),
        (true, 2, 8, Some(true)),
    ] {
        assert_eq!(flow.count(is_inbound, period, kind), expected);
    }
}
