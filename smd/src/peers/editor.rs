//! Applies a server's update to the checked node map, in time that depends on the update and not on the map.
//!
//! Services share the current map, so it cannot be changed in place. The editor therefore keeps the previous one, which
//! they have released by the next update, and applies both updates to it.

use std::collections::BTreeSet;
use std::sync::Arc;

use dsi_api::v1;

use super::map::Owners;
use super::{Keys, NodeMap, Peers, PeersError, StoredPeers};

/// The most nodes in an update that is applied incrementally. For a larger one, reading the whole node map is cheaper.
const MAX_EDIT: usize = 64;

/// The node map and keys, both as they are stored and in their validated form.
#[derive(Default)]
pub(crate) struct Editor {
    /// The stored form of the peers. Its nodes are sorted by SnID.
    pub(crate) stored: StoredPeers,
    current: Option<Arc<Peers>>,
    /// The previous peers, and the edit that leads from them to the current ones.
    spare: Option<(Arc<Peers>, Option<NodeMap>)>,
    owners: Owners,
    revision: u64,
}

impl Editor {
    pub(crate) fn current(&self) -> Option<&Arc<Peers>> {
        self.current.as_ref()
    }

    /// Replaces the whole node map and all keys. Nothing changes on an error.
    pub(crate) fn replace(&mut self, mut stored: StoredPeers, own: u32) -> Result<(), PeersError> {
        let mut owners = Owners::default();
        let mut peers = stored.read_into(own, &mut owners)?;
        if let Some(map) = &mut stored.map {
            map.nodes.sort_by_key(|node| node.snid);
        }
        self.revision += 1;
        if let Some(peers) = &mut peers {
            peers.map.revision = self.revision;
        }
        self.spare = peers.clone().map(|peers| (Arc::new(peers), None));
        (self.stored, self.current, self.owners) = (stored, peers.map(Arc::new), owners);
        Ok(())
    }

    /// Applies an incremental update of the node map, and returns whether it did. An update that is faulty, or after
    /// which two nodes would claim one address, needs [`StoredPeers::take`] and [`Self::replace`] instead.
    pub(crate) fn update(&mut self, update: &v1::Peers, own: u32) -> bool {
        let has_base = !update.base.is_empty() && update.base == self.stored.tag;
        let Some((current, spare)) = self.current.clone().zip(self.spare.take()) else {
            return false;
        };
        // From here on, a failure leaves `self.spare` empty, so `owners` is not used again until `replace` rebuilds it.
        let is_plain = has_base && current.map.skipped.is_empty();
        let Some(Ok(mut changed)) = is_plain.then(|| update.map()) else {
            return false;
        };
        if changed.nodes.len() + update.gone.len() > MAX_EDIT {
            return false;
        }
        changed.network = changed.network.or(current.map.network);
        let named = changed.nodes.iter().map(|node| node.snid);
        let named: BTreeSet<u32> = named.chain(update.gone.iter().copied()).collect();
        let keys = self
            .stored
            .merged_keys(update.keys.clone(), |snid| !named.contains(&snid));
        let (Some(mut edit), Ok(checked)) = (
            current.map.edit(&changed, &named, own, &mut self.owners),
            keys.keys.iter().map(Keys::read).collect(),
        ) else {
            return false;
        };
        edit.read_blocked(&update.blocked);
        edit.quarantine = update.quarantine.clone().unwrap_or_default();
        if !edit.skipped.is_empty() {
            return false;
        }
        self.revision += 1;
        (edit.revision, edit.on_demand) = (self.revision, update.on_demand);
        let mut next = match spare {
            (mut spare, missed) if Arc::strong_count(&spare) == 1 => {
                missed.inspect(|edit| Arc::make_mut(&mut spare).map.apply(edit));
                spare
            }
            _ => current.clone(),
        };
        let peers = Arc::make_mut(&mut next);
        peers.map.apply(&edit);
        peers.keys = checked;
        (self.current, self.spare) = (Some(next), Some((current, Some(edit))));
        self.store(changed, &named, keys, update);
        true
    }

    fn store(
        &mut self,
        mut changed: v1::NodeMap,
        named: &BTreeSet<u32>,
        mut keys: StoredPeers,
        update: &v1::Peers,
    ) {
        let mut nodes = self.stored.map.take().unwrap_or_default().nodes;
        for snid in named {
            let new = changed.nodes.iter().position(|node| node.snid == *snid);
            let new = new.map(|at| changed.nodes.swap_remove(at));
            match (nodes.binary_search_by_key(snid, |node| node.snid), new) {
                (Ok(at), Some(node)) => nodes[at] = node,
                (Ok(at), None) => drop(nodes.remove(at)),
                (Err(at), Some(node)) => nodes.insert(at, node),
                (Err(_), None) => {}
            }
        }
        self.stored.map = Some(v1::NodeMap { nodes, ..changed });
        // The old keys are wiped with `keys`.
        std::mem::swap(&mut self.stored.keys, &mut keys.keys);
        self.stored.tag.clone_from(&update.tag);
        self.stored.on_demand = update.on_demand;
        self.stored.blocked.clone_from(&update.blocked);
        self.stored.quarantine.clone_from(&update.quarantine);
    }
}

#[cfg(test)]
mod tests;
