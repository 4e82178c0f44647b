//! The nodes' receive secrets, the key epochs, and the steps of a key rotation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use super::{Change, Node, Outcome, Rejection, SnId, State};

/// Key epoch of a new cluster.
pub const FIRST_KEY_EPOCH: u32 = 1;

/// A node's secret of one key epoch: whoever has it can speak to the node in any other node's name. Wiped when it is
/// dropped, and in a place of its own, so that moving it leaves no copy.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeSecret(Box<[u8; 16]>);

impl NodeSecret {
    /// From bytes drawn at random.
    pub fn new(bytes: [u8; 16]) -> Self {
        Self(Box::new(bytes))
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl Drop for NodeSecret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl std::fmt::Debug for NodeSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeSecret(..)")
    }
}

/// The epochs of the label keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEpochs {
    /// Whose keys are sent with.
    pub active: u32,
    /// Whose keys are being handed out, during a change.
    pub next: Option<u32>,
}

impl Default for KeyEpochs {
    /// Those of a new cluster.
    fn default() -> Self {
        Self {
            active: FIRST_KEY_EPOCH,
            next: None,
        }
    }
}

impl State {
    /// Epochs of the label keys.
    pub fn key_epochs(&self) -> KeyEpochs {
        self.epochs
    }

    pub(super) fn rotate_keys(
        &self,
        secrets: &BTreeMap<SnId, NodeSecret>,
        force: bool,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let active = self.epochs.active;
        match self.epochs.next {
            Some(epoch) if force => {
                return Ok((Outcome::Rotating { epoch }, self.activate(epoch)));
            }
            Some(epoch) => {
                let names = self.names_of(|node| node.verifies_epoch < epoch);
                return Err(Rejection::RotationUnderWay { epoch, names });
            }
            None => {}
        }
        let names = self.lagging();
        if !force && !names.is_empty() {
            let epoch = active;
            return Err(Rejection::KeysInUse { epoch, names });
        }
        let epoch = active
            .checked_add(1)
            .ok_or(Rejection::EpochsExhausted(active))?;
        let mut changes = Vec::with_capacity(self.nodes.len() + 2);
        for node in self.nodes.values() {
            let secret = secrets.get(&node.snid).ok_or(Rejection::NodesChanged)?;
            let mut node = node.clone();
            node.secrets.retain(|&old, _| old == active);
            node.secrets.insert(epoch, secret.clone());
            changes.push(Change::PutNode(node));
        }
        let next = Some(epoch);
        changes.push(Change::KeyEpochs(KeyEpochs { active, next }));
        changes.push(Change::NodeMapVersion(self.node_map_version + 1));
        Ok((Outcome::Rotating { epoch }, changes))
    }

    /// Nobody waits for who is in quarantine: it gets its keys when it is taken back.
    fn names_of(&self, is: impl Fn(&Node) -> bool) -> Vec<String> {
        let nodes = self.admitted().filter(|node| is(node));
        nodes.map(|node| node.name.clone()).collect()
    }

    /// The nodes because of which keys older than those in use are still sent with: those that do not verify the newer
    /// ones, or else those that have not heard yet that all others do.
    fn lagging(&self) -> Vec<String> {
        let epoch = self.epochs.active;
        let lags = |node: &Node, at: u32| node.has_older_than(epoch) && at < epoch;
        let deaf = self.names_of(|node| lags(node, node.verifies_epoch));
        if deaf.is_empty() {
            self.names_of(|node| lags(node, node.sends_epoch))
        } else {
            deaf
        }
    }

    pub(super) fn keys_taken(&self, snid: SnId, verifies: u32, sends: u32) -> Vec<Change> {
        let Some(node) = self.nodes.get(&snid) else {
            return Vec::new();
        };
        // Nobody has what nobody has made; and a module that is loaded anew gets back what it had.
        let newest = self.epochs.next.unwrap_or(self.epochs.active);
        let mut changed = node.clone();
        changed.verifies_epoch = verifies.min(newest).max(node.verifies_epoch);
        changed.sends_epoch = sends.min(self.epochs.active).max(node.sends_epoch);
        if changed == *node {
            return Vec::new();
        }
        // If it comes late, then the others may send to it with the keys in use from now on.
        let late = changed.takes(self.epochs.active) != node.takes(self.epochs.active);
        let map = late.then(|| Change::NodeMapVersion(self.node_map_version + 1));
        [Change::PutNode(changed)].into_iter().chain(map).collect()
    }

    pub(super) fn keys_taken_by(&self, nodes: &BTreeMap<SnId, (u32, u32)>) -> Vec<Change> {
        let changes = nodes.iter();
        let changes = changes.flat_map(|(&snid, it)| self.keys_taken(snid, it.0, it.1));
        let (mut changes, versions): (Vec<_>, _) =
            changes.partition(|change| matches!(change, Change::PutNode(_)));
        // They are all the same.
        changes.extend(versions.into_iter().next());
        changes
    }

    pub(super) fn activate(&self, epoch: u32) -> Vec<Change> {
        let epochs = KeyEpochs {
            active: epoch,
            next: None,
        };
        vec![
            Change::KeyEpochs(epochs),
            Change::NodeMapVersion(self.node_map_version + 1),
        ]
    }
}
