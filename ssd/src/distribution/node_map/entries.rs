//! Encodes the nodes' entries in the node map.

use std::collections::BTreeSet;
use std::sync::Arc;

use dsi_api::v1;
use dsi_engine::network::ENTRY_ADDRESSES;
use ipnet::IpNet;
use prost::Message as _;
use prost::bytes::Bytes;
use tokio::sync::watch;

use crate::state::{Node, SnId, State};

/// The number of the field `NodeMap.nodes`.
const NODES: u32 = 2;

/// The node map's address entries that are encoded and compressed once for all managers.
pub(super) struct SharedNodes(watch::Receiver<Bytes>);

impl SharedNodes {
    /// Starts to compress the address entries on another thread, so that it holds no lock and survives the session that
    /// needed it first.
    pub(super) fn new<'a>(state: &State, nodes: impl Iterator<Item = &'a Node>) -> Arc<Self> {
        let (mut plain, mut previous) = (Vec::new(), 0);
        let entries = nodes.map(|node| {
            let mut entry = address_entry(state, node);
            // Omit an entry's SnID if it follows the previous one. These SnIDs would be a third of the compressed size.
            if std::mem::replace(&mut previous, node.snid) + 1 == node.snid {
                entry.snid = 0;
            }
            entry
        });
        append(&mut plain, entries);
        let (done, deflated) = watch::channel(Bytes::new());
        tokio::task::spawn_blocking(move || done.send(v1::Peers::deflate(&plain).into()));
        Arc::new(Self(deflated))
    }

    pub(super) async fn deflated(&self) -> Bytes {
        let mut deflated = self.0.clone();
        let done = deflated.wait_for(|it| !it.is_empty()).await;
        match done.map(|it| it.clone()).ok() {
            Some(deflated) => deflated,
            // The runtime is shutting down. Never return, because a node map without these entries must not be sent.
            None => std::future::pending().await,
        }
    }
}

/// The nodes among `snids` that are in the node map.
pub(super) fn admitted<'a>(
    state: &'a State,
    snids: &BTreeSet<SnId>,
) -> impl Iterator<Item = &'a Node> {
    snids.iter().filter_map(|snid| state.admitted_node(*snid))
}

pub(super) fn settings(state: &State) -> Option<v1::NetworkSettings> {
    state.network().map(|network| network.settings.into())
}

/// A node's address entry: the part of its node map entry that every manager gets, even in a large cluster.
pub(super) fn address_entry(state: &State, node: &Node) -> v1::Node {
    let record = state.node_networks().get(&node.snid);
    let (routed, unlisted) = record.map_or((&[][..], &[][..]), |it| (&it.routed, &it.unlisted));
    let link_local = record.into_iter().flat_map(|record| &record.link_local);
    // Modules reject a node map entry with more than `ENTRY_ADDRESSES` addresses.
    let (first, rest) = node
        .addresses
        .split_at(node.addresses.len().min(ENTRY_ADDRESSES));
    let networks = rest.iter().copied().map(IpNet::from);
    let networks = networks.chain(routed.iter().copied());
    v1::Node {
        snid: node.snid,
        addresses: first.iter().map(ToString::to_string).collect(),
        networks: networks.map(|net| net.to_string()).collect(),
        unlisted: unlisted.iter().map(ToString::to_string).collect(),
        link_local: link_local.map(ToString::to_string).collect(),
        ..v1::Node::default()
    }
}

/// The addresses and networks that managers block. A module takes only a limited number, so the kinds that can be many come
/// last.
pub(super) fn blocked(state: &State) -> Vec<String> {
    let quarantined = state.blocked_by_quarantine().map(|(net, _)| net);
    let removed = state.blocked_by_removal().map(|(net, _)| net);
    quarantined
        .chain(state.pod_networks())
        .chain(state.pods_in_quarantine().map(|(net, _)| net))
        .chain(removed)
        .map(|net| net.to_string())
        .collect()
}

pub(super) fn tunnel(state: &State, node: &Node) -> Option<v1::Tunnel> {
    let record = state.node_networks().get(&node.snid)?;
    let seen_from = record.seen_from(&node.addresses);
    record.tunnel.map(|tunnel| v1::Tunnel {
        public_key: tunnel.public_key.to_vec(),
        generation: tunnel.generation,
        seen_from: seen_from.map(|from| from.to_string()).unwrap_or_default(),
    })
}

/// A node's complete entry in the node map.
pub(super) fn entry(state: &State, node: &Node) -> v1::Node {
    v1::Node {
        name: node.name.clone(),
        tunnel: tunnel(state, node),
        ..address_entry(state, node)
    }
}

/// Encodes a node map with these nodes.
pub(super) fn encode<'a>(
    state: &State,
    nodes: impl Iterator<Item = &'a Node>,
    entry: fn(&State, &Node) -> v1::Node,
) -> Bytes {
    let head = v1::NodeMap {
        version: state.node_map_version(),
        network: settings(state),
        ..v1::NodeMap::default()
    };
    let mut map = head.encode_to_vec();
    append(&mut map, nodes.map(|node| entry(state, node)));
    map.into()
}

/// Encodes the entries one at a time, because a decoded entry takes ten times the memory.
fn append(map: &mut Vec<u8>, entries: impl Iterator<Item = v1::Node>) {
    entries.for_each(|entry| prost::encoding::message::encode(NODES, &entry, map));
}
