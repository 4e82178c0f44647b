//! Tests of label keys on demand, against the manager's own code for applying node map updates.

use dsi_api::v1::to_manager::Body;
use smd::peers::StoredPeers;

use super::history::FEW;
use super::tests::{change, held, members, node};
use super::*;
use crate::distribution::encode::Encoded;
use crate::state::network::{NodeNetwork, Tunnel};
use crate::state::{Change, Command, Node, NodeSecret};

/// Node 1's manager and its session.
#[derive(Default)]
struct Manager {
    stored: StoredPeers,
    contacts: Contacts,
}

impl Manager {
    fn with(contacts: &[SnId]) -> Self {
        Self {
            stored: StoredPeers::default(),
            contacts: Contacts::new(contacts),
        }
    }

    /// Takes the next node map update, and returns it.
    async fn update(&mut self, history: &NodeMapHistory, state: &State) -> v1::Peers {
        let prepared = history.since(state, 1, tag(&self.stored.tag), &self.contacts);
        let Body::Peers(peers) = Encoded::peers(prepared.unwrap().finish().await).read() else {
            panic!("another message")
        };
        self.stored.take(peers.clone()).unwrap();
        self.sort();
        peers
    }

    fn sort(&mut self) {
        let nodes = &mut self.stored.map.as_mut().unwrap().nodes;
        nodes.sort_by_key(|node| node.snid);
        for keys in &mut self.stored.keys {
            keys.send.sort_by_key(|key| key.snid);
        }
    }

    fn nodes(&self) -> &[v1::Node] {
        &self.stored.map.as_ref().unwrap().nodes
    }

    /// For each epoch, the nodes for which the manager has a label key.
    fn keyed(&self) -> Vec<(u32, Vec<SnId>)> {
        let snids = |keys: &v1::Keys| keys.send.iter().map(|key| key.snid).collect();
        let keys = self.stored.keys.iter();
        keys.map(|keys| (keys.epoch, snids(keys))).collect()
    }

    /// Checks that this manager has what a new manager with these contacts gets from a new server.
    async fn assert_current(&self, state: &State, contacts: &[SnId]) {
        let mut new = Self::with(contacts);
        new.update(&NodeMapHistory::new(0), state).await;
        assert_eq!(self.stored, new.stored);
    }
}

/// The SnIDs that a node map update lists.
fn listed(peers: &v1::Peers) -> Vec<SnId> {
    let nodes = peers.map().unwrap().nodes;
    nodes.iter().map(|node| node.snid).collect()
}

fn with_tunnel(snid: SnId, generation: u32) -> Change {
    let tunnel = Some(Tunnel {
        public_key: [snid as u8; 32],
        generation,
        from: None,
    });
    let record = Some(Box::new(NodeNetwork {
        tunnel,
        ..NodeNetwork::default()
    }));
    Change::NodeNetwork { snid, record }
}

fn run(state: &mut State, command: &Command) {
    let (_, changes) = state.decide(command).unwrap();
    changes.into_iter().for_each(|change| state.absorb(change));
}

#[tokio::test]
async fn manager_gets_all_addresses_and_the_keys_and_tunnels_of_its_contacts() {
    let (history, mut state) = (NodeMapHistory::new(0), members(9));
    (1..=9).for_each(|snid| change(&mut state, with_tunnel(snid, 1)));
    let mut manager = Manager::with(&[2]);
    let first = manager.update(&history, &state).await;
    assert!(first.on_demand && first.base.is_empty() && !first.deflated_nodes.is_empty());
    assert_eq!(manager.keyed(), [(1, vec![2])]);
    assert_eq!(manager.nodes().len(), 9);
    for node in manager.nodes() {
        assert_eq!(node.addresses, [format!("192.0.2.{}", node.snid)]);
        assert_eq!((&*node.name, node.tunnel.is_some()), ("", node.snid <= 2));
    }

    manager.contacts.request(&[0, 2, 70_000]);
    assert!(!manager.contacts.is_waiting(), "known or invalid");
    manager.contacts.request(&[2, 5]);
    let answer = manager.update(&history, &state).await;
    assert_eq!((&answer.base, listed(&answer)), (&first.tag, vec![5]));
    manager.assert_current(&state, &[2, 5]).await;
    let in_advance = label_keys::keys_of(&state, 1, &[&node(2), &node(5)]).unwrap();
    assert_eq!(manager.stored.keys, label_keys::read(&in_advance));

    for (snid, expected) in [(7, vec![]), (5, vec![5]), (1, vec![1])] {
        change(&mut state, with_tunnel(snid, 2));
        assert_eq!(listed(&manager.update(&history, &state).await), expected);
        manager.assert_current(&state, &[2, 5]).await;
    }
}

#[tokio::test]
async fn contact_outlasts_its_quarantine() {
    let (history, mut state) = (NodeMapHistory::new(0), members(4));
    let mut manager = Manager::with(&[2, 3]);
    manager.update(&history, &state).await;
    for (quarantine, keyed) in [(Some(held()), vec![2]), (None, vec![2, 3])] {
        let name = "n3".into();
        run(&mut state, &Command::SetQuarantine { name, quarantine });
        manager.update(&history, &state).await;
        assert_eq!(manager.keyed(), [(1, keyed.clone())]);
        // Requesting node 3 while it is quarantined yields no label key either.
        let mut other = Manager::with(&[2]);
        other.update(&history, &state).await;
        other.contacts.request(&[3]);
        other.update(&history, &state).await;
        assert_eq!(other.stored, manager.stored);
    }
}

#[tokio::test]
async fn rotation_sends_only_the_contacts_and_keeps_the_old_key_of_one_that_lags() {
    let (history, mut state) = (NodeMapHistory::new(0), members(9));
    let mut manager = Manager::with(&[2, 3]);
    manager.update(&history, &state).await;
    let rotate = |epoch: u8| Command::RotateKeys {
        secrets: (1..=9)
            .map(|snid| (snid, NodeSecret::new([epoch * 16 + snid as u8; 16])))
            .collect(),
        force: true,
    };
    let taken = |snid| Command::KeysTaken {
        snid,
        verifies: 2,
        sends: 1,
    };
    let activate = Command::ActivateKeys { epoch: 2 };
    let (none, both) = (Vec::new, || vec![2, 3]);
    for (command, nodes, keyed) in [
        (rotate(2), vec![1, 2, 3], [(1, both()), (2, none())]),
        (taken(2), none(), [(1, both()), (2, none())]),
        (activate, vec![1, 2, 3], [(1, both()), (2, vec![2])]),
        (taken(4), none(), [(1, both()), (2, vec![2])]),
        (taken(3), vec![3], [(1, both()), (2, both())]),
        (rotate(3), vec![1, 2, 3], [(2, both()), (3, none())]),
    ] {
        run(&mut state, &command);
        assert_eq!(listed(&manager.update(&history, &state).await), nodes);
        assert_eq!(manager.keyed(), keyed);
        manager.assert_current(&state, &[2, 3]).await;
    }
}

#[tokio::test]
async fn cluster_grows_past_the_limit_and_shrinks_again() {
    let (history, mut state) = (NodeMapHistory::new(3), members(3));
    let mut manager = Manager::default();
    assert!(!manager.update(&history, &state).await.on_demand);

    change(&mut state, Change::PutNode(node(4)));
    let grown = manager.update(&history, &state).await;
    assert_eq!((grown.on_demand, listed(&grown)), (true, vec![4]));
    assert_eq!(manager.keyed(), [(1, vec![2, 3])]);
    // The nodes for which the manager had label keys become its contacts when the cluster grows large.
    change(&mut state, with_tunnel(3, 1));
    let contact = manager.update(&history, &state).await;
    assert!(contact.tunnels.contains_key(&3));
    assert_eq!(manager.keyed(), [(1, vec![2, 3])]);

    assert_eq!(contact.tag.len(), 33);

    change(&mut state, Change::DropNode { snid: 2 });
    let shrunk = manager.update(&history, &state).await;
    assert!(!shrunk.on_demand && shrunk.base.is_empty());
    assert_eq!(manager.keyed(), [(1, vec![3, 4])]);
}

#[tokio::test]
async fn compressed_nodes_are_shared_until_many_have_changed() {
    let (history, mut state) = (NodeMapHistory::new(0), members(9));
    let (mut slow, mut new) = (Manager::with(&[2, 4]), Manager::with(&[2, 4]));
    let first = slow.update(&history, &state).await;
    change(&mut state, Change::DropNode { snid: 3 });
    let moved = Node {
        addresses: vec![[198, 51, 100, 4].into()],
        ..node(4)
    };
    change(&mut state, Change::PutNode(moved));
    let amended = new.update(&history, &state).await;
    assert_eq!(amended.deflated_nodes, first.deflated_nodes);
    new.assert_current(&state, &[2, 4]).await;

    for snid in 10..10 + FEW as SnId {
        change(&mut state, Change::PutNode(node(snid)));
    }
    let delta = slow.update(&history, &state).await;
    assert!(!delta.base.is_empty() && !delta.deflated_nodes.is_empty());
    assert_eq!((listed(&delta).len(), &delta.gone), (FEW + 1, &vec![3]));
    slow.assert_current(&state, &[2, 4]).await;
    let later = Manager::default().update(&history, &state).await;
    assert_ne!(later.deflated_nodes, first.deflated_nodes);
}

#[tokio::test]
async fn changes_are_found_in_a_loaded_state_and_after_a_flood_of_others() {
    let (history, mut state) = (NodeMapHistory::new(0), members(9));
    let mut manager = Manager::default();
    manager.update(&history, &state).await;
    change(&mut state, Change::DropNode { snid: 9 });
    (0..5000).for_each(|_| state.absorb(Change::PutNode(node(2))));
    assert_eq!(manager.update(&history, &state).await.gone, [9]);

    // A state that was loaded from a snapshot has no record of which nodes changed.
    let mut loaded = members(0);
    loaded.absorb(Change::NodeMapVersion(state.node_map_version() + 1));
    (1..=7).for_each(|snid| loaded.absorb(Change::PutNode(node(snid))));
    assert_eq!(manager.update(&history, &loaded).await.gone, [8]);
}
