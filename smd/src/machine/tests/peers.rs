//! The node map, gossiped revocations and the lease.

use super::*;

#[test]
fn peers_go_to_the_kernel_before_a_policy() {
    let mut world = World::started();
    world.feed(Event::Tick);
    world.now += Duration::from_secs(60);
    world.feed(Event::Tick);
    assert!(matches!(world.operation, Some(Operation::Poll)));
    world.feed(policy(world.bundle(3)));
    world.feed(Event::Received(keyed_map(9, &[1, 2], 1)));
    let operation = world.operation.take().unwrap();
    let outcome = world.operate(operation);
    world.feed(Event::Kernel(outcome));
    assert!(matches!(world.operation, Some(Operation::SetPeers(_))));
    world.settle();
    assert_eq!(
        (world.installed.as_slice(), world.disk_peers),
        ([3].as_slice(), 9)
    );
    assert_eq!(world.last_report().unwrap().node_map_version, 9);
}

#[test]
fn stream_of_node_maps_does_not_hold_up_a_policy() {
    let mut world = World::started();
    world.feed(Event::Received(map(1, &[1, 2])));
    world.feed(policy(world.bundle(3)));
    for version in 2..5 {
        world.feed(Event::Received(map(version, &[1, 2])));
        let operation = world.operation.take().unwrap();
        let outcome = world.operate(operation);
        world.feed(Event::Kernel(outcome));
    }
    assert_eq!(world.installed, [3]);
    world.settle();
    assert_eq!(world.last_report().unwrap().node_map_version, 4);
}

#[test]
fn invalid_peers_are_reported_and_the_known_ones_stay() {
    let mut world = World::started();
    world.feed(Event::Received(map(1, &[1, 2])));
    world.settle();
    let mut other = node_map(2, &[1, 2]);
    other.self_snid = 2;
    world.feed(Event::Received(peers_message(other)));
    world.settle();
    let report = world.last_report().unwrap();
    assert!(report.error.contains("map of node 2"), "{}", report.error);
    assert_eq!((report.node_map_version, world.disk_peers), (1, 1));
}

fn peers(base: &str, tag: &str, version: u64, nodes: &[u32]) -> Event {
    Event::Received(peers_message(v1::Peers {
        tag: tag.into(),
        base: base.into(),
        ..node_map(version, nodes)
    }))
}

#[test]
fn hello_reports_the_map_tag_and_updates_apply_only_to_that_base() {
    let mut world = World::started();
    assert_eq!(world.connects[0].peers.as_deref(), Some(&[][..]));
    world.feed(peers("", "first", 1, &[1, 2]));
    world.feed(peers("first", "second", 2, &[3]));
    world.settle();
    // The second arrived before the module had the first, so it is written later.
    assert_eq!(world.disk_peers, 1);
    world.pass(Duration::from_secs(5));
    let known = world.machine.peers().unwrap().map.nodes.len();
    assert_eq!((known, world.disk_peers, world.disconnects), (3, 2, 0));
    // A node map update that is based on a map that this node does not have is rejected.
    world.feed(peers("other", "third", 3, &[4]));
    world.tick();
    assert_eq!((world.disk_peers, world.disconnects), (2, 1));
    let hello = world.connects.last().unwrap();
    assert_eq!(hello.peers.as_deref(), Some(&b"second"[..]));
    world.feed(Event::Connected);
    world.feed(peers("second", "third", 3, &[4]));
    world.settle();
    assert_eq!((world.disk_peers, world.disconnects), (3, 1));
}

#[test]
fn large_map_is_stored_later_after_a_join_and_at_once_after_a_removal() {
    let on_demand = |event, gone: &[u32]| {
        let Event::Received(ToManager {
            body: Some(to_manager::Body::Peers(mut peers)),
        }) = event
        else {
            unreachable!("they are peers")
        };
        (peers.on_demand, peers.gone) = (true, gone.to_vec());
        let body = Some(to_manager::Body::Peers(peers));
        Event::Received(ToManager { body })
    };
    let mut world = World::started();
    world.feed(on_demand(peers("", "first", 1, &[1, 2]), &[]));
    world.feed(on_demand(peers("first", "second", 2, &[3]), &[]));
    world.settle();
    let loaded = world.last_report().unwrap().node_map_version;
    assert_eq!((loaded, world.disk_peers), (2, 1));
    assert!(world.machine.unstored_peers().is_some() && world.machine.not_stored().is_empty());
    world.now += Duration::from_secs(5);
    world.feed(Event::Tick);
    assert_eq!(world.disk_peers, 2);
    world.feed(on_demand(peers("second", "third", 3, &[]), &[2]));
    assert_eq!(world.disk_peers, 3);
    assert!(world.machine.unstored_peers().is_none());
}

#[test]
fn connection_is_replaced_at_once_only_if_its_address_was_removed() {
    let mut world = World::started();
    for (broke_connection, counts) in [(false, (0, 1)), (true, (1, 2))] {
        world.feed(Event::AddressesChanged { broke_connection });
        assert_eq!((world.disconnects, world.connects.len()), counts);
    }
}

#[test]
fn settings_survive_updates_and_only_a_server_that_sends_them_gets_reports() {
    let mut world = World::started();
    let network = Some(v1::NetworkSettings {
        tunnel_port: 7435,
        ..Default::default()
    });
    let map = v1::NodeMap {
        network,
        ..Default::default()
    };
    let first = v1::Peers {
        tag: "first".into(),
        nodes: map.encode_to_vec().into(),
        self_snid: 1,
        ..Default::default()
    };
    world.feed(Event::Received(ToManager {
        body: Some(to_manager::Body::Peers(first)),
    }));
    assert!(world.machine.server_accepts_reports());
    world.restart();
    world.feed(Event::Connected);
    world.feed(peers("first", "second", 2, &[1]));
    assert_eq!(world.machine.peers().unwrap().map.network, network);
    assert!(!world.machine.server_accepts_reports());
}

fn lease(length: Duration) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::Lease(v1::Lease {
            seconds: length.as_secs(),
            fail_safe: None,
        })),
    })
}

impl World {
    /// The SnIDs in the kernel's node map, and those in the stored one.
    fn trusted_nodes(&self) -> (Vec<u32>, Vec<u32>) {
        let in_kernel = self.peers.as_ref().map(|peers| peers.map.nodes.keys());
        let on_disk = self.disk_stored_peers.map.iter().flat_map(|map| &map.nodes);
        let mut on_disk: Vec<u32> = on_disk.map(|node| node.snid).collect();
        on_disk.sort_unstable();
        (in_kernel.into_iter().flatten().copied().collect(), on_disk)
    }
}

#[test]
fn gossiped_revocations_apply_only_without_a_server_and_if_newer() {
    let mut world = World::started();
    world.feed(peers("", "first", 5, &[1, 2, 3]));
    let after = |world: &mut World, node_map_version, snids: &[u32]| {
        world.feed(Event::Revoked(
            v1::Revocations {
                node_map_version,
                snids: snids.to_vec(),
                ..Default::default()
            },
            Vec::new(),
        ));
        world.settle();
        let (in_kernel, on_disk) = world.trusted_nodes();
        assert_eq!(in_kernel, on_disk);
        in_kernel
    };
    assert_eq!(after(&mut world, 7, &[2]), [1, 2, 3]);
    world.feed(Event::Disconnected("it is cut off".into()));
    assert_eq!(after(&mut world, 4, &[2]), [1, 2, 3], "restored since");
    assert_eq!(after(&mut world, 7, &[1, 9]), [1, 2, 3]);
    assert_eq!(after(&mut world, 6, &[2]), [1, 3]);
    world.restart();
    assert_eq!(world.machine.revocations().unwrap().snids, [1, 9]);
    assert_eq!(
        after(&mut world, 8, &[]),
        [1, 3],
        "only a server brings a node back"
    );
    assert_eq!(
        world.connects.last().unwrap().peers.as_deref(),
        Some(&[][..])
    );
}

#[test]
fn other_nodes_are_trusted_without_a_server_until_the_lease_expires() {
    let mut world = World::started();
    world.feed(lease(MINUTE));
    world.feed(peers("", "first", 1, &[1, 2, 3]));
    // While a server is connected, the lease does not expire, however long the server is silent.
    world.pass(10 * MINUTE);
    let all = (vec![1, 2, 3], vec![1, 2, 3]);
    assert_eq!(world.trusted_nodes(), all);
    world.feed(Event::Disconnected("it stops".into()));
    world.pass(MINUTE / 2);
    assert_eq!(world.trusted_nodes(), all);
    // A server that sends the node map in time renews the lease.
    world.feed(Event::Connected);
    world.feed(peers("", "first", 1, &[1, 2, 3]));
    world.feed(Event::Disconnected("it stops again".into()));
    world.pass(MINUTE / 2 + MINUTE / 4);
    // A connection that ends before the node map arrives does not renew the lease.
    world.feed(Event::Connected);
    world.feed(lease(MINUTE));
    world.feed(Event::Disconnected("it is silent".into()));
    assert_eq!(world.trusted_nodes(), all);
    world.pass(MINUTE / 4);
    assert_eq!(world.trusted_nodes(), (vec![1], vec![1]));
    // After the lease has expired, restarting the manager does not restore its trust in the other nodes. The manager
    // asks the next server for the whole node map.
    world.restart();
    world.pass(MINUTE / 4);
    assert_eq!(world.trusted_nodes(), (vec![1], vec![1]));
    let hello = world.connects.last().unwrap();
    assert_eq!(hello.peers.as_deref(), Some(&[][..]));
    world.feed(Event::Connected);
    world.feed(peers("", "second", 1, &[1, 2]));
    world.settle();
    assert_eq!(world.trusted_nodes(), (vec![1, 2], vec![1, 2]));
}

#[test]
fn lease_starts_with_the_manager_and_a_zero_lease_never_expires() {
    for (length, after) in [(MINUTE, vec![1]), (Duration::ZERO, vec![1, 2])] {
        let mut world = World::started();
        world.feed(lease(length));
        world.feed(peers("", "first", 1, &[1, 2]));
        world.settle();
        world.restart();
        world.pass(MINUTE / 2);
        assert_eq!(world.trusted_nodes().0, [1, 2]);
        world.pass(10 * MINUTE);
        assert_eq!(world.trusted_nodes(), (after.clone(), after));
    }
}
