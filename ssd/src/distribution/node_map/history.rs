//! Which nodes changed in the recent versions of the node map, computed once for all managers.
//!
//! A version is identified by a hash of everything that any manager is sent at that version. No key is kept here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use prost::Message as _;
use prost::bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::entries::{SharedNodes, address_entry, admitted, blocked, encode, entry, settings};
use crate::state::{KeyEpochs, Node, SnId, State};

/// The number of former versions of the node map for which the changes are kept.
pub(super) const KEPT: usize = 64;

/// Up to this many address entries are encoded separately for each manager. A larger number is compressed once for all
/// managers.
pub(super) const FEW: usize = 64;

pub(super) type Hash = [u8; 32];

/// The hashes of the data about one node that managers are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Hashes {
    all: Hash,
    /// The hash of the node's address entry only.
    addresses: Hash,
}

/// The address entries of a node map update.
#[derive(Clone)]
pub(super) struct Addresses {
    pub(super) shared: Option<Arc<SharedNodes>>,
    /// The nodes whose address entries are missing or outdated in the compressed part `shared`, or that have left the
    /// node map.
    pub(super) others: Arc<BTreeSet<SnId>>,
}

/// The difference between two versions of the node map.
#[derive(Default)]
pub(super) struct Changes {
    /// Whether the key epochs changed, and with them the label keys of all nodes.
    pub(super) rekeyed: bool,
    /// The nodes that changed in any way between the two node map versions. The set is incomplete if `rekeyed` is set.
    pub(super) nodes: BTreeSet<SnId>,
    /// The nodes that were added, removed or readdressed. Only these concern a manager that has no contact with them.
    moved: BTreeSet<SnId>,
    addresses: OnceLock<Addresses>,
}

impl Changes {
    /// The nodes among `snids` that changed between the two node map versions.
    pub(super) fn among(&self, snids: &BTreeSet<SnId>) -> Vec<SnId> {
        match self.rekeyed {
            true => snids.iter().copied().collect(),
            false => snids.intersection(&self.nodes).copied().collect(),
        }
    }

    /// The address entries that changed between the two node map versions.
    pub(super) fn addresses(&self, state: &State) -> Addresses {
        let addresses = self.addresses.get_or_init(|| {
            let mut others = self.moved.clone();
            let shared = (others.len() > FEW).then(|| {
                others.retain(|snid| state.admitted_node(*snid).is_none());
                SharedNodes::new(state, admitted(state, &self.moved))
            });
            let others = others.into();
            Addresses { shared, others }
        });
        addresses.clone()
    }
}

/// The current version of the node map, and the changes that led to it.
#[derive(Default)]
pub(super) struct Known {
    version: Option<u64>,
    hash: Hash,
    epochs: KeyEpochs,
    nodes: BTreeMap<SnId, Hashes>,
    /// Former versions of the node map, the newest last, each with the changes that led to the next version.
    former: VecDeque<(Hash, Changes)>,
    /// The address entries of all nodes. They are kept across node map versions, so that not every join compresses the
    /// whole map again.
    all_addresses: Option<Addresses>,
    cache: Cache,
}

/// The results that are cached for the current version of the node map.
#[derive(Default)]
struct Cache {
    all_entries: Option<Bytes>,
    blocked: Option<Vec<String>>,
    snids: Option<Arc<BTreeSet<SnId>>>,
    since: BTreeMap<Hash, Arc<Changes>>,
}

impl Known {
    /// Advances to the version of the node map in the cluster state.
    pub(super) fn look_at(&mut self, state: &State) {
        let version = Some(state.node_map_version());
        if self.version == version {
            return;
        }
        let epochs = state.key_epochs();
        let mut step = Changes {
            rekeyed: self.epochs != epochs,
            ..Changes::default()
        };
        let former = self.version.filter(|_| !step.rekeyed);
        let touched = former.and_then(|version| state.touched_since(version));
        let all = || self.nodes.keys().chain(state.nodes().keys()).copied();
        for snid in touched.unwrap_or_else(|| all().collect()) {
            let new = state.admitted_node(snid).map(|node| hashes(state, node));
            let old = match new {
                Some(new) => self.nodes.insert(snid, new),
                None => self.nodes.remove(&snid),
            };
            if old != new && !step.rekeyed {
                step.nodes.insert(snid);
            }
            if old.map(|it| it.addresses) != new.map(|it| it.addresses) {
                step.moved.insert(snid);
            }
        }
        if let Some(all) = &mut self.all_addresses {
            Arc::make_mut(&mut all.others).extend(&step.moved);
        }
        self.all_addresses.take_if(|all| all.others.len() > FEW);
        if self.version.is_some() {
            self.former.push_back((self.hash, step));
            if self.former.len() > KEPT {
                self.former.pop_front();
            }
        }
        let mut whole = Sha256::new();
        whole.update(epochs.active.to_le_bytes());
        whole.update(settings(state).unwrap_or_default().encode_to_vec());
        for (snid, hashes) in &self.nodes {
            whole.update(snid.to_le_bytes());
            whole.update(hashes.all);
        }
        (self.version, self.epochs) = (version, epochs);
        self.hash = whole.finalize().into();
        self.cache = Cache::default();
    }

    /// The hash that identifies the current version of the node map.
    pub(super) fn hash(&self) -> Hash {
        self.hash
    }

    /// The number of admitted nodes.
    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// The admitted nodes.
    pub(super) fn snids(&mut self) -> Arc<BTreeSet<SnId>> {
        let snids = || Arc::new(self.nodes.keys().copied().collect());
        self.cache.snids.get_or_insert_with(snids).clone()
    }

    /// The encoded node map with the full entry of every node.
    pub(super) fn all_entries(&mut self, state: &State) -> Bytes {
        let all = || encode(state, state.admitted(), entry);
        self.cache.all_entries.get_or_insert_with(all).clone()
    }

    /// The blocked addresses and networks. Every update has all of them, so they are not part of the hash.
    pub(super) fn blocked(&mut self, state: &State) -> Vec<String> {
        self.cache
            .blocked
            .get_or_insert_with(|| blocked(state))
            .clone()
    }

    /// The address entries of all nodes in the node map.
    pub(super) fn all_addresses(&mut self, state: &State) -> Addresses {
        let all = || Addresses {
            shared: Some(SharedNodes::new(state, state.admitted())),
            others: Arc::default(),
        };
        self.all_addresses.get_or_insert_with(all).clone()
    }

    /// What has changed in the node map since the version `base`; `None` if that version is not known.
    pub(super) fn since(&mut self, base: &Hash) -> Option<Arc<Changes>> {
        if let Some(changes) = self.cache.since.get(base) {
            return Some(changes.clone());
        }
        let from = match *base == self.hash {
            true => self.former.len(),
            false => self.former.iter().rposition(|(hash, _)| hash == base)?,
        };
        let mut all = Changes::default();
        for (_, step) in self.former.range(from..) {
            all.rekeyed |= step.rekeyed;
            all.nodes.extend(&step.nodes);
            all.moved.extend(&step.moved);
        }
        let all = Arc::new(all);
        self.cache.since.insert(*base, all.clone());
        Some(all)
    }
}

/// Hashes everything that any manager is sent about a node, and nothing else.
fn hashes(state: &State, node: &Node) -> Hashes {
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
    add(&[node.takes(state.key_epochs().active).into()]);
    Hashes {
        all: hash.finalize().into(),
        addresses: Sha256::digest(address_entry(state, node).encode_to_vec()).into(),
    }
}
