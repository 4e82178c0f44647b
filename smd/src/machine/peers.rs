//! Changes to the node map and the keys: from a server, from gossiped revocations, and when the lease expires.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use dsi_api::v1;
use dsi_netlink::Phase;

use super::Machine;
use super::events::Action;
use crate::peers::{Peers, StoredPeers, wipe};
use crate::store::pending::StateFile;

/// A large or quickly changing node map is written to disk at most this often, unless a node leaves it or its [`essentials`] change.
const STORE_DELAY: Duration = Duration::from_secs(5);

/// The node's phase, the zones in quarantine and the key epochs, which a restart of the manager must never revert.
fn essentials(peers: &Peers) -> (Phase, u64, Vec<(u32, bool)>) {
    let epochs = peers.keys.iter().map(|keys| (keys.epoch, keys.active));
    (
        peers.map.phase,
        peers.map.quarantine.version,
        epochs.collect(),
    )
}

impl Machine {
    /// Applies a server's update of the nodes and keys.
    pub(super) fn peers_received(&mut self, update: v1::Peers, actions: &mut Vec<Action>) {
        self.accepts_reports =
            self.accepts_reports || update.map().is_ok_and(|map| map.network.is_some());
        let before = self.peers().map(|peers| essentials(peers));
        if self.peers.update(&update, self.identity.node.snid) {
            let is_behind = self.peers_pending.is_some();
            self.want_peers();
            let after = self.peers().map(|peers| essentials(peers));
            if (update.on_demand || is_behind) && update.gone.is_empty() && after == before {
                let until = self.now.at + STORE_DELAY;
                self.storage.defer(StateFile::Peers, until);
            } else {
                self.store(StateFile::Peers, actions);
            }
            return update.keys.into_iter().for_each(wipe);
        }
        let mut stored = self.peers.stored.clone();
        match stored.take(update) {
            Ok(()) => self.receive_peers(stored, actions),
            // On the next connection, the Hello tells the server which node map this node has.
            Err(fault) => {
                actions.push(Action::Disconnect);
                self.disconnected(&fault.to_string(), self.now.at);
            }
        }
    }

    fn want_peers(&mut self) {
        self.peers_wanted = self.peers().is_some();
        self.peers_pending.get_or_insert(self.now.at);
    }

    /// Records that the module has loaded a node map and keys. They are the newest, unless another update is waiting.
    pub(super) fn peers_loaded(&mut self) {
        if let Some(since) = self.peers_pending.take_if(|_| !self.peers_wanted) {
            self.peers_took = self.now.at.saturating_duration_since(since);
        }
    }

    fn receive_peers(&mut self, new_peers: StoredPeers, actions: &mut Vec<Action>) {
        match self.peers.replace(new_peers, self.identity.node.snid) {
            Ok(()) => {
                self.want_peers();
                self.store(StateFile::Peers, actions);
            }
            Err(fault) => {
                tracing::error!(%fault, "the server sent an invalid node map or invalid keys; keeping the previous ones");
                self.faults.peers = fault.to_string();
                self.report_due = true;
            }
        }
    }

    /// Applies revocations from another manager, if no server has sent the node map on a live connection and they are
    /// newer than the map.
    pub(super) fn revoked(
        &mut self,
        revocations: v1::Revocations,
        pods: &[(IpAddr, u16)],
        actions: &mut Vec<Action>,
    ) {
        let version = revocations.node_map_version;
        let mapped = self.peers.stored.map.as_ref().map_or(0, |map| map.version);
        let held = self.revocations().map_or(0, |held| held.node_map_version);
        // Compare with the node map's version, not with that of the stored revocation list: a list from before the
        // servers were restored from a backup would block all later lists.
        if self.is_informed() || version <= mapped {
            return;
        }
        let mut snids: BTreeSet<u32> = revocations.snids.iter().copied().collect();
        snids.remove(&self.identity.node.snid);
        if version > held {
            self.peers.stored.revocations = Some(revocations);
        }
        match self
            .peers
            .stored
            .blocking(|snid| snids.contains(&snid), pods)
        {
            Some(left) => {
                tracing::warn!(
                    ?snids,
                    "another manager reports that these nodes are revoked; blocking them"
                );
                self.receive_peers(left, actions);
            }
            None if version > held => self.store(StateFile::Peers, actions),
            None => {}
        }
    }

    /// Stops trusting all other nodes. No server has answered for so long that any of them may have been removed.
    pub(super) fn distrust_peers(&mut self, length: Duration, actions: &mut Vec<Action>) {
        let own = self.identity.node.snid;
        if let Some(alone) = self.peers.stored.without(|snid| snid != own) {
            tracing::error!(
                ?length,
                "the key lease expired with no server reachable; rejecting the labels of all other nodes until one is"
            );
            self.receive_peers(alone, actions);
        }
    }
}
