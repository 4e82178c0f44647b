use super::*;

/// The directory of a leader with three nodes, and the streams of their managers.
struct Leader {
    directory: Directory,
    streams: BTreeMap<SnId, Subscription>,
    skipped: usize,
}

fn rules() -> Rules {
    let net = |text: &str| text.parse().unwrap();
    let mut rules = Rules {
        services: Some(vec![net("10.96.0.0/12")]),
        accepted: [net("10.1.0.0/16")].into_iter().collect(),
        named: Arc::new(
            [net("10.1.7.0/24"), net("10.0.0.0/8")]
                .into_iter()
                .collect(),
        ),
        members: [(1, false), (2, false), (3, true)].into(),
        ..Rules::default()
    };
    rules.mapped.insert(net("10.1.3.0/24"), 3);
    rules
}

fn ip(end: &str) -> IpAddr {
    format!("10.{end}").parse().unwrap()
}

impl Leader {
    fn with(nodes: &[SnId]) -> Self {
        let mut directory = Directory::default();
        directory.set_rules(rules());
        let streams = nodes.iter().map(|it| (*it, directory.connect(*it)));
        let streams = streams.collect();
        Self {
            directory,
            streams,
            skipped: 0,
        }
    }

    fn claim(&mut self, snid: SnId, ends: &[&str]) {
        let claims = ends.iter().map(|it| ip(it)).collect();
        self.directory.claim(snid, self.streams[&snid].id, claims);
    }

    fn load(&mut self, nodes: &[SnId]) {
        for snid in nodes {
            let (id, version) = (self.streams[snid].id, self.directory.version);
            self.directory.loaded(*snid, id, version);
        }
    }

    fn pass(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.skipped += self.directory.tick());
    }

    fn owner(&self, end: &str) -> Option<SnId> {
        self.directory.owners.get(&ip(end)).copied()
    }

    fn may_start(&self, snid: SnId, end: &str) -> bool {
        let stream = &self.streams[&snid];
        let (version, outcome) = stream.outcome.borrow().clone();
        *stream.confirmed.borrow() >= version
            && outcome.ready.contains(&dsi_api::pods::bytes(ip(end)))
    }
}

#[test]
fn pod_starts_when_all_connected_nodes_have_its_address() {
    let mut leader = Leader::with(&[1, 2, 3]);
    leader.claim(1, &["1.0.5"]);
    leader.load(&[1, 2]);
    assert!(!leader.may_start(1, "1.0.5"));
    leader.load(&[3]);
    assert!(leader.may_start(1, "1.0.5"));
}

#[test]
fn silent_or_absent_manager_delays_pods_only_for_a_while() {
    let brief = PATIENCE as u64;
    for (nodes, leaves, wait) in [
        (2, false, RECONNECTION),
        (3, false, brief),
        (3, true, brief),
    ] {
        let mut leader = Leader::with(&[1, 2, 3][..nodes]);
        if leaves {
            leader.directory.disconnect(3, leader.streams[&3].id);
        }
        leader.claim(1, &["1.0.5"]);
        leader.load(&[1, 2]);
        leader.pass(wait - 1);
        assert!(!leader.may_start(1, "1.0.5"));
        leader.pass(2);
        assert!(leader.may_start(1, "1.0.5"));
        leader.claim(2, &["1.0.6"]);
        leader.load(&[1, 2]);
        assert!(leader.may_start(2, "1.0.6"));
    }
}

#[test]
fn manager_that_connects_late_gets_time_to_load_but_not_for_ever() {
    let after_a_late_connection = || {
        let mut leader = Leader::with(&[1, 2]);
        leader.claim(1, &["1.0.5"]);
        leader.load(&[1, 2]);
        leader.pass(2 * PATIENCE as u64);
        leader.streams.insert(3, leader.directory.connect(3));
        leader.pass(2);
        assert!(!leader.may_start(1, "1.0.5"));
        leader
    };
    let mut leader = after_a_late_connection();
    leader.load(&[3]);
    assert!(leader.may_start(1, "1.0.5"));

    let mut leader = after_a_late_connection();
    for _ in 0..PATIENCE {
        leader.directory.connect(3);
        leader.pass(1);
    }
    assert!(leader.may_start(1, "1.0.5"));
}

#[test]
fn address_moves_once_its_node_has_released_it_or_stays_offline() {
    let mut leader = Leader::with(&[1, 2]);
    leader.claim(1, &["1.0.5", "1.0.6"]);
    leader.claim(2, &["1.0.5", "1.0.6"]);
    let owners = |it: &Leader| ["1.0.5", "1.0.6"].map(|end| it.owner(end).unwrap());
    assert_eq!(owners(&leader), [1, 1]);
    leader.claim(1, &["1.0.6"]);
    assert_eq!(owners(&leader), [2, 1]);
    leader.directory.disconnect(1, leader.streams[&1].id);
    leader.pass(GRACE - 1);
    assert_eq!(owners(&leader), [2, 1]);
    let all = "10.1.0.0/24".parse().unwrap();
    assert_eq!(
        [1, 2].map(|it| leader.directory.rival(it, all)),
        [Some(2), Some(1)]
    );
    leader.pass(1);
    assert_eq!(leader.directory.rival(2, all), None);
    assert_eq!(owners(&leader), [2, 2]);
    leader.streams.insert(1, leader.directory.connect(1));
    leader.claim(1, &["1.0.6"]);
    assert_eq!(owners(&leader), [2, 2]);
}

#[test]
fn pods_get_only_addresses_that_their_node_could_report() {
    let mut leader = Leader::with(&[1, 3]);
    let ends = ["1.0.5", "2.0.5", "1.7.5", "1.3.5"];
    leader.claim(1, &ends);
    assert_eq!(ends.map(|it| leader.owner(it)), [Some(1), None, None, None]);
    assert_eq!(leader.streams[&1].outcome.borrow().1.refused.len(), 3);
    leader.claim(3, &["1.3.5", "1.0.6"]);
    assert_eq!(
        ["1.3.5", "1.0.6"].map(|it| leader.owner(it)),
        [Some(3), None]
    );
    let mut changed = rules();
    changed.accepted = ["10.2.0.0/16".parse().unwrap()].into_iter().collect();
    leader.directory.set_rules(changed);
    assert_eq!(
        ends.map(|it| leader.owner(it)),
        [None, Some(1), None, Some(3)]
    );
}

#[test]
fn released_addresses_linger_and_are_bounded() {
    let mut leader = Leader::with(&[1]);
    leader.claim(1, &["1.0.5", "1.0.6"]);
    leader.claim(1, &["1.0.6"]);
    leader.pass(LINGER);
    assert_eq!(leader.owner("1.0.5"), Some(1));
    leader.pass(LINGER);
    assert_eq!(
        ["1.0.5", "1.0.6"].map(|it| leader.owner(it)),
        [None, Some(1)]
    );
    for n in 0..2 * MAX_PODS {
        leader.claim(1, &[&format!("1.{}.{}", 100 + n / 256, n % 256)]);
    }
    assert_eq!(leader.directory.addresses(), MAX_PODS + 1);
}

#[test]
fn new_leader_replaces_only_the_addresses_of_nodes_that_have_reported() {
    let mut leader = Leader::with(&[1, 2, 3]);
    leader.claim(1, &["1.0.5"]);
    leader.claim(2, &[]);
    let (_, all) = leader.directory.snapshot().unwrap();
    assert_eq!(all.cleared, [1, 2]);
    assert_eq!(all.addresses, [PodAddress::new(ip("1.0.5"), 1)]);
    leader.directory.reset();
    assert!(leader.directory.snapshot().is_none());
}

#[test]
fn manager_that_opens_no_stream_is_named_after_a_while() {
    let mut leader = Leader::with(&[1]);
    assert!(leader.directory.not_following(1..=3).is_empty());
    let id = leader.directory.connect(3).id;
    leader.directory.loaded(3, id, leader.directory.version);
    leader.load(&[1]);
    leader.pass(LINGER);
    assert_eq!(leader.directory.not_following(1..=3), [2]);
}

#[test]
fn manager_that_falls_behind_is_counted_and_named_until_it_catches_up() {
    let mut leader = Leader::with(&[1, 2, 3]);
    leader.load(&[1, 2, 3]);
    leader.claim(1, &["1.0.5"]);
    leader.load(&[1, 3]);
    let mut named = Vec::new();
    for _ in 0..4 * PATIENCE {
        leader.pass(1);
        named = leader.directory.not_following(1..=3);
    }
    assert_eq!((named, leader.skipped), (vec![2], 1));
    leader.load(&[2]);
    assert!(leader.directory.not_following(1..=3).is_empty());
}
