//! The node map that a manager is sent: all nodes, or those that changed since its last update.
//!
//! The changed nodes are computed once for all managers. A manager names what it has by a tag, a hash of everything
//! that any manager was sent at that version. A tag is therefore valid on another server, and after a restart. No key
//! is kept here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dsi_api::v1;
use dsi_engine::network::ENTRY_ADDRESSES;
use ipnet::IpNet;
use parking_lot::Mutex;
use prost::Message as _;
use prost::bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::label_keys;
use crate::state::{KeyEpochs, Node, SnId, State};

/// Former versions from which it is known what has changed.
const KEPT: usize = 64;

/// Names what a manager has; all zero: nothing.
pub type Tag = [u8; 32];

/// As a manager has told it.
pub fn tag(told: &[u8]) -> Tag {
    told.try_into().unwrap_or_default()
}

/// The nodes and keys to send to one manager.
pub struct NodeMapUpdate {
    /// All but the keys.
    pub peers: v1::Peers,
    /// Its keys, encoded.
    pub keys: Vec<Bytes>,
}

/// The current node map, and which nodes changed in its recent versions.
#[derive(Default)]
pub struct NodeMapHistory(Mutex<Known>);

#[derive(Default)]
struct Known {
    version: Option<u64>,
    tag: Tag,
    epochs: KeyEpochs,
    /// Hashes of what others are told of a node.
    nodes: BTreeMap<SnId, [u8; 32]>,
    /// What all are told who have nothing, once it was asked for.
    all: Option<Bytes>,
    /// Former tags, the newest last, each with the nodes of which something else was told next.
    former: VecDeque<(Tag, Vec<SnId>)>,
}

impl NodeMapHistory {
    /// What a node has to be told that has what this tag names; everything, if it is not known any more what that was. None if
    /// it is no member.
    pub fn since(&self, state: &State, snid: SnId, base: &Tag) -> Option<NodeMapUpdate> {
        let mut known = self.0.lock();
        known.look_at(state);
        let tag = known.tag.to_vec();
        let own = v1::Peers {
            tag,
            self_snid: snid,
            phase: state.nodes().get(&snid)?.phase.name().to_owned(),
            ..v1::Peers::default()
        };
        let Some(mut gone) = known.since(base) else {
            let nodes = known
                .all
                .get_or_insert_with(|| encode(state, state.admitted()));
            let nodes = nodes.clone();
            drop(known);
            let all: Vec<_> = state.admitted().collect();
            return Some(NodeMapUpdate {
                peers: v1::Peers { nodes, ..own },
                keys: label_keys::keys_of(state, snid, &all)?,
            });
        };
        drop(known);
        let nodes = gone.iter().filter_map(|snid| state.nodes().get(snid));
        let nodes: Vec<_> = nodes.filter(|node| node.quarantine.is_none()).collect();
        for node in &nodes {
            gone.remove(&node.snid);
        }
        let peers = v1::Peers {
            base: base.to_vec(),
            nodes: encode(state, nodes.iter().copied()),
            gone: gone.into_iter().collect(),
            ..own
        };
        let keys = label_keys::keys_of(state, snid, &nodes)?;
        Some(NodeMapUpdate { peers, keys })
    }
}

impl Known {
    fn look_at(&mut self, state: &State) {
        let version = Some(state.node_map_version());
        if self.version == version {
            return;
        }
        let epochs = state.key_epochs();
        let nodes: BTreeMap<_, _> = state
            .admitted()
            .map(|node| (node.snid, hash(state, node, epochs.active)))
            .collect();
        let mut whole = Sha256::new();
        whole.update(epochs.active.to_le_bytes());
        whole.update(settings(state).unwrap_or_default().encode_to_vec());
        for (snid, hash) in &nodes {
            whole.update(snid.to_le_bytes());
            whole.update(hash);
        }
        let other = |of: &BTreeMap<SnId, [u8; 32]>, in_: &BTreeMap<SnId, [u8; 32]>| {
            let other = of.iter().filter(|(snid, hash)| in_.get(snid) != Some(hash));
            other.map(|(snid, _)| *snid).collect::<Vec<_>>()
        };
        if self.epochs != epochs {
            // All keys are other ones.
            self.former.clear();
        } else if self.version.is_some() {
            let changed = [other(&self.nodes, &nodes), other(&nodes, &self.nodes)].concat();
            self.former.push_back((self.tag, changed));
            if self.former.len() > KEPT {
                self.former.pop_front();
            }
        }
        *self = Self {
            version,
            tag: whole.finalize().into(),
            epochs,
            nodes,
            all: None,
            former: std::mem::take(&mut self.former),
        };
    }

    /// The nodes that have changed since a version; none if that is not known.
    fn since(&self, base: &Tag) -> Option<BTreeSet<SnId>> {
        if *base == self.tag {
            return Some(BTreeSet::new());
        }
        let from = self.former.iter().rposition(|(tag, _)| tag == base)?;
        let later = self.former.range(from..);
        Some(later.flat_map(|(_, changed)| changed).copied().collect())
    }
}

fn settings(state: &State) -> Option<v1::NetworkSettings> {
    state.network().map(|network| network.settings.into())
}

/// A node's entry in the map.
fn entry(state: &State, node: &Node) -> v1::Node {
    let record = state.node_network(node);
    // Older managers and modules reject an entry with more addresses.
    let (first, rest) = node
        .addresses
        .split_at(node.addresses.len().min(ENTRY_ADDRESSES));
    let networks = rest.iter().copied().map(IpNet::from);
    let networks = networks.chain(record.routed.iter().copied());
    let seen_from = record.seen_from(&node.addresses);
    v1::Node {
        snid: node.snid,
        name: node.name.clone(),
        addresses: first.iter().map(ToString::to_string).collect(),
        networks: networks.map(|net| net.to_string()).collect(),
        unlisted: record.unlisted.iter().map(ToString::to_string).collect(),
        tunnel: record.tunnel.map(|tunnel| v1::Tunnel {
            public_key: tunnel.public_key.to_vec(),
            generation: tunnel.generation,
            seen_from: seen_from.map(|from| from.to_string()).unwrap_or_default(),
        }),
        ..v1::Node::default()
    }
}

/// The map that every manager gets of these nodes.
fn encode<'a>(state: &State, nodes: impl Iterator<Item = &'a Node>) -> Bytes {
    let map = v1::NodeMap {
        version: state.node_map_version(),
        nodes: nodes.map(|node| entry(state, node)).collect(),
        network: settings(state),
        ..v1::NodeMap::default()
    };
    map.encode_to_vec().into()
}

/// Over all that anybody is told of a node, and of nothing else.
fn hash(state: &State, node: &Node, active: u32) -> [u8; 32] {
    let mut hash = Sha256::new();
    let mut add = |bytes: &[u8]| {
        hash.update((bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    };
    add(&entry(state, node).encode_to_vec());
    add(node.phase.name().as_bytes());
    for (epoch, secret) in &node.secrets {
        add(&epoch.to_le_bytes());
        add(secret.as_bytes());
    }
    add(&[node.takes(active).into()]);
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::state::network::{Network, NodeNetwork, Transport, Tunnel};
    use crate::state::quarantine::Quarantine;
    use crate::state::{Change, Cluster, NodeSecret};

    fn node(snid: SnId) -> Node {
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

    fn members(count: SnId) -> State {
        let mut state = State::new(Cluster {
            name: "t".into(),
            uuid: Uuid::from_u128(1),
            anchor_der: vec![],
        });
        (1..=count).for_each(|snid| change(&mut state, Change::PutNode(node(snid))));
        state
    }

    fn change(state: &mut State, change: Change) {
        state.absorb(change);
        state.absorb(Change::NodeMapVersion(state.node_map_version() + 1));
    }

    /// Node 1's manager, and what it has.
    #[derive(Clone, Debug, Default, PartialEq)]
    struct Manager {
        tag: Vec<u8>,
        nodes: Vec<v1::Node>,
        keys: Vec<v1::Keys>,
    }

    impl Manager {
        /// Takes in what it is told now; of how many nodes.
        fn look(&mut self, changes: &NodeMapHistory, state: &State) -> usize {
            let NodeMapUpdate { peers: told, keys } =
                changes.since(state, 1, &tag(&self.tag)).unwrap();
            let nodes = told.map().unwrap().nodes;
            let number = nodes.len() + told.gone.len();
            if told.base.is_empty() {
                *self = Self::default();
            }
            assert_eq!(told.base, self.tag);
            let new: Vec<SnId> = nodes.iter().map(|node| node.snid).collect();
            let stays = |snid| !new.contains(&snid) && !told.gone.contains(&snid);
            self.nodes.retain(|node| stays(node.snid));
            self.nodes.extend(nodes);
            self.nodes.sort_by_key(|node| node.snid);
            let former = std::mem::replace(&mut self.keys, label_keys::read(&keys));
            for (keys, former) in self.keys.iter_mut().zip(former) {
                let others = former.send.into_iter().filter(|key| stays(key.snid));
                keys.send.extend(others);
                keys.send.sort_by_key(|key| key.snid);
            }
            self.tag = told.tag;
            number
        }

        /// Has all that somebody else would be told who has nothing.
        fn has_all(&self, state: &State) -> bool {
            let mut other = Self::default();
            other.look(&NodeMapHistory::default(), state);
            *self == other
        }
    }

    #[test]
    fn manager_is_told_what_has_changed_and_has_then_what_others_have() {
        let (changes, mut state) = (NodeMapHistory::default(), members(9));
        let mut there = Manager::default();
        assert_eq!(there.look(&changes, &state), 9);
        assert_eq!(there.look(&changes, &state), 0);
        let mut away = there.clone();
        let held = Quarantine {
            joined_again: false,
            key_epoch: 0,
            since_unix_ms: 1,
            by: "anna".into(),
            reason: String::new(),
        };
        let steps = [
            Change::PutNode(node(10)),
            Change::DropNode { snid: 2 },
            Change::PutNode(Node {
                quarantine: Some(held),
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
        // The server is another one.
        assert_eq!(there.look(&NodeMapHistory::default(), &state), 0);
    }

    #[test]
    fn update_has_the_settings_and_a_tunnel_that_is_seen_behind_nat() {
        let (changes, mut state) = (NodeMapHistory::default(), members(2));
        let mut base = Tag::default();
        let mut next = |state: &State| {
            let peers = changes.since(state, 1, &base).unwrap().peers;
            assert_ne!(peers.tag, base);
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
    fn manager_is_told_everything_if_it_is_not_known_what_it_has() {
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
        // All keys are other ones.
        let epochs = KeyEpochs {
            active: 2,
            next: None,
        };
        change(&mut state, Change::KeyEpochs(epochs));
        assert_eq!(manager.look(&changes, &state), 8 + KEPT);
        assert!(manager.has_all(&state));
        assert!(
            changes.since(&state, 9, &Tag::default()).is_none(),
            "it is no member"
        );
    }
}
