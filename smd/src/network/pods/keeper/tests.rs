//! Tests of the keeper's state machine. `World` simulates the module.

use std::collections::BTreeMap;
use std::net::IpAddr;

use dsi_api::v1::{self, KubernetesSettings, PodAddress, PodChanges, PodOutcome};

use crate::network::pods::keeper::machine::{Action, Event, Machine};
use crate::network::pods::keeper::{FILE, restore, save};
use crate::network::pods::{Pods, Setup, Table};
use crate::peers::StoredPeers;

fn pod(number: u8) -> IpAddr {
    IpAddr::from([10, 244, 0, number])
}

fn changes(entries: &[(u8, u32)]) -> PodChanges {
    let mut changes = PodChanges {
        settings: Some(KubernetesSettings::new(&["10.96.0.0/12".parse().unwrap()])),
        ..PodChanges::default()
    };
    for (number, snid) in entries {
        changes.addresses.push(PodAddress::new(pod(*number), *snid));
    }
    changes
}

struct World {
    machine: Machine,
    table: Table,
    module: Option<u64>,
    /// The module's addresses, each with its SnID and stamp.
    loaded: BTreeMap<IpAddr, (u16, u32)>,
    refuses: bool,
}

impl World {
    fn new() -> Self {
        Self {
            machine: Machine::new(Setup::default(), 1),
            table: Table::default(),
            module: Some(1),
            loaded: BTreeMap::new(),
            refuses: false,
        }
    }

    fn feed(&mut self, event: Event) -> Vec<Action> {
        let actions = self.machine.on(event, &mut self.table);
        if let Some(Action::Load(load)) = actions.first() {
            if self.refuses {
                self.feed(Event::Loaded(Err("no memory".into())));
                return actions;
            }
            for (address, snid) in &load.entries {
                self.loaded.insert(*address, (*snid, load.stamp));
            }
            self.loaded
                .retain(|_, (snid, stamp)| *snid != 0 && (*stamp == load.stamp || !load.prunes));
            self.feed(Event::Loaded(Ok(())));
        }
        actions
    }

    fn deliver(&mut self, changes: PodChanges) -> Vec<Action> {
        let module = self.module;
        self.feed(Event::Changes { changes, module })
    }

    fn map(&mut self, snids: &[u32]) -> Vec<Action> {
        let nodes = snids.iter().map(|&snid| v1::Node {
            snid,
            addresses: vec![format!("192.0.2.{snid}")],
            ..v1::Node::default()
        });
        let mut stored = StoredPeers::default();
        stored.map = Some(v1::NodeMap {
            nodes: nodes.collect(),
            self_snid: 1,
            ..v1::NodeMap::default()
        });
        let peers = stored.read(1).unwrap().map(Into::into);
        let module = self.module;
        self.feed(Event::Node { peers, module })
    }

    #[track_caller]
    fn assert_module_has(&self, numbers: &[u8]) {
        let expected = Vec::from_iter(numbers.iter().copied().map(pod));
        assert_eq!(Vec::from_iter(self.loaded.keys().copied()), expected);
    }
}

#[test]
fn module_gets_only_what_changes_and_before_the_other_services() {
    let mut world = World::new();
    let first = world.deliver(changes(&[(1, 1)]));
    assert!(matches!(
        first[..],
        [Action::Load(_), Action::Announce(_), Action::Publish(_)]
    ));
    let second = world.deliver(changes(&[(1, 1), (2, 2)]));
    let [Action::Load(load), Action::Announce(announced)] = &second[..] else {
        panic!("{second:?}");
    };
    assert_eq!(load.entries, [(pod(2), 2)]);
    assert!(!load.prunes);
    assert_eq!(*announced, [pod(2)]);
}

#[test]
fn cluster_without_kubernetes_causes_no_work() {
    let mut world = World::new();
    assert_eq!(world.map(&[1]), []);
    assert_eq!(world.deliver(PodChanges::default()), []);
    assert!(world.machine.is_idle());
}

#[test]
fn earlier_managers_addresses_stay_until_a_leader_answers() {
    let mut world = World::new();
    world.table.apply(&changes(&[(1, 1)]));
    world.loaded.insert(pod(9), (2, 0));
    world.map(&[1, 2]);
    world.assert_module_has(&[1, 9]);
    world.deliver(changes(&[]));
    world.assert_module_has(&[1]);
}

#[test]
fn reloaded_module_gets_the_whole_table() {
    let mut world = World::new();
    world.deliver(changes(&[(1, 1), (2, 2)]));
    assert_eq!(world.map(&[1, 2]), []);
    world.module = Some(2);
    world.loaded.clear();
    world.map(&[1, 2]);
    world.assert_module_has(&[1, 2]);
}

#[test]
fn failed_load_is_reported_and_retried_and_its_removals_are_not_lost() {
    let mut world = World::new();
    let outcome = PodOutcome::default();
    world.deliver(changes(&[(1, 1), (2, 2)]));
    world.refuses = true;
    world.deliver(changes(&[(2, 0), (3, 2)]));
    assert_eq!(world.machine.error(&outcome).unwrap(), "no memory");
    assert!(world.machine.has_failed());
    world.refuses = false;
    world.map(&[1, 2]);
    assert!(!world.machine.has_failed());
    assert_eq!(world.machine.error(&outcome), None);
    world.assert_module_has(&[1, 2, 3]);
    world.deliver(changes(&[]));
    world.assert_module_has(&[1, 3]);
}

#[test]
fn removal_while_the_module_is_out_of_reach_is_not_lost() {
    let mut world = World::new();
    world.deliver(changes(&[(1, 1), (2, 2)]));
    world.module = None;
    assert_eq!(
        world.deliver(changes(&[(2, 0)])),
        [Action::Announce(vec![pod(2)])]
    );
    world.module = Some(1);
    world.deliver(changes(&[]));
    world.assert_module_has(&[1]);
}

#[test]
fn pods_leave_with_their_node() {
    let mut world = World::new();
    world.map(&[1, 2, 3]);
    world.deliver(changes(&[(1, 1), (2, 2), (3, 3)]));
    world.map(&[1, 3]);
    world.assert_module_has(&[1, 3]);
}

#[test]
fn changed_table_is_saved_until_a_write_succeeds() {
    let mut world = World::new();
    world.map(&[1]);
    assert_eq!(world.feed(Event::SaveDue), []);
    world.deliver(changes(&[(1, 1)]));
    for is_current in [false, true] {
        assert!(!world.machine.is_idle());
        assert_eq!(world.feed(Event::SaveDue), [Action::Save]);
        world.feed(Event::Saved { is_current });
    }
    assert!(world.machine.is_idle());
}

#[test]
fn leaders_answer_counts_only_while_the_cluster_is_set_up() {
    let mut world = World::new();
    let mut outcome = PodOutcome::default();
    outcome.refused.insert("10.244.0.1".into(), "taken".into());
    let is_listed = |actions: Vec<Action>| match actions.last() {
        Some(Action::Publish(setup)) => setup.is_listed,
        other => panic!("{other:?}"),
    };
    assert!(!is_listed(world.deliver(changes(&[]))));
    assert!(is_listed(
        world.feed(Event::Answered { has_refusals: true })
    ));
    assert!(world.machine.error(&outcome).unwrap().ends_with("taken"));
    assert!(!is_listed(world.deliver(PodChanges::default())));
    assert_eq!(world.machine.error(&outcome), None);
}

#[test]
fn own_address_is_saved_only_once_it_is_confirmed() {
    let mut world = World::new();
    world.deliver(changes(&[(1, 1), (2, 1), (3, 2)]));
    world.feed(Event::SaveDue);
    world.feed(Event::Answered {
        has_refusals: false,
    });
    assert_eq!(world.feed(Event::SaveDue), [Action::Save]);

    let pods = Pods::default();
    pods.table.send_replace(world.table);
    let services = vec!["10.96.0.0/12".parse().unwrap()];
    pods.setup.send_modify(|setup| setup.services = services);
    let ready = vec![dsi_api::pods::bytes(pod(1))];
    pods.outcome
        .send_modify(|outcome| outcome.ready.clone_from(&ready));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(FILE);
    assert!(save(&pods, 1, &file));
    let restarted = Pods::default();
    restore(&restarted, 1, &file).unwrap();
    assert_eq!(restarted.outcome.borrow().ready, ready);
    assert_eq!(restarted.table.borrow().owner(pod(3)), Some(2));
}
