//! Two managers' state machines on a simulated network.

use dsi_api::v1::PathState::{Direct, Failed, Pending, Tunnelled};

use crate::network::mesh::paths::*;
use crate::peers::{Keys, NodeMap};

const NAT: &str = "192.0.2.1:40000";

fn inputs(own: u16, nodes: u16, mode: Mode) -> (Arc<Peers>, Settings) {
    let node = |snid: u16| v1::Node {
        snid: snid.into(),
        addresses: [true, false].map(|v4| address(snid, v4).to_string()).into(),
        tunnel: mode.has_tunnel().then(v1::Tunnel::default),
        ..v1::Node::default()
    };
    let map = v1::NodeMap {
        nodes: (1..=nodes).map(node).collect(),
        self_snid: own.into(),
        ..v1::NodeMap::default()
    };
    let map = NodeMap::read(&map, own.into()).unwrap();
    let settings = Settings {
        mode,
        tunnel_port: 7434,
        probe_port: 7436,
    };
    let pair_key = |snid: u16| v1::PairKey {
        snid: snid.into(),
        key: vec![1; 16],
    };
    let keys = Keys::read(&v1::Keys {
        epoch: 1,
        receive_secret: vec![1; 16],
        send: (1..=nodes).map(pair_key).collect(),
        active: true,
        tunnel_epoch: 0,
    });
    let keys = vec![keys.unwrap()];
    (Arc::new(Peers { map, keys }), settings)
}

fn address(snid: u16, v4: bool) -> IpAddr {
    match v4 {
        true => [10, 0, (snid >> 8) as u8, snid as u8].into(),
        false => [0xfd00, 0, 0, 0, 0, 0, 0, snid].into(),
    }
}

fn start(own: u16, nodes: u16, mode: Mode, routed: &[IpAddr], now: Instant) -> Paths {
    let routed = routed.iter().copied().map(IpNet::from).collect();
    let inputs = inputs(own, nodes, mode);
    let mut paths = Paths::new(own, inputs, &routed, || fastrand::u64(..), now);
    load(&mut paths);
    paths
}

/// The node's module gets the newest node map and keys.
fn load(node: &mut Paths) {
    node.labelling.follow(&node.peers, true);
}

/// What the simulated network does to a datagram from a node. The datagram's `peer` is already its source address.
type Network = fn(u16, Datagram) -> Option<Datagram>;

const CLEAN: Network = |_, it| Some(it);
const SILENT: Network = |_, _| None;
const DROPS_LABELS: Network = |_, it| (it.via != Via::Labelled).then_some(it);
const ONLY_PLAIN: Network = |_, it| (it.via == Via::Plain).then_some(it);

struct Pair {
    nodes: [Paths; 2],
    now: Instant,
    sent: Vec<Datagram>,
    /// How long a datagram takes in each direction, and those under way with their time of arrival.
    delay: Duration,
    flying: Vec<(Instant, Datagram)>,
    /// What each node's TCP probes find, and how many have run.
    tcp_faults: [Option<Reason>; 2],
    tcp_probes: usize,
    bursts: usize,
}

impl Pair {
    fn new(mode: Mode) -> Self {
        let now = Instant::now();
        let nodes = [1, 2].map(|own| start(own, 2, mode, &[], now));
        Self {
            nodes,
            now,
            sent: Vec::new(),
            delay: Duration::ZERO,
            flying: Vec::new(),
            tcp_faults: [None; 2],
            tcp_probes: 0,
            bursts: 0,
        }
    }

    fn run(&mut self, seconds: u64, network: Network) -> &mut Self {
        for _ in 0..seconds * 10 {
            self.now += BURST;
            let due = self
                .nodes
                .iter_mut()
                .filter(|it| it.next_tick().is_some_and(|at| at <= self.now));
            let arrival = self.now + self.delay;
            let probes = due.flat_map(|node| node.tick(self.now));
            self.flying.extend(probes.map(|it| (arrival, it)));
            while let Some(index) = self.flying.iter().rposition(|it| it.0 <= self.now) {
                let (_, datagram) = self.flying.remove(index);
                self.sent.push(datagram);
                let Message { from, to, .. } = datagram.message;
                let port = self.nodes[0].settings.port(datagram.via);
                let peer = SocketAddr::new(address(from, datagram.peer.is_ipv4()), port);
                let usable = datagram.via != Via::Tunnel || self.setups().iter().all(|it| it.peer);
                let arrived = network(from, Datagram { peer, ..datagram }).filter(|_| usable);
                let node = &mut self.nodes[usize::from(to) - 1];
                let answer = arrived.and_then(|it| node.receive(it, self.now));
                self.flying.extend(answer.map(|it| (arrival, it)));
            }
            for (node, fault) in self.nodes.iter_mut().zip(self.tcp_faults) {
                while let Some(probe) = node.next_tcp_probe() {
                    self.tcp_probes += 1;
                    self.bursts += usize::from(probe.has_burst);
                    let fault = fault.filter(|it| probe.has_burst || *it != Reason::LargeDroppedV6);
                    node.end_tcp_probe(probe.snid, fault, self.now);
                }
            }
        }
        self
    }

    fn setups(&self) -> [Setup; 2] {
        self.nodes
            .each_ref()
            .map(|it| it.setups().next().unwrap().1)
    }

    /// Checks that both ends of the path agree on its state.
    #[track_caller]
    fn is(&self, state: PathState, routed: bool, verified: Option<bool>) {
        for (node, setup) in self.nodes.iter().zip(self.setups()) {
            let found = (
                node.describe(3 - node.own).state(),
                setup.routed,
                setup.verified,
            );
            assert_eq!(found, (state, routed, verified), "node {}", node.own);
        }
    }

    fn reasons(&self) -> [String; 2] {
        self.nodes
            .each_ref()
            .map(|it| it.describe(3 - it.own).reason)
    }
}

#[test]
fn clean_path_is_verified_at_once_and_never_gets_a_tunnel() {
    let mut pair = Pair::new(Mode::Auto);
    pair.is(Pending, false, None);
    pair.run(1, CLEAN).is(Direct, false, Some(true));
    pair.run(100, CLEAN);
    assert!(pair.sent.iter().all(|it| it.via != Via::Tunnel));
    assert!(pair.nodes[0].report().paths.is_empty());
}

#[test]
fn each_fault_moves_both_ends_into_the_tunnel_with_its_reason() {
    let strips: Network = |from, it| match (from, it.via) {
        (2, Via::Labelled) => Some(Datagram {
            via: Via::Plain,
            ..it
        }),
        _ => Some(it),
    };
    let drops_v6: Network = |_, it| (it.via != Via::Labelled || it.peer.is_ipv4()).then_some(it);
    let nat: Network = |from, it| match (from, it.via) {
        (_, Via::Tunnel) => Some(it),
        (1, _) => it.peer.is_ipv4().then_some(Datagram {
            peer: NAT.parse().unwrap(),
            ..it
        }),
        _ => it.message.seen.map(|_| it),
    };
    for (network, reason) in [
        (DROPS_LABELS, Reason::DroppedV4),
        (drops_v6, Reason::DroppedV6),
        (strips, Reason::Stripped),
        (nat, Reason::Translated),
    ] {
        let mut pair = Pair::new(Mode::Auto);
        pair.run(8, network).is(Tunnelled, true, Some(true));
        pair.run(300, network).is(Tunnelled, true, Some(true));
        assert_eq!(pair.reasons(), [reason; 2].map(|it| it.to_string()));
        let keepalive = pair.setups().map(|it| it.keepalive);
        assert_eq!(keepalive, [reason == Reason::Translated, false]);
    }
}

#[test]
fn tcp_that_one_end_loses_moves_both_into_the_tunnel_until_it_passes() {
    // An older manager knows neither TCP probes nor their reasons.
    let to_older: Network = |_, mut it| {
        it.message.need = it.message.need.map(|_| Reason::Earlier);
        Some(it)
    };
    for network in [CLEAN, to_older] {
        let mut pair = Pair::new(Mode::Auto);
        pair.run(5, network).tcp_faults[0] = Some(Reason::TcpDroppedV6);
        pair.run(40, network);
        for _ in 0..200 {
            pair.run(1, network).is(Tunnelled, true, Some(true));
        }
        assert_eq!(pair.reasons()[0], Reason::TcpDroppedV6.to_string());
        pair.nodes[0] = start(1, 2, Mode::Auto, &[address(2, true)], pair.now);
        for _ in 0..100 {
            pair.run(1, network).is(Tunnelled, true, Some(true));
        }
        pair.tcp_faults[0] = None;
        pair.run(40, network).is(Tunnelled, true, Some(true));
        pair.run(70, network).is(Direct, false, Some(true));
    }
}

#[test]
fn tcp_probes_are_rare_and_two_failures_move_nothing() {
    let mut pair = Pair::new(Mode::Auto);
    assert_eq!(pair.run(295, CLEAN).tcp_probes, 2 * 10);
    for _ in 0..2 {
        pair.nodes[0].end_tcp_probe(2, Some(Reason::TcpDroppedV4), pair.now);
    }
    pair.run(60, CLEAN).is(Direct, false, Some(true));
    assert!(pair.sent.iter().all(|it| it.via != Via::Tunnel));
    for (mode, network) in [(Mode::Pinned, CLEAN), (Mode::Auto, SILENT)] {
        assert_eq!(Pair::new(mode).run(60, network).tcp_probes, 0);
    }
}

#[test]
fn bursts_are_rare_and_lost_ones_keep_the_path_in_the_tunnel() {
    let mut pair = Pair::new(Mode::Auto);
    assert_eq!(pair.run(590, CLEAN).bursts, 2);
    pair.is(Direct, false, Some(true));
    pair.tcp_faults[0] = Some(Reason::LargeDroppedV6);
    pair.run(40, CLEAN).is(Tunnelled, true, Some(true));
    assert_eq!(pair.reasons()[0], Reason::LargeDroppedV6.to_string());
    // A probe shows no fault if its unlabelled burst is lost too.
    pair.nodes[0].end_tcp_probe(2, None, pair.now);
    for _ in 0..200 {
        pair.run(1, CLEAN).is(Tunnelled, true, Some(true));
    }
    pair.tcp_faults[0] = None;
    pair.run(110, CLEAN).is(Direct, false, Some(true));
}

#[test]
fn lost_tcp_stops_labels_where_there_is_no_tunnel() {
    let no_tunnel: Network = |_, it| (it.via != Via::Tunnel).then_some(it);
    for mode in [Mode::Direct, Mode::Auto] {
        let mut pair = Pair::new(mode);
        pair.tcp_faults = [Some(Reason::TcpDroppedV4); 2];
        pair.run(60, no_tunnel).is(Failed, false, Some(false));
    }
}

#[test]
fn family_that_the_tunnel_does_not_carry_is_reported_and_stays_direct_only_under_auto() {
    let tailscale: Network = |_, it| match (it.via, it.peer.is_ipv4()) {
        (Via::Labelled, false) | (Via::Tunnel, true) => None,
        _ => Some(it),
    };
    let drops_v6: Network = |_, it| (it.via != Via::Labelled || it.peer.is_ipv4()).then_some(it);
    for (mode, direct) in [
        (Mode::Auto, Some(Family::Ipv4)),
        (Mode::Preferred, None),
        (Mode::Pinned, None),
    ] {
        let mut pair = Pair::new(mode);
        pair.run(20, tailscale).is(Tunnelled, true, Some(true));
        assert_eq!(pair.setups().map(|it| it.direct_family), [direct; 2]);
        assert!(pair.reasons()[0].contains("IPv4 gets no answer in the tunnel"));
        pair.run(12, drops_v6).is(Tunnelled, true, Some(true));
        assert_eq!(pair.setups().map(|it| it.direct_family), [None; 2]);
    }
}

#[test]
fn slow_path_is_verified_and_its_faults_are_found() {
    for delay_ms in [600, 1500, 3500] {
        let mut pair = Pair::new(Mode::Auto);
        pair.delay = Duration::from_millis(delay_ms);
        pair.run(20, CLEAN);
        for _ in 0..100 {
            pair.run(1, CLEAN).is(Direct, false, Some(true));
        }
        assert!(pair.sent.iter().all(|it| it.via != Via::Tunnel));
        pair.run(80, DROPS_LABELS).is(Tunnelled, true, Some(true));
    }
}

#[test]
fn rounds_are_short_again_when_a_slow_path_recovers() {
    let mut pair = Pair::new(Mode::Auto);
    pair.delay = Duration::from_secs(3);
    pair.run(30, CLEAN).delay = Duration::ZERO;
    pair.run(20, CLEAN)
        .run(15, DROPS_LABELS)
        .is(Tunnelled, true, Some(true));
}

#[test]
fn family_without_any_connectivity_is_ignored() {
    let ipv4_only: Network = |_, it| it.peer.is_ipv4().then_some(it);
    Pair::new(Mode::Auto)
        .run(30, ipv4_only)
        .is(Direct, false, Some(true));
}

#[test]
fn path_returns_only_after_a_minute_and_then_drops_its_peer() {
    let mut pair = Pair::new(Mode::Auto);
    pair.run(5, CLEAN)
        .run(20, DROPS_LABELS)
        .is(Tunnelled, true, Some(true));
    pair.run(40, CLEAN).run(11, DROPS_LABELS).run(40, CLEAN);
    pair.is(Tunnelled, true, Some(true));
    pair.run(30, CLEAN).is(Direct, false, Some(true));
    assert_eq!(pair.run(80, CLEAN).setups().map(|it| it.peer), [false; 2]);
}

#[test]
fn path_that_works_neither_way_gets_no_route_and_no_labels() {
    for mode in [Mode::Auto, Mode::Preferred] {
        Pair::new(mode)
            .run(30, ONLY_PLAIN)
            .is(Failed, false, Some(false));
        let mut pair = Pair::new(mode);
        pair.run(10, DROPS_LABELS).is(Tunnelled, true, Some(true));
        pair.run(30, ONLY_PLAIN).is(Failed, false, Some(false));
        pair.run(15, DROPS_LABELS).is(Tunnelled, true, Some(true));
    }
}

#[test]
fn stopped_manager_changes_nothing_until_wireguard_has_no_session() {
    let mut pair = Pair::new(Mode::Auto);
    pair.run(5, CLEAN)
        .run(60, SILENT)
        .is(Failed, false, Some(true));
    assert_eq!(pair.setups().map(|it| it.peer), [false; 2]);
    pair.run(30, DROPS_LABELS)
        .run(60, SILENT)
        .is(Failed, true, Some(true));
    pair.nodes
        .iter_mut()
        .for_each(|it| it.no_session(3 - it.own));
    pair.is(Failed, false, Some(false));
}

#[test]
fn report_of_a_failed_tunnel_says_whether_wireguard_has_a_session() {
    let has_session = |pair: &Pair| pair.nodes[0].report().paths[0].has_session;
    let mut pair = Pair::new(Mode::Pinned);
    pair.run(5, CLEAN).run(60, SILENT);
    assert!(has_session(&pair), "{:?}", pair.reasons());
    pair.nodes[0].no_session(2);
    assert!(!has_session(pair.run(60, SILENT)));
    assert_eq!(pair.reasons()[0], "the tunnel does not answer");
}

#[test]
fn module_that_cannot_label_does_not_look_like_a_network_that_removes_labels() {
    // What node 2's kernel does to labelled probes and answers.
    let unlabelled: Network = |from, it| match (from, it.via) {
        (2, Via::Labelled) => Some(Datagram {
            via: Via::Plain,
            ..it
        }),
        _ => Some(it),
    };
    let unloaded: fn(&mut Paths) = |node| node.labelling.clear();
    let without_keys: fn(&mut Paths) = |node| {
        let (map, keys) = (node.peers.map.clone(), Vec::new());
        node.labelling.follow(&Arc::new(Peers { map, keys }), true);
    };
    let map_not_loaded: fn(&mut Paths) = |node| {
        node.labelling.clear();
        node.labelling.follow(&inputs(2, 2, Mode::Auto).0, false);
    };
    for fault in [unloaded, without_keys, map_not_loaded] {
        let mut pair = Pair::new(Mode::Auto);
        fault(&mut pair.run(5, CLEAN).nodes[1]);
        pair.run(120, unlabelled).is(Failed, false, Some(true));
        load(&mut pair.nodes[1]);
        pair.run(12, CLEAN).is(Direct, false, Some(true));
        assert!(pair.sent.iter().all(|it| it.via != Via::Tunnel));
    }
}

#[test]
fn manager_that_stalls_anywhere_in_a_round_moves_nothing() {
    for in_time in 0..4 {
        let mut pair = Pair::new(Mode::Auto);
        pair.run(5, CLEAN);
        let mut late = Vec::new();
        for _ in 0..120 {
            pair.now += ROUND;
            let [prober, stalled] = &mut pair.nodes;
            let arrive = |it: Datagram| Datagram {
                peer: SocketAddr::new(address(it.message.from, it.peer.is_ipv4()), 7436),
                ..it
            };
            let probes = prober.tick(pair.now).into_iter();
            let mut answers: Vec<_> = probes
                .filter_map(|it| stalled.receive(arrive(it), pair.now))
                .collect();
            let rest = answers.split_off(in_time.min(answers.len()));
            for answer in std::mem::replace(&mut late, rest)
                .into_iter()
                .chain(answers)
            {
                prober.receive(arrive(answer), pair.now);
            }
            assert_eq!(pair.setups().map(|it| it.peer), [false; 2]);
        }
    }
}

#[test]
fn restarted_manager_keeps_the_route() {
    let mut pair = Pair::new(Mode::Auto);
    pair.run(10, DROPS_LABELS);
    pair.nodes[0] = start(1, 2, Mode::Auto, &[address(2, true)], pair.now);
    for _ in 0..30 {
        pair.is(Tunnelled, true, Some(true));
        pair.run(1, DROPS_LABELS);
    }
}

#[test]
fn pinned_path_is_routed_at_once_and_sends_nothing_outside() {
    let mut pair = Pair::new(Mode::Pinned);
    pair.is(Pending, true, Some(true));
    pair.run(30, ONLY_PLAIN).is(Failed, true, Some(true));
    pair.run(15, CLEAN).is(Tunnelled, true, Some(true));
    assert!(pair.sent.iter().all(|it| it.via == Via::Tunnel));
    for node in &mut pair.nodes {
        node.update(inputs(node.own, 2, Mode::Auto), pair.now);
    }
    pair.run(5, CLEAN).is(Direct, false, Some(true));
}

fn switch(pair: &mut Pair, modes: [Mode; 2]) {
    for (node, mode) in pair.nodes.iter_mut().zip(modes) {
        node.update(inputs(node.own, 2, mode), pair.now);
    }
}

#[test]
fn prepared_path_stays_in_the_tunnel_while_either_end_requires_it() {
    let mut pair = Pair::new(Mode::Auto);
    switch(pair.run(5, CLEAN), [Mode::Preparing; 2]);
    pair.is(Pending, false, Some(true));
    pair.run(2, CLEAN).is(Tunnelled, true, Some(true));
    for other in [Mode::Preparing, Mode::Auto, Mode::Pinned, Mode::Preparing] {
        switch(&mut pair, [Mode::Pinned, other]);
        for _ in 0..30 {
            pair.is(Tunnelled, true, Some(true));
            pair.run(1, CLEAN);
        }
    }
    switch(&mut pair, [Mode::Auto; 2]);
    pair.run(5, CLEAN).is(Direct, false, Some(true));
    // The next preparation tests the tunnel again.
    switch(&mut pair, [Mode::Preparing; 2]);
    pair.run(5, ONLY_PLAIN).is(Pending, false, Some(true));
    // The other end may have finished its preparation.
    switch(&mut pair, [Mode::Auto; 2]);
    assert_eq!(pair.setups().map(|it| it.peer), [true; 2]);
}

#[test]
fn peer_that_knows_no_demand_follows_a_preparation() {
    let mut pair = Pair::new(Mode::Auto);
    switch(pair.run(5, CLEAN), [Mode::Preparing, Mode::Auto]);
    pair.run(8, CLEAN).is(Tunnelled, true, Some(true));
}

#[test]
fn failed_preparation_never_changes_routes_or_labels() {
    let no_tunnel: Network = |_, it| (it.via != Via::Tunnel).then_some(it);
    let one_family: Network =
        |from, it| (it.via != Via::Tunnel || it.peer.is_ipv4() || from == 1).then_some(it);
    for (network, reason) in [
        (no_tunnel, "the tunnel does not answer"),
        (one_family, "IPv6 gets no answer in the tunnel"),
    ] {
        let mut pair = Pair::new(Mode::Auto);
        switch(pair.run(5, CLEAN), [Mode::Preparing; 2]);
        for _ in 0..20 {
            let setups = pair.run(1, network).setups();
            assert_eq!(
                setups.map(|it| (it.routed, it.verified)),
                [(false, Some(true)); 2]
            );
        }
        pair.is(Failed, false, Some(true));
        assert!(pair.reasons()[0].contains(reason), "{:?}", pair.reasons());
        pair.run(15, CLEAN).is(Tunnelled, true, Some(true));
    }
}

#[test]
fn direct_transport_only_reports() {
    let mut pair = Pair::new(Mode::Direct);
    pair.run(10, DROPS_LABELS).is(Failed, false, Some(false));
    assert_eq!(pair.setups().map(|it| it.peer), [false; 2]);
    assert_eq!(
        pair.nodes[0].report().paths[0].reason,
        Reason::DroppedV4.to_string()
    );
    Pair::new(Mode::Direct)
        .run(10, SILENT)
        .is(Pending, false, None);
}

#[test]
fn answers_without_the_nonce_and_probes_from_elsewhere_move_nothing() {
    let wrong_nonce: Network = |_, mut it| {
        it.message.nonce ^= u64::from(it.message.seen.is_some());
        Some(it)
    };
    Pair::new(Mode::Auto)
        .run(10, wrong_nonce)
        .is(Failed, false, None);

    let mut pair = Pair::new(Mode::Auto);
    let mut probe = *pair
        .run(5, CLEAN)
        .sent
        .iter()
        .find(|it| it.message.to == 1)
        .unwrap();
    (probe.peer, probe.message.need, probe.message.seen) =
        (NAT.parse().unwrap(), Some(Reason::Stripped), None);
    for via in [Via::Plain, Via::Tunnel] {
        let answer = pair.nodes[0].receive(Datagram { via, ..probe }, pair.now);
        assert_eq!(
            answer.map(|it| (it.via, it.size)),
            (via == Via::Plain).then_some((via, 0))
        );
    }
    assert!(!pair.setups()[0].peer);
    pair.run(5, CLEAN).is(Direct, false, Some(true));
}

#[test]
fn check_finds_the_exact_mtu_and_the_loss() {
    let narrow: Network = |_, it| {
        let lost = it.via == Via::Labelled && it.message.index == 22;
        (it.size <= 1397 && !lost).then_some(it)
    };
    let mut pair = Pair::new(Mode::Auto);
    let check = v1::PathCheck {
        check: 7,
        snids: vec![2, 99],
    };
    pair.nodes[0].check(&check, pair.now);
    assert_eq!(pair.nodes[0].finished_check(), None);
    let report = pair.run(15, narrow).nodes[0].finished_check().unwrap();
    let paths = report
        .paths
        .iter()
        .map(|it| (it.snid, it.state(), it.mtu, it.sent, it.lost));
    assert_eq!(
        paths.collect::<Vec<_>>(),
        [(2, Direct, 1397, 24, 3), (99, Pending, 0, 0, 0)]
    );
    assert_eq!(report.check, 7);
}

#[test]
fn large_cluster_is_probed_at_a_bounded_rate_and_removed_nodes_are_forgotten() {
    let mut now = Instant::now();
    let mut paths = start(1, 2001, Mode::Auto, &[], now);
    let mut probed = BTreeSet::new();
    for _ in 0..100 {
        let probes = paths.tick(now);
        assert!(probes.len() <= 4 * ROUNDS_PER_BURST && paths.tick(now).is_empty());
        probed.extend(probes.iter().map(|it| it.message.to));
        now += BURST;
    }
    assert_eq!(probed.len(), 2000);
    paths.update(inputs(1, 2, Mode::Auto), now);
    assert_eq!(paths.setups().count(), 1);
    assert!(paths.queue.len() <= 1);
}
