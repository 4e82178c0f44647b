#[path = "../../../../lib/testing/src/effort.rs"]
mod effort;

use dsi_api::v1;
use dsi_netlink::{Mode, NodeEntry, Phase, Status};
use proptest::prelude::*;

use super::*;

/// A fake module that stores the node map, and records the manager's requests.
#[derive(Default)]
struct Module {
    /// Whether it lacks `blocked-set`, as the module of release 1.1.0 does.
    lacks_blocking: bool,
    instance: u64,
    phase: Option<Phase>,
    addresses: BTreeMap<u32, Vec<IpAddr>>,
    networks: BTreeMap<IpNet, u32>,
    unlisted: BTreeMap<IpAddr, u32>,
    keys: BTreeMap<u32, [u8; 16]>,
    fetching: bool,
    /// In a batch: whether a node has been deleted in it.
    batch: Option<bool>,
    sweeps: usize,
    requests: Vec<String>,
    /// Address prefixes that must belong to some node after every request to the module.
    watched: Vec<IpNet>,
}

fn refused(errno: i32) -> Result<(), NetlinkError> {
    Err(NetlinkError::Refused {
        operation: "test",
        errno,
        message: Some("unusable".into()),
    })
}

impl Module {
    fn done(&mut self, request: String) -> Result<(), NetlinkError> {
        for prefix in &self.watched {
            let mut hosts = self.addresses.values().flatten();
            let is_mapped =
                self.networks.contains_key(prefix) || hosts.any(|it| IpNet::from(*it) == *prefix);
            assert!(is_mapped, "{prefix} has no node after {request}");
        }
        self.requests.push(request);
        Ok(())
    }

    /// Checks that the module has exactly this map, with a key for each other node.
    #[track_caller]
    fn has(&self, peers: &Peers) {
        let mut nodes = peers.map.nodes.clone();
        nodes.retain(|_, addresses| !addresses.is_empty());
        assert_eq!(self.addresses, nodes);
        let networks = peers
            .map
            .networks
            .iter()
            .filter(|(snid, _)| nodes.contains_key(snid));
        let networks = networks.flat_map(|(snid, all)| all.iter().map(|it| (*it, *snid)));
        assert_eq!(self.networks, networks.collect());
        assert!(self.keys.keys().eq(nodes.keys().filter(|snid| **snid != 1)));
    }
}

impl Kernel for Module {
    fn status(&mut self) -> Result<Status, NetlinkError> {
        Ok(Status {
            is_whole: true,
            module_version: String::new(),
            mode: Mode::NoPolicy,
            policy_version: 0,
            policy_epoch: 0,
            snid: 1,
            cluster: None,
            key_epoch: 0,
            nodes: self.addresses.len() as u32,
            tasks: 0,
            sockets: 0,
            anchor: false,
            hooks: vec![],
            counters: vec![],
            signers_version: 0,
            instance: self.instance,
            phase: self.phase.or(Some(Phase::Execution)),
        })
    }

    fn image_format(&mut self) -> Result<u32, NetlinkError> {
        Ok(dsi_engine::image::FORMAT)
    }

    fn guard_metadata(&mut self) -> Result<(), NetlinkError> {
        unreachable!()
    }

    fn peer_scid(&mut self, _: std::os::fd::BorrowedFd<'_>) -> Result<u32, NetlinkError> {
        unreachable!()
    }

    fn set_quarantine(&mut self, _: &[(u32, u32)]) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn set_blocked(&mut self, _: &[IpNet]) -> Result<(), NetlinkError> {
        if self.lacks_blocking {
            refused(95)
        } else {
            Ok(())
        }
    }

    fn claim_management(&mut self) -> Result<bool, NetlinkError> {
        unreachable!()
    }

    fn configure(&mut self, _: u32, _: &[u8; 16], _: &[u8]) -> Result<(), NetlinkError> {
        unreachable!()
    }

    fn change_signers(&mut self, _: &[u8], _: &[u8]) -> Result<(), NetlinkError> {
        unreachable!()
    }

    fn install_policy(&mut self, _: &[u8], _: &[u8]) -> Result<u64, NetlinkError> {
        unreachable!()
    }

    fn set_phase(&mut self, phase: Phase) -> Result<(), NetlinkError> {
        self.phase = Some(phase);
        self.done("phase".into())
    }

    fn nodes(&mut self) -> Result<Vec<NodeEntry>, NetlinkError> {
        let entry = |(snid, addresses)| NodeEntry {
            snid,
            addresses,
            key_epoch: self.keys.contains_key(&snid).into(),
        };
        let entries = self.addresses.clone().into_iter().map(entry).collect();
        self.done("dump".into())?;
        Ok(entries)
    }

    fn set_node(
        &mut self,
        snid: u32,
        addresses: Option<&[IpAddr]>,
        key: Option<TxKey<'_>>,
    ) -> Result<(), NetlinkError> {
        let new = addresses.unwrap_or_default();
        let others = self.addresses.iter().filter(|(other, _)| **other != snid);
        if others.flat_map(|(_, all)| all).any(|it| new.contains(it))
            || new.iter().any(IpAddr::is_multicast)
            || new.len() > 8
            || new.is_empty() && !self.addresses.contains_key(&snid)
        {
            return refused(22);
        }
        if !new.is_empty() {
            self.addresses.insert(snid, new.to_vec());
        }
        self.keys.extend(key.map(|key| (snid, *key.key)));
        self.done(format!("node {snid}"))
    }

    fn set_networks(
        &mut self,
        snid: u32,
        networks: &[IpNet],
        unlisted: &[IpAddr],
    ) -> Result<(), NetlinkError> {
        if !self.addresses.contains_key(&snid) || networks.iter().any(|it| it.addr().is_multicast())
        {
            return refused(22);
        }
        self.networks.retain(|_, owner| *owner != snid);
        self.networks.extend(networks.iter().map(|it| (*it, snid)));
        self.unlisted.retain(|_, owner| *owner != snid);
        self.unlisted.extend(unlisted.iter().map(|it| (*it, snid)));
        self.done(format!("networks {snid}"))
    }

    fn set_transport(&mut self, option: u8, probing: bool) -> Result<(), NetlinkError> {
        self.done(format!("transport {option} {probing}"))
    }

    fn set_fetching(&mut self, fetching: bool) -> Result<(), NetlinkError> {
        self.fetching = fetching;
        Ok(())
    }

    fn begin_batch(&mut self) -> Result<(), NetlinkError> {
        self.batch = Some(false);
        Ok(())
    }

    fn end_batch(&mut self) -> Result<(), NetlinkError> {
        self.sweeps += usize::from(self.batch.take().unwrap());
        Ok(())
    }

    fn delete_node(&mut self, snid: u32) -> Result<(), NetlinkError> {
        match &mut self.batch {
            Some(is_due) => *is_due = true,
            None => self.sweeps += 1,
        }
        self.addresses.remove(&snid).unwrap();
        self.networks.retain(|_, owner| *owner != snid);
        self.keys.remove(&snid);
        self.done(format!("delete {snid}"))
    }

    fn set_key(&mut self, _: u32, _: Option<&[u8; 16]>, _: bool) -> Result<(), NetlinkError> {
        self.done("secret".into())
    }
}

/// The peers of node 1. Each text lists a node's addresses, its networks (with `/`) and its unlisted addresses (after `?`).
fn peers(nodes: &[impl AsRef<str>]) -> Arc<Peers> {
    let node = |(text, snid): (&str, u32)| {
        let mut node = v1::Node {
            snid,
            ..v1::Node::default()
        };
        for word in text.split_whitespace() {
            match word.strip_prefix('?') {
                Some(address) => node.unlisted.push(address.into()),
                None if word.contains('/') => node.networks.push(word.into()),
                None => node.addresses.push(word.into()),
            }
        }
        node
    };
    let map = v1::NodeMap {
        nodes: nodes.iter().map(AsRef::as_ref).zip(1..).map(node).collect(),
        self_snid: 1,
        ..v1::NodeMap::default()
    };
    let pair = |node: &v1::Node| v1::PairKey {
        snid: node.snid,
        key: vec![7; 16],
    };
    let keys = v1::Keys {
        epoch: 1,
        receive_secret: vec![1; 16],
        send: map.nodes.iter().map(pair).collect(),
        active: true,
        tunnel_epoch: 0,
    };
    Arc::new(Peers {
        map: NodeMap::read(&map, 1).unwrap(),
        keys: vec![Keys::read(&keys).unwrap()],
    })
}

fn loaded(peers: &Arc<Peers>) -> (LoadedMap, Module) {
    let mut map = LoadedMap::default();
    let mut module = Module::default();
    map.load(&mut module, 1, peers).unwrap();
    (map, module)
}

#[test]
fn one_change_among_thousands_of_nodes_is_one_request() {
    let mut nodes: Vec<_> = (0..effort::effort(2_000, 10_000))
        .map(|n| format!("10.0.{}.{}", n / 256, n % 256))
        .collect();
    let mut module = Module::default();
    let first = peers(&nodes);
    module.addresses = first.map.nodes.clone();
    let mut map = LoadedMap::default();
    map.load(&mut module, 1, &first).unwrap();
    for (word, request) in [(" 10.1.0.1", "node 78"), (" 10.2.0.0/24", "networks 78")] {
        module.requests.clear();
        nodes[77].push_str(word);
        map.load(&mut module, 1, &peers(&nodes)).unwrap();
        assert_eq!(module.requests, [request]);
    }
}

#[test]
fn removing_200_nodes_takes_one_sweep() {
    let nodes: Vec<_> = (1..=201).map(|n| format!("10.0.0.{n}")).collect();
    let (mut map, mut module) = loaded(&peers(&nodes));
    let rest = peers(&nodes[..1]);
    map.load(&mut module, 1, &rest).unwrap();
    module.has(&rest);
    assert_eq!((module.sweeps, module.batch), (1, None));
}

#[test]
fn only_the_nodes_that_the_next_revision_names_are_loaded() {
    let revision = |number, nodes: &[&str]| {
        let mut peers = peers(nodes);
        let map = &mut Arc::get_mut(&mut peers).unwrap().map;
        (map.revision, map.changed) = (number, Some([3].into()));
        peers
    };
    let (mut map, mut module) = loaded(&revision(1, &["10.0.0.1", "10.0.0.2"]));
    // Node 2's address changes too, but the revision names only node 3, so node 2 must not be loaded.
    let nodes = ["10.0.0.1", "10.0.0.9", "10.0.0.3"];
    module.requests.clear();
    map.load(&mut module, 1, &revision(2, &nodes)).unwrap();
    assert_eq!(module.requests, ["node 3", "node 3"], "address and key");
    let nodes = ["10.0.0.1", "10.0.0.8", "10.0.0.3"];
    map.load(&mut module, 1, &revision(4, &nodes)).unwrap();
    module.has(&peers(&nodes));
}

#[test]
fn keys_that_only_the_module_has_are_fetched_again() {
    let all = peers(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let mut some = Peers::clone(&all);
    some.map.on_demand = true;
    some.keys[0].send.remove(&3);
    let (_, mut module) = loaded(&all);
    let mut restarted = LoadedMap::default();
    restarted.load(&mut module, 1, &some.into()).unwrap();
    assert_eq!(
        (module.fetching, restarted.forgotten_contacts()),
        (true, vec![3])
    );
    restarted.load(&mut module, 1, &all).unwrap();
    assert_eq!(
        (module.fetching, restarted.forgotten_contacts()),
        (false, vec![])
    );
}

#[test]
fn prefixes_move_without_a_gap() {
    let steps = [
        ["10.0.0.1", "10.0.0.2 10.0.0.9 10.9.0.0/24"],
        ["10.0.0.1 10.0.0.9 10.9.0.0/24", "10.0.0.2"],
        ["10.0.0.1 10.0.0.9/32", "10.0.0.2 10.9.0.0/24"],
        ["10.0.0.1", "10.0.0.2 10.0.0.9 10.9.0.0/24"],
        ["10.0.0.1 10.0.0.9/32 10.9.0.0/24", "10.0.0.2"],
    ];
    let (mut map, mut module) = loaded(&peers(&steps[0]));
    module.watched = ["10.0.0.1/32", "10.0.0.2/32", "10.0.0.9/32", "10.9.0.0/24"]
        .map(|it| it.parse().unwrap())
        .into();
    for step in steps {
        map.load(&mut module, 1, &peers(&step)).unwrap();
        module.has(&peers(&step));
    }
}

#[test]
fn bad_entries_cost_only_themselves() {
    let mut bad = peers(&[
        "10.0.0.1 x",
        "224.0.0.1 10.0.0.2 10.0.0.1",
        "10.0.0.3 224.1.0.0/16 10.3.0.0/16",
    ]);
    Arc::get_mut(&mut bad).unwrap().map.phase = Phase::Installation;
    let (mut map, mut module) = loaded(&bad);
    let good = peers(&["10.0.0.1", "10.0.0.2", "10.0.0.3 10.3.0.0/16"]);
    module.has(&good);
    assert_eq!(module.phase, Some(Phase::Installation));
    for part in ["`x`", "`10.0.0.1`", "node 2: ", "1 more"] {
        assert!(map.problems().contains(part), "{}", map.problems());
    }
    map.load(&mut module, 1, &good).unwrap();
    assert_eq!(map.problems(), "");
}

#[test]
fn addresses_beyond_the_entry_become_networks() {
    let twelve: String = (1..=12).map(|n| format!("10.2.0.{n} ")).collect();
    let wanted = peers(&["10.0.0.1 ?10.7.0.1", &format!("{twelve} ?10.7.0.1")]);
    let (map, module) = loaded(&wanted);
    assert_eq!((module.addresses[&2].len(), module.networks.len()), (8, 4));
    assert_eq!(module.unlisted, [([10, 7, 0, 1].into(), 1)].into());
    assert_eq!(map.problems(), "");
}

#[test]
fn module_that_cannot_block_is_an_error_only_if_a_node_is_blocked() {
    let plain = peers(&["10.0.0.1", "10.0.0.2"]);
    let mut blocking = peers(&["10.0.0.1", "10.0.0.2"]);
    Arc::get_mut(&mut blocking).unwrap().map.blocked = vec!["10.0.0.3/32".parse().unwrap()];
    for lacks_blocking in [false, true] {
        let mut map = LoadedMap::default();
        let mut module = Module {
            lacks_blocking,
            ..Module::default()
        };
        map.load(&mut module, 1, &plain).unwrap();
        assert_eq!(map.problems(), "");
        map.load(&mut module, 1, &blocking).unwrap();
        assert_eq!(map.problems().contains("upgrade dsm.ko"), lacks_blocking);
        module.has(&plain);
    }
}

#[test]
fn reloaded_module_probes_before_it_gets_keys() {
    let mut wanted = peers(&["10.0.0.1", "10.0.0.2 10.2.0.0/24"]);
    Arc::get_mut(&mut wanted).unwrap().map.network = Some(v1::NetworkSettings {
        transport: Transport::Auto.into(),
        label_option: 200,
        ..v1::NetworkSettings::default()
    });
    let (mut map, _) = loaded(&wanted);
    let mut module = Module {
        instance: 1,
        ..Module::default()
    };
    map.load(&mut module, 1, &wanted).unwrap();
    assert_eq!(
        module.requests[..3],
        ["dump", "transport 200 true", "secret"]
    );
    module.has(&wanted);
}

proptest! {
    /// The module ends up with exactly the wanted node map after each of a sequence of random maps. Each map hands out
    /// the same few IP addresses at random, as node addresses or as /32 networks.
    #[test]
    fn any_sequence_of_maps_is_loaded_exactly(
        maps in prop::collection::vec((prop::array::uniform6((0..5_usize, any::<bool>())), any::<bool>()), 1..6),
    ) {
        let (mut map, mut module) = (LoadedMap::default(), Module::default());
        for (owners, restarts) in maps {
            let mut nodes = vec![String::new(); 5];
            for (n, (owner, is_network)) in owners.into_iter().enumerate() {
                nodes[owner] += &format!("10.0.0.{n}{} ", if is_network { "/32" } else { "" });
            }
            if restarts {
                map = LoadedMap::default();
            }
            let wanted = peers(&nodes[..4]);
            map.load(&mut module, 1, &wanted).unwrap();
            module.has(&wanted);
        }
    }
}
