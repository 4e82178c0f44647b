//! Decoding of the node map that a server sends to managers, and its compression.

use std::collections::BTreeSet;

use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use prost::{DecodeError, Message as _};

use crate::v1::{NodeMap, Peers};

/// The maximum size of a decompressed node map: 1 KiB for each of 65,536 nodes.
const MAX_INFLATED: usize = 64 << 20;

/// The deflate level. Higher levels take much longer and save little.
const LEVEL: u8 = 6;

impl Peers {
    /// Decodes the node map, with the receiver's phase and the tunnels.
    ///
    /// # Errors
    /// The map is malformed, or too large.
    pub fn map(&self) -> Result<NodeMap, DecodeError> {
        let mut map = NodeMap::decode(self.nodes.clone())?;
        if !self.deflated_nodes.is_empty() {
            let mut older = inflate(&self.deflated_nodes)?;
            let newer = map.nodes.iter().map(|node| &node.snid);
            let replaced: BTreeSet<_> = newer.chain(&self.gone).collect();
            older.nodes.retain(|node| !replaced.contains(&node.snid));
            older.nodes.append(&mut map.nodes);
            map.nodes = older.nodes;
            map.version = map.version.max(older.version);
            map.network = map.network.or(older.network);
        }
        map.self_snid = self.self_snid;
        for node in &mut map.nodes {
            if node.snid == self.self_snid {
                node.phase.clone_from(&self.phase);
            }
            if let Some(tunnel) = self.tunnels.get(&node.snid) {
                node.tunnel = Some(tunnel.clone());
            }
        }
        Ok(map)
    }

    /// Compresses an encoded [`NodeMap`] for [`Self::deflated_nodes`].
    pub fn deflate(map: &[u8]) -> Vec<u8> {
        compress_to_vec(map, LEVEL)
    }
}

fn inflate(deflated: &[u8]) -> Result<NodeMap, DecodeError> {
    #[expect(deprecated, reason = "`Peers::map` was released with this error type")]
    let map = decompress_to_vec_with_limit(deflated, MAX_INFLATED)
        .map_err(|error| DecodeError::new(format!("cannot inflate the map: {error}")))?;
    let mut map = NodeMap::decode(map.as_slice())?;
    let mut previous = 0_u32;
    for node in &mut map.nodes {
        if node.snid == 0 {
            node.snid = previous.saturating_add(1);
        }
        previous = node.snid;
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{Node, Tunnel};

    fn encoded(version: u64, nodes: &[(u32, &str)]) -> Vec<u8> {
        let node = |&(snid, address): &(u32, &str)| Node {
            snid,
            addresses: vec![address.into()],
            ..Node::default()
        };
        let map = NodeMap {
            version,
            nodes: nodes.iter().map(node).collect(),
            ..NodeMap::default()
        };
        map.encode_to_vec()
    }

    #[test]
    fn plain_nodes_gone_and_tunnels_amend_the_deflated_nodes() {
        let peers = Peers {
            deflated_nodes: Peers::deflate(&encoded(0, &[(0, "a"), (2, "b"), (0, "c")])).into(),
            nodes: encoded(7, &[(2, "d")]).into(),
            gone: vec![3],
            tunnels: [(1, Tunnel::default())].into(),
            ..Peers::default()
        };
        let mut expected = NodeMap::decode(&encoded(7, &[(1, "a"), (2, "d")])[..]).unwrap();
        expected.nodes[0].tunnel = Some(Tunnel::default());
        assert_eq!(peers.map(), Ok(expected));
    }

    #[test]
    fn truncated_or_oversized_map_is_rejected() {
        let whole = Peers::deflate(&encoded(1, &[(1, "192.0.2.1")]));
        assert!(inflate(&whole).is_ok());
        assert!(inflate(&whole[..whole.len() - 2]).is_err());
        let oversized = compress_to_vec(&encoded(1, &[(1, &"a".repeat(MAX_INFLATED))]), 1);
        assert!(inflate(&oversized).is_err());
    }
}
