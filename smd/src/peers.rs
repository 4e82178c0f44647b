//! The node map and the keys that a server sends. They are validated once, here, and typed from then on.

mod editor;
mod map;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;

use dsi_api::v1;
use ipnet::IpNet;
use zeroize::Zeroize as _;

pub(crate) use self::editor::Editor;
pub use self::map::NodeMap;
use self::map::Owners;

/// Why a server's node map or keys are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeersError {
    /// The map is another node's.
    #[error("the server sent the node map of node {found}, but this is node {own}")]
    OtherNode {
        /// The SnID of the node that the map is for.
        found: u32,
        /// This node's SnID.
        own: u32,
    },
    /// A SnID is invalid or occurs twice.
    #[error("the node map has an invalid or duplicate SnID: {0}")]
    SnId(u32),
    /// An address is invalid, or two nodes have it.
    #[error("the node map has an invalid or duplicate address: `{0}`")]
    Address(String),
    /// A node has more addresses or networks than the module accepts.
    #[error(
        "node {0} has too many addresses and networks; remove some with `dsictl node address remove`"
    )]
    TooMany(u32),
    /// The key for a node has the wrong length.
    #[error("the key for node {0} is not 16 bytes long")]
    Key(u32),
    /// The receive secret has the wrong length.
    #[error("the receive secret is not 16 bytes long")]
    Secret,
    /// The server has assigned this node a phase that this manager does not know.
    #[error("the server assigned this node the unknown phase `{0}`; upgrade smd")]
    Phase(String),
    /// The key epoch is 0, which is invalid.
    #[error("the key epoch is 0")]
    Epoch,
    /// The node map cannot be decoded.
    #[error("the server sent a malformed node map")]
    Map,
    /// An update is based on a node map that this node does not have.
    #[error("the server sent an update for a node map that this node does not have")]
    OtherBase,
}

/// A key that is wiped when it is dropped. It is boxed, so that moving it leaves no copy.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Box<[u8; 16]>);

impl Secret {
    fn read(bytes: &[u8]) -> Option<Self> {
        Some(Self(Box::new(bytes.try_into().ok()?)))
    }
}

impl Deref for Secret {
    type Target = [u8; 16];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.as_mut().zeroize();
    }
}

/// This node's label keys of one epoch.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    /// The key epoch, which is never 0.
    pub epoch: u32,
    /// The secret with which this node verifies the labels that it receives.
    pub secret: Secret,
    /// The keys with which this node labels packets, by the receiver's SnID.
    pub send: BTreeMap<u32, Secret>,
    /// Whether to label packets with this epoch from now on.
    pub active: bool,
    /// The oldest epoch whose tunnel key stays in use while this one is active.
    pub tunnel_epoch: u32,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Keys(epoch {}, {} to send with)",
            self.epoch,
            self.send.len()
        )
    }
}

impl Keys {
    /// Checks a server's keys.
    pub fn read(keys: &v1::Keys) -> Result<Self, PeersError> {
        if keys.epoch == 0 {
            return Err(PeersError::Epoch);
        }
        let secret = Secret::read(&keys.receive_secret).ok_or(PeersError::Secret)?;
        let send = keys
            .send
            .iter()
            .map(|pair| {
                let key = Secret::read(&pair.key);
                Ok((pair.snid, key.ok_or(PeersError::Key(pair.snid))?))
            })
            .collect::<Result<_, _>>()?;
        Ok(Self {
            epoch: keys.epoch,
            secret,
            send,
            active: keys.active,
            tunnel_epoch: match keys.tunnel_epoch {
                0 => keys.epoch,
                oldest => oldest.min(keys.epoch),
            },
        })
    }
}

/// Everything about the other nodes that the kernel has to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers {
    /// The nodes and their addresses.
    pub map: NodeMap,
    /// The keys of each valid epoch, the older one first; none before the server has sent them.
    pub keys: Vec<Keys>,
}

/// The node map version and the key epochs that the kernel has loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// Version of the node map.
    pub node_map_version: u64,
    /// The newest epoch whose labels the kernel verifies; 0 if none.
    pub newest_epoch: u32,
    /// The oldest epoch with which the kernel labels packets to any node; 0 if none.
    pub oldest_epoch: u32,
}

impl Peers {
    /// The nodes that this node can exchange packets with now: all, or with keys on demand those that it has a key for.
    pub(crate) fn contacts(&self) -> BTreeSet<u32> {
        if !self.map.on_demand {
            return self.map.nodes.keys().copied().collect();
        }
        let keyed = self.keys.iter().flat_map(|keys| keys.send.keys().copied());
        keyed.filter(|it| self.map.nodes.contains_key(it)).collect()
    }

    /// The version and epochs of a kernel that has loaded all of these peers.
    pub fn taken(&self) -> Taken {
        let active = self.keys.iter().find(|keys| keys.active);
        // As the kernel chooses: the active epoch's key, or else the newest.
        let epoch_to = |snid: &u32| {
            let mut having = self.keys.iter().filter(|keys| keys.send.contains_key(snid));
            active
                .filter(|keys| keys.send.contains_key(snid))
                .or_else(|| having.next_back())
                .map(|keys| keys.epoch)
        };
        let contacts = self.contacts();
        let to_others = contacts.iter().filter_map(epoch_to);
        let to_itself = active.map(|keys| keys.epoch);
        Taken {
            node_map_version: self.map.version,
            newest_epoch: self.keys.iter().map(|keys| keys.epoch).max().unwrap_or(0),
            oldest_epoch: to_others.chain(to_itself).min().unwrap_or(0),
        }
    }
}

/// The node map, keys and lease settings from a server, as they are stored on disk.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StoredPeers {
    /// The node map.
    #[prost(message, optional, tag = "1")]
    pub map: Option<v1::NodeMap>,
    /// The keys of at most two epochs, sorted by epoch.
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<v1::Keys>,
    /// The server's identifier for this map and these keys, on which updates are based. Empty if the server must send all of them.
    #[prost(bytes = "vec", tag = "3")]
    pub tag: Vec<u8>,
    /// How long the other nodes are trusted while no server is reachable, in seconds; 0 means no limit.
    #[prost(uint64, tag = "4")]
    pub lease_s: u64,
    /// The newest known revocations, which are passed on to other managers.
    #[prost(message, optional, tag = "5")]
    pub revocations: Option<v1::Revocations>,
    /// The servers' fail-safe ports; none until a server has sent them.
    #[prost(message, optional, tag = "6")]
    pub fail_safe: Option<v1::FailSafePorts>,
    /// Whether `keys` has label keys only for the nodes that this node has asked for (its contacts), and not for all.
    #[prost(bool, tag = "7")]
    pub on_demand: bool,
    /// The addresses and networks of quarantined and removed nodes.
    #[prost(string, repeated, tag = "8")]
    pub blocked: Vec<String>,
    /// The zones in quarantine.
    #[prost(message, optional, tag = "9")]
    pub quarantine: Option<v1::QuarantinedZones>,
}

impl StoredPeers {
    /// Applies a server's full node map or update, with its keys.
    ///
    /// # Errors
    /// The map is malformed, or the update has a different base. Nothing changes then.
    pub fn take(&mut self, update: v1::Peers) -> Result<(), PeersError> {
        let is_all = update.base.is_empty();
        if !is_all && update.base != self.tag {
            return Err(PeersError::OtherBase);
        }
        let mut map = update.map().map_err(|_| PeersError::Map)?;
        let different = map.nodes.iter().map(|node| node.snid);
        let different: BTreeSet<u32> = different.chain(update.gone).collect();
        let stays = |snid: u32| !is_all && !different.contains(&snid);
        let known = self.map.take().unwrap_or_default();
        if !is_all {
            map.network = map.network.or(known.network);
        }
        let known = known.nodes.into_iter();
        map.nodes.extend(known.filter(|node| stays(node.snid)));
        let mut merged = self.merged_keys(update.keys, stays);
        std::mem::swap(&mut self.keys, &mut merged.keys);
        self.map = Some(map);
        (self.tag, self.on_demand) = (update.tag, update.on_demand);
        self.blocked = update.blocked;
        self.quarantine = update.quarantine;
        Ok(())
    }

    /// Merges a server's new keys with the current keys for the unchanged nodes. The result holds only keys, and wipes them
    /// when dropped.
    fn merged_keys(&self, new: Vec<v1::Keys>, stays: impl Fn(u32) -> bool) -> Self {
        let mut merged = Self::default();
        for mut keys in new {
            let same = self.keys.iter().find(|known| known.epoch == keys.epoch);
            let known = same.into_iter().flat_map(|known| &known.send);
            keys.send
                .extend(known.filter(|pair| stays(pair.snid)).cloned());
            merged.keys.push(keys);
        }
        merged.keys.sort_by_key(|keys| keys.epoch);
        merged
    }

    /// A copy without the nodes that `goes` selects, which a server must then send again; `None` if it selects no node.
    pub fn without(&self, goes: impl Fn(u32) -> bool) -> Option<Self> {
        self.map
            .as_ref()?
            .nodes
            .iter()
            .find(|node| goes(node.snid))?;
        let mut left = self.clone();
        left.tag.clear();
        left.map.as_mut()?.nodes.retain(|node| !goes(node.snid));
        for keys in &mut left.keys {
            let gone = keys.send.extract_if(.., |pair| goes(pair.snid));
            gone.for_each(|mut pair| pair.key.zeroize());
        }
        Some(left)
    }

    /// Like [`Self::without`], and blocks the addresses of those nodes and their `pods` until a server sends its own list.
    pub(crate) fn blocking(
        &self,
        is_revoked: impl Fn(u32) -> bool,
        pods: &[(IpAddr, u16)],
    ) -> Option<Self> {
        let mut left = self.without(&is_revoked)?;
        let mut blocked = Vec::new();
        for node in self
            .map
            .as_ref()?
            .nodes
            .iter()
            .filter(|node| is_revoked(node.snid))
        {
            let addresses = node
                .addresses
                .iter()
                .chain(&node.unlisted)
                .chain(&node.link_local);
            let addresses = addresses.filter_map(|text| text.parse::<IpAddr>().ok());
            blocked.extend(addresses.map(|address| IpNet::from(address).to_string()));
            blocked.extend_from_slice(&node.networks);
        }
        // A module takes only the first ones of a long list.
        blocked.append(&mut left.blocked);
        let pods = pods.iter().filter(|(_, snid)| is_revoked((*snid).into()));
        blocked.extend(pods.map(|(address, _)| IpNet::from(*address).to_string()));
        left.blocked = blocked;
        Some(left)
    }

    /// Validates the stored map and keys; `None` if there is no map.
    pub fn read(&self, own: u32) -> Result<Option<Peers>, PeersError> {
        self.read_into(own, &mut Owners::default())
    }

    fn read_into(&self, own: u32, owners: &mut Owners) -> Result<Option<Peers>, PeersError> {
        let Some(map) = &self.map else {
            return Ok(None);
        };
        let mut map = NodeMap::read_into(map, own, owners)?;
        map.on_demand = self.on_demand;
        map.read_blocked(&self.blocked);
        map.quarantine = self.quarantine.clone().unwrap_or_default();
        Ok(Some(Peers {
            map,
            keys: self.keys.iter().map(Keys::read).collect::<Result<_, _>>()?,
        }))
    }
}

impl Drop for StoredPeers {
    fn drop(&mut self) {
        self.keys.drain(..).for_each(wipe);
    }
}

/// Overwrites keys that are no longer needed.
pub(crate) fn wipe(mut keys: v1::Keys) {
    keys.receive_secret.zeroize();
    keys.send.iter_mut().for_each(|pair| pair.key.zeroize());
}

#[cfg(test)]
mod tests {
    use dsi_netlink::Phase;
    use prost::Message as _;

    use super::*;

    fn node(snid: u32, addresses: &[&str]) -> v1::Node {
        let addresses = addresses.iter().map(ToString::to_string).collect();
        v1::Node {
            snid,
            addresses,
            ..v1::Node::default()
        }
    }

    fn map(nodes: Vec<v1::Node>) -> v1::NodeMap {
        v1::NodeMap {
            version: 3,
            nodes,
            self_snid: 1,
            network: None,
        }
    }

    #[test]
    fn oldest_epoch_is_that_of_the_peer_that_lags_most() {
        let keys = |epoch, active, receivers: &[u32]| Keys {
            epoch,
            secret: Secret::read(&[0; 16]).unwrap(),
            send: receivers
                .iter()
                .map(|snid| (*snid, Secret::read(&[0; 16]).unwrap()))
                .collect(),
            active,
            tunnel_epoch: epoch,
        };
        let nodes = vec![node(1, &[]), node(2, &[]), node(3, &[])];
        let mut peers = Peers {
            map: NodeMap::read(&map(nodes), 1).unwrap(),
            keys: vec![],
        };
        let mut epochs = |keys: Vec<Keys>| {
            peers.keys = keys;
            let taken = peers.taken();
            (taken.newest_epoch, taken.oldest_epoch)
        };
        assert_eq!(epochs(vec![]), (0, 0));
        assert_eq!(epochs(vec![keys(4, true, &[2, 3])]), (4, 4));
        // Epoch 5 is distributed but not yet active.
        let handed_out = vec![keys(4, true, &[2, 3]), keys(5, false, &[])];
        assert_eq!(epochs(handed_out), (5, 4));
        // Epoch 5 is active, but node 3 is offline.
        let offline = vec![keys(4, false, &[2, 3]), keys(5, true, &[2])];
        assert_eq!(epochs(offline), (5, 4));
        let back = vec![keys(4, false, &[2, 3]), keys(5, true, &[2, 3])];
        assert_eq!(epochs(back), (5, 5));
        // The cluster has no other node.
        assert_eq!(epochs(vec![keys(5, true, &[])]), (5, 5));
    }

    #[test]
    fn invalid_keys_are_refused_and_valid_ones_are_not_printed() {
        let good = v1::Keys {
            epoch: 1,
            receive_secret: vec![0xab; 16],
            send: vec![v1::PairKey {
                snid: 2,
                key: vec![0xcd; 16],
            }],
            active: true,
            tunnel_epoch: 0,
        };
        let read = Keys::read(&good).unwrap();
        assert_eq!(format!("{read:?}"), "Keys(epoch 1, 1 to send with)");
        assert_eq!(
            Keys::read(&v1::Keys {
                epoch: 0,
                ..good.clone()
            }),
            Err(PeersError::Epoch)
        );
        assert_eq!(
            Keys::read(&v1::Keys {
                receive_secret: vec![1],
                ..good.clone()
            }),
            Err(PeersError::Secret)
        );
        let send = vec![v1::PairKey {
            snid: 2,
            key: vec![0; 15],
        }];
        assert_eq!(
            Keys::read(&v1::Keys { send, ..good }),
            Err(PeersError::Key(2))
        );
    }

    #[test]
    fn revoked_node_is_blocked_until_a_server_sends_its_list() {
        let mut revoked = node(2, &["192.0.2.2"]);
        revoked.networks = vec!["10.244.2.0/24".into()];
        revoked.link_local = vec!["fe80::2".into()];
        let update = v1::Peers {
            nodes: map(vec![node(1, &["192.0.2.1"]), revoked])
                .encode_to_vec()
                .into(),
            blocked: vec!["192.0.2.9/32".into()],
            self_snid: 1,
            ..v1::Peers::default()
        };
        let blocked = |stored: &StoredPeers| -> Vec<String> {
            let peers = stored.read(1).unwrap().unwrap();
            peers.map.blocked.iter().map(IpNet::to_string).collect()
        };
        let mut stored = StoredPeers::default();
        stored.take(update.clone()).unwrap();
        let pods = [1, 2].map(|snid| (IpAddr::from([192, 0, 2, 100 + snid]), snid.into()));
        let mut left = stored.blocking(|snid| snid == 2, &pods).unwrap();
        assert_eq!(
            blocked(&left),
            [
                "192.0.2.2/32",
                "fe80::2/128",
                "10.244.2.0/24",
                "192.0.2.9/32",
                "192.0.2.102/32"
            ]
        );
        left.take(update).unwrap();
        assert_eq!(blocked(&left), ["192.0.2.9/32"]);
    }

    fn encoded(nodes: &[(u32, &str)]) -> prost::bytes::Bytes {
        let nodes = nodes.iter().map(|(snid, address)| node(*snid, &[address]));
        map(nodes.collect()).encode_to_vec().into()
    }

    #[test]
    fn change_replaces_what_it_names_and_leaves_the_rest() {
        let keys = |epoch, to: &[u32]| v1::Keys {
            epoch,
            receive_secret: vec![epoch as u8; 16],
            send: to
                .iter()
                .map(|&snid| v1::PairKey {
                    snid,
                    key: vec![(10 * epoch + snid) as u8; 16],
                })
                .collect(),
            active: epoch == 1,
            tunnel_epoch: 0,
        };
        let all = v1::Peers {
            tag: b"a".into(),
            nodes: encoded(&[(1, "192.0.2.1"), (2, "192.0.2.2"), (3, "192.0.2.3")]),
            keys: vec![keys(1, &[2, 3]), keys(2, &[])],
            self_snid: 1,
            phase: "installation".into(),
            ..v1::Peers::default()
        };
        let mut stored = StoredPeers::default();
        stored.take(all.clone()).unwrap();
        let change = v1::Peers {
            tag: b"b".into(),
            base: b"a".into(),
            nodes: encoded(&[(2, "192.0.2.9"), (4, "192.0.2.2")]),
            gone: vec![3],
            keys: vec![keys(1, &[2, 4])],
            ..all.clone()
        };
        let before = stored.clone();
        let other = v1::Peers {
            base: b"x".into(),
            ..change.clone()
        };
        assert_eq!(stored.take(other), Err(PeersError::OtherBase));
        let broken = v1::Peers {
            nodes: vec![0xff].into(),
            ..change.clone()
        };
        assert_eq!(stored.take(broken), Err(PeersError::Map));
        assert_eq!(stored, before);
        stored.take(change).unwrap();
        let peers = stored.read(1).unwrap().unwrap();
        let nodes = [(1, "192.0.2.1"), (2, "192.0.2.9"), (4, "192.0.2.2")];
        let nodes = nodes.map(|(snid, address)| (snid, vec![address.parse().unwrap()]));
        assert_eq!(peers.map.nodes, BTreeMap::from(nodes));
        assert_eq!(peers.map.phase, Phase::Installation);
        let [keys] = peers.keys.as_slice() else {
            panic!("the second epoch is over")
        };
        assert_eq!(keys.send.keys().copied().collect::<Vec<_>>(), [2, 4]);
        // A full map replaces everything.
        stored.take(all).unwrap();
        assert_eq!(stored.read(1).unwrap().unwrap().map.nodes.len(), 3);
    }
}
