//! What a simulated manager knows of the other nodes: which there are, and for which it has keys.

use std::sync::Arc;

use dsi_api::v1;
use parking_lot::Mutex;
use prost::Message as _;
use prost::bytes::Bytes;

use super::Failure;

/// A manager's contacts: a few services that all nodes use, and random others.
const CONTACTS: usize = 32;
const SERVICES: u32 = 8;

/// The number of contacts whose label keys a manager asks for in one request.
const AT_ONCE: usize = 8;

/// [`v1::Peers`], without what a simulated manager does not read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Peers {
    #[prost(bytes = "vec", tag = "1")]
    tag: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    base: Vec<u8>,
    #[prost(bytes = "bytes", tag = "3")]
    nodes: Bytes,
    #[prost(uint32, repeated, tag = "4")]
    gone: Vec<u32>,
    #[prost(message, repeated, tag = "5")]
    keys: Vec<Keys>,
    #[prost(bool, tag = "8")]
    on_demand: bool,
    #[prost(bytes = "bytes", tag = "9")]
    deflated_nodes: Bytes,
    #[prost(message, repeated, tag = "10")]
    tunnels: Vec<Entry>,
    #[prost(message, optional, tag = "12")]
    pub quarantine: Option<v1::QuarantinedZones>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NodeMap {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(message, repeated, tag = "2")]
    nodes: Vec<Entry>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Keys {
    #[prost(uint32, tag = "1")]
    epoch: u32,
    #[prost(message, repeated, tag = "3")]
    send: Vec<Entry>,
    #[prost(bool, tag = "4")]
    active: bool,
}

/// A node's entry in the node map, its label key or its tunnel. All three messages begin with the SnID.
#[derive(Clone, PartialEq, prost::Message)]
struct Entry {
    #[prost(uint32, tag = "1")]
    snid: u32,
    #[prost(message, optional, tag = "15")]
    tunnel: Option<()>,
}

/// A set of SnIDs, in 8 KiB at most.
#[derive(Clone, Default)]
struct Set(Vec<u64>);

impl Set {
    fn set(&mut self, snid: u32, is_in: bool) {
        let (word, bit) = (snid as usize / 64, snid % 64);
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] = self.0[word] & !(1 << bit) | u64::from(is_in) << bit;
    }

    fn has(&self, snid: u32) -> bool {
        let word = self.0.get(snid as usize / 64);
        word.is_some_and(|word| word >> (snid % 64) & 1 == 1)
    }

    fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        let words = self.0.iter_mut().zip(&other.0);
        words.for_each(|(own, other)| *own |= other);
    }

    fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }
}

/// The last compressed node map and its nodes. Each real manager inflates it on its own machine; here the first does
/// for all.
#[derive(Default)]
pub struct Inflated(Mutex<(Bytes, Arc<Set>)>);

impl Inflated {
    fn of(&self, deflated_nodes: &Bytes) -> Result<Arc<Set>, Failure> {
        let mut last = self.0.lock();
        if last.0 != deflated_nodes {
            let peers = v1::Peers {
                deflated_nodes: deflated_nodes.clone(),
                ..v1::Peers::default()
            };
            let mut nodes = Set::default();
            for node in peers.map()?.nodes {
                if node.addresses.is_empty() {
                    return Err("a node has no address".into());
                }
                nodes.set(node.snid, true);
            }
            *last = (peers.deflated_nodes, nodes.into());
        }
        Ok(last.1.clone())
    }
}

/// One manager's view of the node map and its keys.
#[derive(Default)]
pub struct View {
    own: u32,
    /// The number of nodes among which contacts are chosen.
    choices: u32,
    /// The tag by which the server identifies the node map that this manager has.
    pub tag: Vec<u8>,
    on_demand: bool,
    nodes: Set,
    keyed: Set,
    has_own_tunnel: bool,
    /// The contacts whose request was unanswered when a connection ended. The server may have introduced the two nodes
    /// already, so the key can arrive before the request is repeated.
    interrupted: Vec<u32>,
    /// The contacts that the manager has requested. `later` has those that it has not requested yet.
    contacts: Vec<u32>,
    later: Vec<u32>,
}

impl View {
    /// The empty node map view of node `own`, in a cluster of the nodes 1 to `nodes`.
    pub fn new(own: u32, nodes: u32) -> Self {
        let mut random = fastrand::Rng::with_seed(own.into());
        let others = std::iter::repeat_with(|| random.u32(1..=nodes));
        let mut later: Vec<_> = (1..=SERVICES).chain(others).take(CONTACTS).collect();
        later.retain(|snid| *snid != own && *snid <= nodes);
        Self {
            own,
            choices: nodes,
            later,
            ..Self::default()
        }
    }

    /// The nodes for which the manager has label keys, to send at the start of a connection.
    pub fn hello(&mut self) -> v1::Contacts {
        let unanswered = self.contacts.extract_if(.., |snid| !self.keyed.has(*snid));
        for snid in unanswered {
            self.later.push(snid);
            self.interrupted.push(snid);
        }
        let snids = self.all_keyed();
        v1::Contacts { snids }
    }

    fn all_keyed(&self) -> Vec<u32> {
        let all = 0..64 * self.keyed.0.len() as u32;
        all.filter(|snid| self.keyed.has(*snid)).collect()
    }

    /// Whether the manager has a label key for each contact that it has requested.
    pub fn is_answered(&self) -> bool {
        let lacks = |snid: &u32| self.nodes.has(*snid) && !self.keyed.has(*snid);
        !self.contacts.iter().any(lacks)
    }

    /// The next contacts to request, once the earlier ones are answered.
    pub fn request(&mut self) -> Option<v1::Contacts> {
        if !self.on_demand || self.later.is_empty() || !self.is_answered() {
            return None;
        }
        let snids = self
            .later
            .split_off(self.later.len().saturating_sub(AT_ONCE));
        self.contacts.extend(&snids);
        Some(v1::Contacts { snids })
    }

    /// The number of nodes in the manager's node map, or 0 until it has all label keys that it needs and the map lists
    /// its tunnel.
    pub fn complete(&self) -> usize {
        let has_keys = !self.on_demand || self.later.is_empty() && self.is_answered();
        usize::from(has_keys && self.has_own_tunnel) * self.nodes.len()
    }

    /// Applies a node map update, and sets `state` to what a kernel would then report.
    pub fn take(
        &mut self,
        peers: Peers,
        inflated: &Inflated,
        state: &mut v1::State,
    ) -> Result<(), Failure> {
        if peers.base.is_empty() {
            (self.nodes, self.keyed) = Default::default();
        } else if peers.base != self.tag {
            return Err("a change of nodes that the manager does not know".into());
        } else if peers.on_demand && !self.on_demand {
            (self.contacts, self.later) = (self.all_keyed(), Vec::new());
        }
        (self.tag, self.on_demand) = (peers.tag, peers.on_demand);
        if !peers.deflated_nodes.is_empty() {
            self.nodes.add(&*inflated.of(&peers.deflated_nodes)?);
        }
        let map = NodeMap::decode(peers.nodes)?;
        let listed = map.nodes.iter().map(|node| (node.snid, true));
        for (snid, is_in) in listed.chain(peers.gone.iter().map(|snid| (*snid, false))) {
            self.nodes.set(snid, is_in);
            self.keyed.set(snid, false);
        }
        let tunnels = map.nodes.iter().filter(|node| node.tunnel.is_some());
        self.has_own_tunnel |= tunnels.chain(&peers.tunnels).any(|it| it.snid == self.own);
        state.node_map_version = map.version;
        for keys in peers.keys {
            for key in keys.send {
                let has_asked = || Self::new(key.snid, self.choices).later.contains(&self.own);
                let mut requested = self.contacts.iter().chain(&self.interrupted);
                if self.on_demand && !requested.any(|snid| *snid == key.snid) && !has_asked() {
                    return Err("a key for a node that is no contact".into());
                }
                self.keyed.set(key.snid, true);
            }
            state.newest_key_epoch = state.newest_key_epoch.max(keys.epoch);
            if keys.active {
                (state.key_epoch, state.oldest_key_epoch) = (keys.epoch, keys.epoch);
            }
        }
        match self.on_demand || self.keyed.len() + 1 == self.nodes.len() {
            true => Ok(()),
            false => Err("there is not a key for each node".into()),
        }
    }
}
