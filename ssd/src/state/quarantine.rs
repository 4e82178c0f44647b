//! Quarantined nodes: they stay members and keep their name, SnID and addresses, but no other node talks to them.
//! [`State::admitted`] lists the nodes that do take part in the cluster's traffic.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Change, Node, Outcome, Rejection, SnId, State};

/// The maximum length of a quarantine's reason, in bytes.
pub(crate) const MAX_REASON: usize = 500;

/// When, why and by whom a node was quarantined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    /// When the quarantine began, ms since 1970.
    pub since_unix_ms: i64,
    /// The administrator or the policy that quarantined the node.
    pub by: String,
    /// The reason given; may be empty.
    pub reason: String,
    /// Whether the node has re-enrolled during the quarantine, with a new key and meeting all its requirements.
    #[serde(default)]
    pub joined_again: bool,
    /// The newest epoch of label keys that the node may have received; 0: unknown.
    #[serde(default)]
    pub key_epoch: u32,
}

impl State {
    /// The members that are not quarantined. Only these are in the node map, get keys, and are waited for.
    pub(crate) fn admitted(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values();
        nodes.filter(|node| node.quarantine.is_none())
    }

    /// The member with this SnID, unless it is in quarantine.
    pub(crate) fn admitted_node(&self, snid: SnId) -> Option<&Node> {
        let node = self.nodes.get(&snid);
        node.filter(|node| node.quarantine.is_none())
    }

    /// The assigned SnIDs that neither belong to admitted nodes nor are reserved for nodes that have yet to join.
    pub(crate) fn revoked(&self) -> Vec<SnId> {
        let kept = self.tokens.values().filter(|token| !token.spent);
        let kept: BTreeSet<SnId> = kept.map(|token| token.snid).collect();
        let is_revoked = |snid: &SnId| match self.nodes.get(snid) {
            Some(node) => node.quarantine.is_some(),
            None => !kept.contains(snid),
        };
        self.used_snids.iter().copied().filter(is_revoked).collect()
    }

    /// How many key rotations are still needed to revoke the label keys of a node that re-enrolled during its
    /// quarantine. Kernels accept two epochs. For a node that has not re-enrolled this is 0: its former certificate
    /// would fetch new keys anyway.
    pub(crate) fn rotations_before_restoring(&self, name: &str) -> u32 {
        let held = self
            .node_named(name)
            .and_then(|node| node.quarantine.as_ref());
        let held = held.filter(|held| held.joined_again);
        held.map_or(0, |held| {
            held.key_epoch
                .saturating_add(2)
                .saturating_sub(self.epochs.active)
        })
    }

    /// Quarantines a node, or restores it. A node that is already quarantined keeps its first reason.
    pub(super) fn set_quarantine(
        &self,
        name: &str,
        quarantine: Option<&Quarantine>,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let node = self.node_named(name).ok_or_else(|| Rejection::NoSuchNode {
            name: name.to_owned(),
        })?;
        let mut node_map_version = self.node_map_version;
        let mut changes = Vec::new();
        if node.demands.machine.is_some() {
            let name = name.to_owned();
            match (&node.quarantine, quarantine) {
                // Drop the node's join token: if it was stored on the node, an intruder may have obtained attestation
                // evidence for it.
                (None, Some(_)) => changes.push(Change::DropToken { name }),
                (Some(held), None) if !held.joined_again => {
                    return Err(Rejection::NotAttested { name });
                }
                _ => {}
            }
        }
        if node.quarantine.is_some() != quarantine.is_some() {
            node_map_version += 1;
            let key_epoch = self.epochs.next.unwrap_or(self.epochs.active);
            let quarantine = quarantine.map(|held| Quarantine {
                key_epoch,
                ..held.clone()
            });
            changes.push(Change::PutNode(Node {
                quarantine,
                ..node.clone()
            }));
            changes.push(Change::NodeMapVersion(node_map_version));
        }
        let set = Outcome::QuarantineSet {
            snid: node.snid,
            node_map_version,
        };
        Ok((set, changes))
    }
}
