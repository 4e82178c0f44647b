//! The node map. Reading it skips bad entries, so that they do not block the rest.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use dsi_api::v1;
use dsi_engine::network::{ENTRY_ADDRESSES, MAX_LINK_LOCAL, MAX_NETWORKS, MAX_UNLISTED};
use dsi_netlink::Phase;
use ipnet::IpNet;

use super::PeersError;

/// The largest SnID.
const MAX_SNID: u32 = 65_535;

/// The node map. No address or network occurs twice, but a network may contain another node's address or network. The
/// longest prefix then decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMap {
    /// The map's version, which rises with each change.
    pub version: u64,
    /// Every node, with its first [`ENTRY_ADDRESSES`] addresses.
    pub nodes: BTreeMap<u32, Vec<IpAddr>>,
    /// This node's lifecycle phase.
    pub phase: Phase,
    /// The routed networks and further addresses of the nodes that have any.
    pub networks: BTreeMap<u32, Vec<IpNet>>,
    /// The link-local addresses and those outside the accepted networks, of the nodes that report any.
    pub unlisted: BTreeMap<u32, Vec<IpAddr>>,
    /// The addresses and networks of quarantined and removed nodes.
    pub blocked: Vec<IpNet>,
    /// The zones in quarantine.
    pub quarantine: v1::QuarantinedZones,
    /// The tunnel ends of the nodes that have one.
    pub tunnels: BTreeMap<u32, v1::Tunnel>,
    /// The cluster's network settings; none until the servers have stored them.
    pub network: Option<v1::NetworkSettings>,
    /// The entries that were skipped.
    pub skipped: Vec<PeersError>,
    /// Whether this node has keys and tunnel ends only for its contacts.
    pub on_demand: bool,
    /// Numbers the node maps within one run of the manager; 0 for a map that was only parsed.
    pub revision: u64,
    /// The nodes whose entries or keys may differ from the previous revision of the map; `None` if all of them may.
    pub changed: Option<BTreeSet<u32>>,
}

/// Which node has each address and network of a map.
#[derive(Default)]
pub(super) struct Owners {
    of: HashMap<IpNet, u32>,
    /// The addresses outside the accepted networks that one node reports although they belong to another node.
    contested: HashSet<IpNet>,
    /// Whether a node was denied an unlisted address that a node with a higher SnID holds, so that the owner may depend
    /// on the order in which the nodes were read.
    depends_on_order: bool,
}

impl Owners {
    /// Gives a prefix to a node, unless it is taken.
    fn claim(&mut self, prefix: IpNet, snid: u32) -> bool {
        let is_free = !self.of.contains_key(&prefix);
        self.of.entry(prefix).or_insert(snid);
        is_free
    }
}

impl NodeMap {
    /// Reads a server's map for the node `own`. Of two nodes with the same address, the lower SnID keeps it.
    pub fn read(map: &v1::NodeMap, own: u32) -> Result<Self, PeersError> {
        Self::read_into(map, own, &mut Owners::default())
    }

    pub(super) fn read_into(
        map: &v1::NodeMap,
        own: u32,
        seen: &mut Owners,
    ) -> Result<Self, PeersError> {
        if map.self_snid != own {
            return Err(PeersError::OtherNode {
                found: map.self_snid,
                own,
            });
        }
        let mut read = Self {
            version: map.version,
            nodes: BTreeMap::new(),
            phase: Phase::Execution,
            networks: BTreeMap::new(),
            unlisted: BTreeMap::new(),
            blocked: Vec::new(),
            quarantine: v1::QuarantinedZones::default(),
            tunnels: BTreeMap::new(),
            network: map.network,
            skipped: Vec::new(),
            on_demand: false,
            revision: 0,
            changed: None,
        };
        let mut nodes = BTreeMap::new();
        for node in &map.nodes {
            if (1..=MAX_SNID).contains(&node.snid) && !nodes.contains_key(&node.snid) {
                nodes.insert(node.snid, node);
            } else {
                read.skipped.push(PeersError::SnId(node.snid));
            }
        }
        // A map that an earlier release has stored may have no phase.
        if let Some(node) = nodes.get(&own).filter(|node| !node.phase.is_empty()) {
            let unknown = || PeersError::Phase(excerpt(&node.phase));
            read.phase = Phase::from_name(&node.phase).ok_or_else(unknown)?;
        }
        for node in nodes.values() {
            read.add_node(node, seen);
        }
        for node in nodes.values() {
            read.add_unlisted(node, seen);
        }
        Ok(read)
    }

    /// Reads the entries that replace those of the `named` nodes, for [`Self::apply`]. None if the result might differ from
    /// reading the whole new map; `owners` is then unusable.
    pub(super) fn edit(
        &self,
        entries: &v1::NodeMap,
        named: &BTreeSet<u32>,
        own: u32,
        owners: &mut Owners,
    ) -> Option<Self> {
        for snid in named {
            let unlisted = self.unlisted.get(snid).into_iter().flatten();
            for prefix in self
                .prefixes(*snid)
                .chain(unlisted.map(|it| IpNet::from(*it)))
            {
                if owners.contested.contains(&prefix) {
                    return None;
                }
                owners.of.remove(&prefix);
            }
        }
        owners.depends_on_order = false;
        let mut edit = Self::read_into(entries, own, owners).ok()?;
        if !named.contains(&own) {
            edit.phase = self.phase;
        }
        edit.changed = Some(named.clone());
        (edit.skipped.is_empty() && !owners.depends_on_order).then_some(edit)
    }

    /// Applies the result of [`Self::edit`].
    pub(super) fn apply(&mut self, edit: &Self) {
        fn copy<T: Clone>(snid: u32, from: &BTreeMap<u32, T>, to: &mut BTreeMap<u32, T>) {
            match from.get(&snid) {
                Some(value) => to.insert(snid, value.clone()),
                None => to.remove(&snid),
            };
        }
        for &snid in edit.changed.iter().flatten() {
            copy(snid, &edit.nodes, &mut self.nodes);
            copy(snid, &edit.networks, &mut self.networks);
            copy(snid, &edit.unlisted, &mut self.unlisted);
            copy(snid, &edit.tunnels, &mut self.tunnels);
        }
        (self.version, self.phase, self.network) = (edit.version, edit.phase, edit.network);
        (self.on_demand, self.revision) = (edit.on_demand, edit.revision);
        self.blocked.clone_from(&edit.blocked);
        self.quarantine.clone_from(&edit.quarantine);
        self.changed.clone_from(&edit.changed);
    }

    /// Reads the blocked addresses and networks.
    pub(super) fn read_blocked(&mut self, texts: &[String]) {
        for text in texts {
            match text.parse::<IpNet>() {
                Ok(prefix) => self.blocked.push(prefix.trunc()),
                Err(_) => self.skipped.push(PeersError::Address(excerpt(text))),
            }
        }
    }

    /// Each zone in quarantine with a node, or with 0 for all nodes.
    pub(crate) fn quarantined(&self) -> Vec<(u32, u32)> {
        let (pairs, _) = self.quarantine.pairs.as_chunks();
        pairs.iter().map(|&[scid, snid]| (scid, snid)).collect()
    }

    /// A node's addresses and routed networks.
    pub(crate) fn prefixes(&self, snid: u32) -> impl Iterator<Item = IpNet> {
        let addresses = self.nodes.get(&snid).into_iter().flatten();
        let networks = self.networks.get(&snid).into_iter().flatten();
        addresses.copied().map(IpNet::from).chain(networks.copied())
    }

    fn add_node(&mut self, node: &v1::Node, seen: &mut Owners) {
        let (mut addresses, mut networks) = (Vec::new(), Vec::new());
        let hosts = node.addresses.iter().map(|text| (text, true));
        for (text, is_host) in hosts.chain(node.networks.iter().map(|text| (text, false))) {
            if addresses.len() + networks.len() == MAX_NETWORKS {
                self.skipped.push(PeersError::TooMany(node.snid));
                break;
            }
            let prefix = match is_host {
                true => address(text).map(IpNet::from),
                false => text.parse().ok().as_ref().map(IpNet::trunc),
            };
            match prefix.filter(|prefix| seen.claim(*prefix, node.snid)) {
                Some(host) if is_host && addresses.len() < ENTRY_ADDRESSES => {
                    addresses.push(host.addr());
                }
                Some(prefix) => networks.push(prefix),
                None => self.skipped.push(PeersError::Address(excerpt(text))),
            }
        }
        self.nodes.insert(node.snid, addresses);
        if !networks.is_empty() {
            self.networks.insert(node.snid, networks);
        }
        if let Some(tunnel) = &node.tunnel {
            self.tunnels.insert(node.snid, tunnel.clone());
        }
    }

    /// Several nodes may report the same unlisted address, so a duplicate is no error.
    fn add_unlisted(&mut self, node: &v1::Node, seen: &mut Owners) {
        if node.unlisted.len() > MAX_UNLISTED {
            self.skipped.push(PeersError::TooMany(node.snid));
        }
        let link_local = node.link_local.iter().take(MAX_LINK_LOCAL);
        for text in node.unlisted.iter().take(MAX_UNLISTED).chain(link_local) {
            match address(text) {
                Some(address) if seen.claim(address.into(), node.snid) => {
                    self.unlisted.entry(node.snid).or_default().push(address);
                }
                Some(address) => {
                    seen.contested.insert(address.into());
                    seen.depends_on_order |= seen.of.get(&address.into()) > Some(&node.snid);
                }
                None => self.skipped.push(PeersError::Address(excerpt(text))),
            }
        }
    }
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().as_ref().map(IpAddr::to_canonical)
}

fn excerpt(text: &str) -> String {
    text.chars().take(64).collect()
}
