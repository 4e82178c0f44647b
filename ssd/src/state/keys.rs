//! The nodes' receive secrets, the key epochs, and the steps of a key rotation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use super::{Change, Node, Outcome, Rejection, SnId, State};

/// Key epoch of a new cluster.
pub(crate) const FIRST_KEY_EPOCH: u32 = 1;

/// The most nodes whose records one transaction of a key rotation writes, so that it does not hold up replication.
pub(crate) const NODES_AT_ONCE: usize = 1024;

/// A node's receive secret for one key epoch. Anyone who has it can impersonate any other node to this node. It is
/// wiped when dropped, and boxed so that moving it leaves no copy.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeSecret(Box<[u8; 16]>);

impl NodeSecret {
    /// Makes a receive secret from random bytes.
    pub(crate) fn new(bytes: [u8; 16]) -> Self {
        Self(Box::new(bytes))
    }

    /// The secret's raw bytes.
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
    /// The epoch whose keys nodes send with.
    pub active: u32,
    /// During a rotation, the epoch whose keys are being distributed.
    pub next: Option<u32>,
    /// The last automatic rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<Renewal>,
}

/// An automatic rotation. It keeps the tunnel keys, because WireGuard cannot replace one without losing packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The epoch that it created.
    pub epoch: u32,
    /// The last earlier epoch that replaced the tunnel keys.
    pub tunnel_epoch: u32,
    /// When it started, in ms since 1970.
    pub unix_ms: i64,
}

impl KeyEpochs {
    /// The oldest epoch whose tunnel keys stay in use while `epoch` is active.
    pub(crate) fn tunnel_epoch(&self, epoch: u32) -> u32 {
        match self.renewal {
            Some(renewal) if epoch <= renewal.epoch => renewal.tunnel_epoch.min(epoch),
            _ => epoch,
        }
    }

    /// Whether the newest epoch is from an automatic rotation.
    pub(crate) fn is_renewed(&self) -> bool {
        self.renewal
            .is_some_and(|renewal| renewal.epoch == self.newest())
    }

    /// The epoch that is being distributed, or else the active one.
    pub(crate) fn newest(&self) -> u32 {
        self.next.unwrap_or(self.active)
    }
}

impl Default for KeyEpochs {
    /// The key epochs of a new cluster.
    fn default() -> Self {
        Self {
            active: FIRST_KEY_EPOCH,
            next: None,
            renewal: None,
        }
    }
}

impl State {
    /// Epochs of the label keys.
    pub(crate) fn key_epochs(&self) -> KeyEpochs {
        self.epochs
    }

    /// `renewed_unix_ms` is the time of an automatic rotation.
    pub(super) fn rotate_keys(
        &self,
        secrets: &BTreeMap<SnId, NodeSecret>,
        force: bool,
        renewed_unix_ms: Option<i64>,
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
        let renewal = renewed_unix_ms.map(|unix_ms| self.renewal(epoch, unix_ms));
        changes.push(Change::KeyEpochs(KeyEpochs {
            active,
            next: Some(epoch),
            renewal: renewal.or(self.epochs.renewal),
        }));
        changes.push(Change::NodeMapVersion(self.node_map_version + 1));
        Ok((Outcome::Rotating { epoch }, changes))
    }

    /// Replaces all keys by those of a later epoch, which is active at once.
    pub(super) fn skip_keys(
        &self,
        secrets: &BTreeMap<SnId, NodeSecret>,
        epoch: u32,
        unix_ms: i64,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if epoch <= self.epochs.newest() {
            return Err(Rejection::NodesChanged);
        }
        let mut changes = Vec::with_capacity(self.nodes.len() + 2);
        for node in self.nodes.values() {
            let secret = secrets.get(&node.snid).ok_or(Rejection::NodesChanged)?;
            let mut node = node.clone();
            node.secrets = BTreeMap::from([(epoch, secret.clone())]);
            changes.push(Change::PutNode(node));
        }
        changes.push(Change::KeyEpochs(KeyEpochs {
            active: epoch,
            next: None,
            renewal: Some(self.renewal(epoch, unix_ms)),
        }));
        changes.push(Change::NodeMapVersion(self.node_map_version + 1));
        Ok((Outcome::Rotating { epoch }, changes))
    }

    fn renewal(&self, epoch: u32, unix_ms: i64) -> Renewal {
        Renewal {
            epoch,
            tunnel_epoch: self.epochs.tunnel_epoch(self.epochs.active),
            unix_ms,
        }
    }

    /// The names of the nodes for which `is` holds, without quarantined ones. Key rotations do not wait for quarantined
    /// nodes, which get their keys when restored.
    pub(super) fn names_of(&self, is: impl Fn(&Node) -> bool) -> Vec<String> {
        let nodes = self.admitted().filter(|node| is(node));
        nodes.map(|node| node.name.clone()).collect()
    }

    /// The nodes that keep keys of an earlier epoch in use: those that do not verify the active epoch's labels yet or,
    /// if all do, those that still send with older keys.
    pub(crate) fn lagging(&self) -> Vec<String> {
        let epoch = self.epochs.active;
        let lags = |node: &Node, at: u32| node.has_older_than(epoch) && at < epoch;
        let not_verifying = self.names_of(|node| lags(node, node.verifies_epoch));
        if not_verifying.is_empty() {
            self.names_of(|node| lags(node, node.sends_epoch))
        } else {
            not_verifying
        }
    }

    pub(super) fn keys_taken(&self, snid: SnId, verifies: u32, sends: u32) -> Vec<Change> {
        let Some(node) = self.nodes.get(&snid) else {
            return Vec::new();
        };
        // Cap the reported key epochs at the newest one that exists. Never lower a node's recorded epoch: a reloaded
        // module gets its keys back.
        let newest = self.epochs.next.unwrap_or(self.epochs.active);
        let mut changed = node.clone();
        changed.verifies_epoch = verifies.min(newest).max(node.verifies_epoch);
        changed.sends_epoch = sends.min(self.epochs.active).max(node.sends_epoch);
        if changed == *node {
            return Vec::new();
        }
        // If the node got the active keys late, a new node map lets the other nodes send to it with those keys.
        let late = changed.takes(self.epochs.active) != node.takes(self.epochs.active);
        let map = late.then(|| Change::NodeMapVersion(self.node_map_version + 1));
        [Change::PutNode(changed)].into_iter().chain(map).collect()
    }

    pub(super) fn keys_taken_by(&self, nodes: &BTreeMap<SnId, (u32, u32)>) -> Vec<Change> {
        let changes = nodes.iter();
        let changes = changes.flat_map(|(&snid, it)| self.keys_taken(snid, it.0, it.1));
        let (mut changes, versions): (Vec<_>, _) =
            changes.partition(|change| matches!(change, Change::PutNode(_)));
        // All nodes' reports raise the node map to the same version, so keep only one such change.
        changes.extend(versions.into_iter().next());
        changes
    }

    pub(super) fn activate(&self, epoch: u32) -> Vec<Change> {
        let epochs = KeyEpochs {
            active: epoch,
            next: None,
            ..self.epochs
        };
        vec![
            Change::KeyEpochs(epochs),
            Change::NodeMapVersion(self.node_map_version + 1),
        ]
    }
}
