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
        exclusive: vec![net("10.1.128.0/17")],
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
    /// One that has learned that there are no pods.
    fn with(nodes: &[SnId]) -> Self {
        let mut leader = Self::elected(nodes);
        leader.directory.witnesses = None;
        leader
    }

    fn elected(nodes: &[SnId]) -> Self {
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

    fn testify(&mut self, snid: SnId, table: &[(&str, SnId)]) {
        let (_, first) = self.directory.snapshot(snid).unwrap();
        assert!(first.wants_table && first.cleared.is_empty());
        let table = table.iter().map(|(end, owner)| (ip(end), *owner));
        self.directory.witness(snid, table.collect());
        self.load(&[snid]);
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
    let (_, all) = leader.directory.snapshot(1).unwrap();
    assert_eq!(all.cleared, [1, 2]);
    assert_eq!(all.addresses, [PodAddress::new(ip("1.0.5"), 1)]);
    leader.directory.reset();
    assert!(leader.directory.snapshot(1).is_none());
}

#[test]
fn new_leader_decides_by_the_tables_and_not_by_the_order_of_claims() {
    let mut leader = Leader::elected(&[1, 2, 3]);
    leader.claim(1, &["1.0.5", "1.0.6", "1.7.5"]);
    leader.testify(1, &[("1.0.5", 1), ("1.0.7", 2), ("1.7.5", 1)]);
    leader.testify(2, &[("1.0.5", 2), ("1.0.8", 9)]);
    assert_eq!(leader.directory.addresses(), 0);
    leader.testify(3, &[("1.0.5", 2), ("1.0.8", 9)]);
    let ends = ["1.0.5", "1.0.6", "1.0.7", "1.0.8", "1.7.5"];
    let owners = ends.map(|end| leader.owner(end));
    assert_eq!(owners, [Some(2), Some(1), None, None, None]);
    leader.claim(2, &[]);
    assert_eq!(leader.owner("1.0.5"), Some(1));
}

#[test]
fn node_that_is_offline_at_an_election_keeps_its_addresses_for_the_grace_period() {
    let mut leader = Leader::elected(&[1, 3]);
    leader.claim(1, &["1.0.5", "1.0.6"]);
    leader.testify(1, &[("1.0.5", 1)]);
    leader.testify(3, &[("1.0.5", 2)]);
    leader.pass(RECONNECTION);
    let owners = |leader: &Leader| ["1.0.5", "1.0.6"].map(|end| leader.owner(end));
    assert_eq!(owners(&leader), [Some(2), Some(1)]);
    leader.pass(GRACE - RECONNECTION);
    assert_eq!(owners(&leader), [Some(1), Some(1)]);
}

#[test]
fn only_the_shared_addresses_of_an_offline_node_are_freed() {
    let mut leader = Leader::with(&[1, 2]);
    leader.claim(1, &["1.0.5", "1.128.5"]);
    assert_eq!(leader.directory.free(1), 0);
    leader.directory.disconnect(1, leader.streams[&1].id);
    assert_eq!(leader.directory.offline(), [1]);
    assert_eq!(leader.directory.free(1), 1);
    leader.directory.set_rules(rules());
    let owners = ["1.0.5", "1.128.5"].map(|end| leader.owner(end));
    assert_eq!(owners, [None, Some(1)]);
    assert!(leader.directory.offline().is_empty());
}

#[test]
fn manager_that_is_skipped_only_briefly_is_named_too() {
    let mut leader = Leader::with(&[1, 2]);
    leader.load(&[1, 2]);
    leader.claim(1, &["1.0.5"]);
    leader.load(&[1]);
    leader.pass(PATIENCE as u64);
    assert!(leader.directory.not_following(1..=2).is_empty());
    leader.pass(1);
    leader.load(&[2]);
    assert_eq!(leader.directory.not_following(1..=2), [2]);
    leader.pass(NOTICE + 1);
    assert!(leader.directory.not_following(1..=2).is_empty());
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

#[test]
fn node_lags_until_it_confirms_a_shared_address_or_is_removed() {
    let mut leader = Leader::with(&[1, 2]);
    let lagging = |leader: &Leader| leader.directory.lagging(1, leader.directory.version);
    leader.claim(1, &["1.128.5"]);
    assert!(lagging(&leader).is_empty());
    leader.claim(1, &["1.128.5", "1.0.5"]);
    leader.load(&[1]);
    assert_eq!(lagging(&leader), [2, 3]);
    leader.load(&[2]);
    assert_eq!(lagging(&leader), [3]);
    for (quarantined, expected) in [([3], &[3][..]), ([9], &[9])] {
        let mut changed = rules();
        changed.members.remove(&3);
        changed.quarantined = quarantined.into();
        leader.directory.set_rules(changed);
        assert_eq!(lagging(&leader), expected);
    }
    let mut named = vec![2, 3, 9];
    let directory = &leader.directory;
    assert!(directory.keep_lagging(&mut named, directory.version));
    assert!(!directory.keep_lagging(&mut named, directory.version));
    assert_eq!(named, [9]);
}

#[test]
fn shared_pods_are_the_claimed_ones_or_those_that_other_tables_name() {
    let mut leader = Leader::with(&[1]);
    leader.claim(1, &["1.0.5", "1.0.6"]);
    leader.claim(1, &["1.0.5", "1.128.5", "2.0.5"]);
    assert_eq!(leader.directory.shared_pods(1), [ip("1.0.5")]);

    let mut leader = Leader::elected(&[1, 2]);
    leader.claim(1, &["1.0.6"]);
    leader.testify(2, &[("1.0.5", 1), ("1.0.7", 3)]);
    assert!(leader.directory.is_learning());
    assert_eq!(leader.directory.shared_pods(1), [ip("1.0.5")]);
}
