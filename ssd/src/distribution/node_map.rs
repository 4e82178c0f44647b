//! The node map that a manager is sent: all nodes, or those that changed since its last update.
//!
//! In a small cluster, an update has a label key and a tunnel for each of its nodes. In a large one it is *on demand*:
//! every manager gets all addresses, but keys and tunnels only for its [contacts](super::contacts).

mod entries;
mod history;
#[cfg(test)]
mod on_demand_tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use dsi_api::v1;
use parking_lot::Mutex;
use prost::bytes::Bytes;

use self::entries::{SharedNodes, address_entry, admitted, encode, entry, tunnel};
use self::history::{Hash, Known};
use super::contacts::{Contacts, Wanted};
use super::label_keys;
use crate::state::{SnId, State};

/// Identifies the node map that a manager has, on any server and after a restart. The default means no map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tag {
    hash: Hash,
    /// Whether the manager has label keys only for its contacts.
    on_demand: bool,
}

impl Tag {
    /// The node map tag of a manager that gets keys on demand is one byte longer.
    fn to_vec(self) -> Vec<u8> {
        let marker = self.on_demand.then_some(1);
        self.hash.into_iter().chain(marker).collect()
    }
}

/// Reads the tag that identifies a manager's node map.
pub fn tag(bytes: &[u8]) -> Tag {
    match bytes.split_first_chunk() {
        Some((&hash, marker @ ([] | [1]))) => Tag {
            hash,
            on_demand: !marker.is_empty(),
        },
        _ => Tag::default(),
    }
}

/// The node map entries and label keys to send to one manager.
pub struct NodeMapUpdate {
    /// The node map update, without the label keys.
    pub peers: v1::Peers,
    /// The manager's label keys, encoded.
    pub keys: Vec<Bytes>,
}

/// A node map update whose address entries, which all managers share, may not be compressed yet.
pub struct Prepared {
    update: NodeMapUpdate,
    shared: Option<Arc<SharedNodes>>,
    /// The number of requested contacts that this node map update answers.
    pub new_contacts: usize,
    /// The manager's contacts, if it gets keys on demand for the first time. Those nodes may not have the manager's
    /// node as a contact yet.
    pub first_contacts: Vec<SnId>,
}

impl Prepared {
    /// Waits until the address entries that all managers share are compressed, and returns the complete node map
    /// update.
    pub async fn finish(mut self) -> NodeMapUpdate {
        if let Some(shared) = self.shared {
            self.update.peers.deflated_nodes = shared.deflated().await;
        }
        self.update
    }
}

/// The current node map, and which nodes changed in its recent versions.
pub struct NodeMapHistory {
    /// In a cluster with more admitted nodes than this, managers get label keys on demand.
    keys_in_advance: usize,
    known: Mutex<Known>,
}

impl Default for NodeMapHistory {
    fn default() -> Self {
        Self::new(crate::config::KEYS_IN_ADVANCE)
    }
}

impl NodeMapHistory {
    /// Creates the node map's history for a server that sends label keys on demand if more than `keys_in_advance` nodes
    /// are admitted.
    pub fn new(keys_in_advance: u16) -> Self {
        Self {
            keys_in_advance: keys_in_advance.into(),
            known: Mutex::default(),
        }
    }

    /// Whether the cluster is so large that managers get label keys on demand.
    pub fn is_large(&self, state: &State) -> bool {
        let mut known = self.known.lock();
        known.look_at(state);
        known.count() > self.keys_in_advance
    }

    /// The node map update for a node whose map has the tag `base`: the whole map, if that tag is unknown. `None` if
    /// the node is not a member.
    pub fn since(
        &self,
        state: &State,
        snid: SnId,
        base: Tag,
        contacts: &Contacts,
    ) -> Option<Prepared> {
        let mut known = self.known.lock();
        known.look_at(state);
        let is_large = known.count() > self.keys_in_advance;
        let tag = Tag {
            hash: known.hash(),
            on_demand: is_large,
        };
        let mut peers = v1::Peers {
            tag: tag.to_vec(),
            self_snid: snid,
            phase: state.nodes().get(&snid)?.phase.name().to_owned(),
            on_demand: tag.on_demand,
            blocked: known.blocked(state),
            quarantine: state.zone_quarantines().message(),
            ..v1::Peers::default()
        };
        let changes = known.since(&base.hash);
        if is_large {
            let Wanted { all, new } = contacts.serve();
            let new_contacts = new.len();
            let (addresses, mut listed, mut keyed);
            if let Some(changes) = changes {
                addresses = changes.addresses(state);
                drop(known);
                peers.base = base.to_vec();
                keyed = new;
                keyed.extend(changes.among(&all));
                keyed.extend(changes.among(&[snid].into()));
                // List the nodes whose label keys are sent, because the manager replaces the keys and the tunnel of
                // each node that an update lists.
                listed = keyed.clone();
            } else {
                addresses = known.all_addresses(state);
                drop(known);
                keyed = BTreeSet::clone(&all);
                keyed.insert(snid);
                listed = BTreeSet::new();
            }
            listed.extend(&*addresses.others);
            peers.nodes = encode(state, admitted(state, &listed), address_entry);
            peers.gone = gone(state, &listed);
            let keyed: Vec<_> = admitted(state, &keyed).collect();
            let tunnels = keyed.iter().map(|it| Some((it.snid, tunnel(state, it)?)));
            peers.tunnels = tunnels.flatten().collect();
            let keys = label_keys::keys_of(state, snid, &keyed)?;
            return Some(Prepared {
                update: NodeMapUpdate { peers, keys },
                shared: addresses.shared,
                new_contacts,
                first_contacts: all.iter().copied().filter(|_| !base.on_demand).collect(),
            });
        }
        contacts.serve_all(known.snids());
        let nodes: Vec<_>;
        if let Some(changes) = changes.filter(|it| !base.on_demand && !it.rekeyed) {
            drop(known);
            nodes = admitted(state, &changes.nodes).collect();
            peers.base = base.to_vec();
            peers.nodes = encode(state, nodes.iter().copied(), entry);
            peers.gone = gone(state, &changes.nodes);
        } else {
            peers.nodes = known.all_entries(state);
            drop(known);
            nodes = state.admitted().collect();
        }
        let keys = label_keys::keys_of(state, snid, &nodes)?;
        Some(Prepared {
            update: NodeMapUpdate { peers, keys },
            shared: None,
            new_contacts: 0,
            first_contacts: Vec::new(),
        })
    }
}

/// The SnIDs among `snids` that are not in the node map.
fn gone(state: &State, snids: &BTreeSet<SnId>) -> Vec<SnId> {
    let snids = snids.iter().copied();
    snids
        .filter(|snid| state.admitted_node(*snid).is_none())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use uuid::Uuid;

    use super::history::KEPT;
    use super::*;
    use crate::state::network::{Network, NodeNetwork, Transport, Tunnel};
    use crate::state::quarantine::Quarantine;
    use crate::state::{Change, Cluster, KeyEpochs, Node, NodeSecret};

    pub(super) fn node(snid: SnId) -> Node {
        Node {
            name: format!("n{snid}"),
            snid,
            addresses: vec![[192, 0, 2, snid as u8].into()],
            secrets: BTreeMap::from([(1, NodeSecret::new([snid as u8; 16]))]),
            joined_unix_ms: 0,
            demands: Default::default(),
            verifies_epoch: 0,
            sends_epoch: 0,
            phase: dsi_engine::Phase::Execution,
            quarantine: None,
            certificate: None,
        }
    }

    pub(super) fn held() -> Quarantine {
        Quarantine {
            joined_again: false,
            key_epoch: 0,
            since_unix_ms: 1,
            by: "anna".into(),
            reason: String::new(),
        }
    }

    pub(super) fn members(count: SnId) -> State {
        let mut state = State::new(Cluster {
            name: "t".into(),
            uuid: Uuid::from_u128(1),
            anchor_der: vec![],
        });
        (1..=count).for_each(|snid| change(&mut state, Change::PutNode(node(snid))));
        state
    }

    pub(super) fn change(state: &mut State, change: Change) {
        state.absorb(change);
        state.absorb(Change::NodeMapVersion(state.node_map_version() + 1));
    }

    /// Node 1's manager, with the nodes and keys that it has.
    #[derive(Clone, Debug, Default, PartialEq)]
    struct Manager {
        tag: Vec<u8>,
        nodes: Vec<v1::Node>,
        keys: Vec<v1::Keys>,
    }

    impl Manager {
        /// Applies the next node map update, and returns the number of nodes that it lists or removes.
        fn look(&mut self, changes: &NodeMapHistory, state: &State) -> usize {
            let NodeMapUpdate {
                peers: received,
                keys,
            } = changes
                .since(state, 1, tag(&self.tag), &Contacts::default())
                .unwrap()
                .update;
            let nodes = received.map().unwrap().nodes;
            let number = nodes.len() + received.gone.len();
            if received.base.is_empty() {
                *self = Self::default();
            }
            assert_eq!(received.base, self.tag);
            let new: Vec<SnId> = nodes.iter().map(|node| node.snid).collect();
            let stays = |snid| !new.contains(&snid) && !received.gone.contains(&snid);
            self.nodes.retain(|node| stays(node.snid));
            self.nodes.extend(nodes);
            self.nodes.sort_by_key(|node| node.snid);
            let former = std::mem::replace(&mut self.keys, label_keys::read(&keys));
            for (keys, former) in self.keys.iter_mut().zip(former) {
                let others = former.send.into_iter().filter(|key| stays(key.snid));
                keys.send.extend(others);
                keys.send.sort_by_key(|key| key.snid);
            }
            self.tag = received.tag;
            number
        }

        /// Whether this manager has exactly the nodes and keys that a new manager would be sent.
        fn has_all(&self, state: &State) -> bool {
            let mut other = Self::default();
            other.look(&NodeMapHistory::default(), state);
            *self == other
        }
    }

    #[test]
    fn manager_receives_only_changed_nodes_and_ends_up_with_the_full_map() {
        let (changes, mut state) = (NodeMapHistory::default(), members(9));
        let mut there = Manager::default();
        assert_eq!(there.look(&changes, &state), 9);
        assert_eq!(there.look(&changes, &state), 0);
        let mut away = there.clone();
        let steps = [
            Change::PutNode(node(10)),
            Change::DropNode { snid: 2 },
            Change::PutNode(Node {
                quarantine: Some(held()),
                ..node(3)
            }),
            Change::PutNode(node(3)),
            Change::PutNode(Node {
                addresses: vec![[192, 0, 2, 99].into()],
                ..node(4)
            }),
            Change::PutNode(Node {
                phase: dsi_engine::Phase::Installation,
                ..node(1)
            }),
        ];
        for step in steps {
            change(&mut state, step);
            assert_eq!(there.look(&changes, &state), 1);
            assert!(there.has_all(&state));
        }
        assert_eq!(away.look(&changes, &state), 5, "1, 2, 3, 4 and 10");
        assert_eq!(away, there);
        // Another server recognizes the tag of the manager's node map too.
        assert_eq!(there.look(&NodeMapHistory::default(), &state), 0);
    }

    #[test]
    fn update_has_the_settings_and_a_tunnel_that_is_seen_behind_nat() {
        let (changes, mut state) = (NodeMapHistory::default(), members(2));
        let mut base = Tag::default();
        let mut next = |state: &State| {
            let peers = changes
                .since(state, 1, base, &Contacts::default())
                .unwrap()
                .update
                .peers;
            assert_ne!(tag(&peers.tag), base);
            base = tag(&peers.tag);
            peers.map().unwrap()
        };
        assert_eq!(next(&state).network, None);
        for transport in [Transport::Direct, Transport::Auto] {
            let network = Network::new(transport);
            let expected = Some(network.settings.into());
            change(&mut state, Change::Network(network));
            let map = next(&state);
            assert_eq!((map.nodes.len(), map.network), (0, expected));
        }
        for (from, expected) in [("192.0.2.2", ""), ("203.0.113.9", "203.0.113.9")] {
            let tunnel = Some(Tunnel {
                public_key: [7; 32],
                generation: 1,
                from: from.parse().ok(),
            });
            let record = Some(Box::new(NodeNetwork {
                tunnel,
                ..NodeNetwork::default()
            }));
            change(&mut state, Change::NodeNetwork { snid: 2, record });
            let tunnel = next(&state).nodes.remove(0).tunnel.unwrap();
            assert_eq!(tunnel.seen_from, expected);
        }
    }

    #[test]
    fn manager_gets_the_full_map_if_its_tag_is_unknown_or_the_keys_changed() {
        let (changes, mut state) = (NodeMapHistory::default(), members(9));
        let mut manager = Manager::default();
        manager.look(&changes, &state);
        let before = manager.clone();
        for snid in 10..10 + KEPT as SnId {
            change(&mut state, Change::PutNode(node(snid)));
            manager.look(&changes, &state);
        }
        assert_eq!(before.clone().look(&changes, &state), KEPT);
        change(&mut state, Change::DropNode { snid: 9 });
        manager.look(&changes, &state);
        assert_eq!(before.clone().look(&changes, &state), 8 + KEPT);
        // A rotation changes the label keys of all nodes.
        let epochs = KeyEpochs {
            active: 2,
            ..KeyEpochs::default()
        };
        change(&mut state, Change::KeyEpochs(epochs));
        assert_eq!(manager.look(&changes, &state), 8 + KEPT);
        assert!(manager.has_all(&state));
        assert!(
            changes
                .since(&state, 9, Tag::default(), &Contacts::default())
                .is_none(),
            "it is no member"
        );
    }
}
