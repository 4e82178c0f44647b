//! Nodes that the cluster holds off for a while: they stay members, keep name, SnID and addresses, and nobody talks to them.
//! Whoever asks for those that do belong to the cluster's traffic asks for [`State::admitted`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Change, Node, Outcome, Rejection, SnId, State};

/// Longest reason that is kept, in bytes.
pub const MAX_REASON: usize = 500;

/// Why a node is held off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    /// Since when, ms since 1970.
    pub since_unix_ms: i64,
    /// The administrator, or the policy that wants it so.
    pub by: String,
    /// What he said of it; may be empty.
    pub reason: String,
    /// Whether it has joined again since, with a new key and all that is demanded of it.
    #[serde(default)]
    pub joined_again: bool,
    /// The newest epoch of label keys that it may have got; 0: not known.
    #[serde(default)]
    pub key_epoch: u32,
}

impl State {
    /// The members that are not in quarantine: who is to know each other, to have keys, and to be waited for.
    pub fn admitted(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values();
        nodes.filter(|node| node.quarantine.is_none())
    }

    /// The member with this SnID, unless it is in quarantine.
    pub fn admitted_node(&self, snid: SnId) -> Option<&Node> {
        let node = self.nodes.get(&snid);
        node.filter(|node| node.quarantine.is_none())
    }

    /// The SnIDs that were given out, and are neither those of admitted nodes nor kept for who is to join.
    pub fn revoked(&self) -> Vec<SnId> {
        let kept = self.tokens.values().filter(|token| !token.spent);
        let kept: BTreeSet<SnId> = kept.map(|token| token.snid).collect();
        let is_revoked = |snid: &SnId| match self.nodes.get(snid) {
            Some(node) => node.quarantine.is_some(),
            None => !kept.contains(snid),
        };
        self.used_snids.iter().copied().filter(is_revoked).collect()
    }

    /// How often the label keys have to be changed until those are void that a node had which has joined again in its quarantine.
    /// Kernels believe two epochs. With its former certificate it would fetch new keys anyway.
    pub fn rotations_before_restoring(&self, name: &str) -> u32 {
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

    /// Holds a node off, or takes it back. Who is in quarantine already stays there for the first reason.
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
                // Whoever was on it may have had evidence made for a token that lay there.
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
