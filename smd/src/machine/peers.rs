//! Changes to the node map and the keys: from a server, from gossiped revocations, and when the lease expires.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1;

use super::Machine;
use super::events::Action;
use crate::peers::StoredPeers;
use crate::store::pending::StateFile;

impl Machine {
    pub(super) fn told_of_peers(&mut self, told: StoredPeers, actions: &mut Vec<Action>) {
        match told.read(self.identity.node.snid) {
            Ok(peers) => {
                self.peers_wanted = peers.is_some();
                self.peers = peers.map(Arc::new);
                self.stored_peers = told;
                self.store(StateFile::Peers, actions);
            }
            Err(fault) => {
                tracing::error!(%fault, "the server sent an invalid node map or invalid keys; keeping the previous ones");
                self.faults.peers = fault.to_string();
                self.report_due = true;
            }
        }
    }

    /// What other managers pass on counts where no server is connected, and if it is newer than the node map.
    pub(super) fn revoked(&mut self, revocations: v1::Revocations, actions: &mut Vec<Action>) {
        let version = revocations.node_map_version;
        let mapped = self.stored_peers.map.as_ref().map_or(0, |map| map.version);
        let held = self.revocations().map_or(0, |held| held.node_map_version);
        // Not by what is held: a list from before a backup was restored would shut out all later ones.
        if self.is_informed() || version <= mapped {
            return;
        }
        let mut snids: BTreeSet<u32> = revocations.snids.iter().copied().collect();
        snids.remove(&self.identity.node.snid);
        if version > held {
            self.stored_peers.revocations = Some(revocations);
        }
        match self.stored_peers.without(|snid| snids.contains(&snid)) {
            Some(left) => {
                tracing::warn!(
                    ?snids,
                    "another manager reports that these nodes are revoked; rejecting their labels"
                );
                self.told_of_peers(left, actions);
            }
            None if version > held => self.store(StateFile::Peers, actions),
            None => {}
        }
    }

    /// No server has answered for so long that any of the other nodes may have been expelled.
    pub(super) fn believe_nobody(&mut self, length: Duration, actions: &mut Vec<Action>) {
        let own = self.identity.node.snid;
        if let Some(alone) = self.stored_peers.without(|snid| snid != own) {
            tracing::error!(
                ?length,
                "the key lease expired with no server reachable; rejecting the labels of all other nodes until one is"
            );
            self.told_of_peers(alone, actions);
        }
    }
}
