//! The replicated state machine, which every server applies in the same order.
//!
//! [`State::decide`] turns a [`Command`] into changes or rejects it, and [`State::absorb`] applies the changes. Nothing
//! here uses a clock, randomness, the disk or the network: the command carries everything that a decision depends on,
//! so servers that apply the same commands hold the same state. The state holds the metadata of policies, not their
//! files.

pub(crate) mod administrators;
pub(crate) mod approval;
pub(crate) mod audit_levels;
pub mod certificates;
mod command;
mod decide;
pub(crate) mod demands;
pub(crate) mod format;
pub(crate) mod identities;
mod keys;
pub(crate) mod kubernetes;
pub(crate) mod logins;
pub mod network;
mod nodes;
mod policies;
pub(crate) mod pools;
pub(crate) mod quarantine;
pub(crate) mod receipts;
pub(crate) mod recovery;
mod rejection;
pub(crate) mod restore;
pub(crate) mod retention;
pub mod servers;
mod signers;
mod snids;
#[cfg(test)]
mod tests;
mod tokens;
mod touched;
pub(crate) mod zone_quarantine;

pub use command::Command;
pub(crate) use command::Outcome;
pub use keys::KeyEpochs;
pub(crate) use keys::NODES_AT_ONCE;
pub(crate) use keys::NodeSecret;
pub(crate) use kubernetes::KubernetesRequest;
pub(crate) use logins::{LoginRejection, LoginRequest};
pub(crate) use nodes::MAX_ADDRESSES;
pub use nodes::Node;
pub(crate) use policies::{Canary, Deadline, Pending, Trial};
pub use policies::{PolicyRecord, Standing};
pub(crate) use pools::{PoolRejection, PoolRequest};
pub(crate) use rejection::Rejection;
pub use snids::{MAX_SNID, SnId};
pub(crate) use tokens::Token;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dsi_api::journal::{Head, Line};
use dsi_api::v1::Provider;
use dsi_bundle::signers::Signers;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use administrators::Administrators;
use audit_levels::Setting;
use identities::Record;
use kubernetes::Kubernetes;
use logins::Login;
use network::{Network, NodeNetwork};
use pools::{Holder, Pool, PoolToken, Rollover};
use receipts::Receipt;
use recovery::Recovery;
use restore::Restore;
use servers::Servers;
use zone_quarantine::ZoneQuarantines;

/// The identity of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// The cluster's UUID.
    pub uuid: Uuid,
    /// The policy signers' anchor, DER.
    pub anchor_der: Vec<u8>,
}

/// Everything that the cluster has decided.
///
/// # Invariants
///
/// Every node's and token's id is in `used_snids`. No two nodes share an id, a name or an address, or overlap in a
/// routed network. All versions in `policies` are of this cluster. A policy that awaits confirmation is in `policies`,
/// its rollback policy is the highest version there, and no version is between the two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    cluster: Cluster,
    epochs: KeyEpochs,
    nodes: BTreeMap<SnId, Node>,
    names: BTreeMap<String, SnId>,
    addresses: BTreeMap<IpAddr, SnId>,
    tokens: BTreeMap<String, Token>,
    used_snids: BTreeSet<SnId>,
    policies: BTreeMap<u64, PolicyRecord>,
    pending: Option<Pending>,
    signers: Signers,
    servers: Servers,
    administrators: Administrators,
    roots: Vec<u8>,
    journal: Head,
    node_map_version: u64,
    network: Option<Network>,
    node_networks: BTreeMap<SnId, NodeNetwork>,
    audit_levels: Vec<Setting>,
    identities: identities::Identities,
    receipts: BTreeMap<u64, Receipt>,
    retention: Option<u32>,
    pools: pools::Pools,
    kubernetes: Option<Kubernetes>,
    logins: logins::Logins,
    recovery: Recovery,
    restore: Option<Restore>,
    zone_quarantines: ZoneQuarantines,
    touched: touched::Touched,
}

impl State {
    /// The state of a new cluster.
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            signers: Signers::new(cluster.anchor_der.clone()),
            cluster,
            epochs: KeyEpochs::default(),
            nodes: BTreeMap::new(),
            names: BTreeMap::new(),
            addresses: BTreeMap::new(),
            tokens: BTreeMap::new(),
            used_snids: BTreeSet::new(),
            policies: BTreeMap::new(),
            pending: None,
            servers: Servers::default(),
            administrators: Administrators::default(),
            roots: Vec::new(),
            journal: Head::default(),
            node_map_version: 0,
            network: None,
            node_networks: BTreeMap::new(),
            audit_levels: Vec::new(),
            identities: identities::Identities::default(),
            receipts: BTreeMap::new(),
            retention: None,
            pools: pools::Pools::default(),
            kubernetes: None,
            logins: logins::Logins::default(),
            recovery: Recovery::default(),
            restore: None,
            zone_quarantines: ZoneQuarantines::default(),
            touched: touched::Touched::default(),
        }
    }

    /// The cluster's name, UUID and policy anchor.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The cluster's servers and their join tokens.
    pub(crate) fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The administrators; empty until the first administrator makes a request.
    pub(crate) fn administrators(&self) -> &Administrators {
        &self.administrators
    }

    /// The current root certificate and the next one, DER; empty as long as the cluster has had only its original CA.
    pub(crate) fn roots(&self) -> &[u8] {
        &self.roots
    }

    /// The last entry of the journal.
    pub(crate) fn journal(&self) -> &Head {
        &self.journal
    }
}

/// One change of the state; the unit of storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds or updates a join token.
    PutToken {
        /// The name of the node that the token is for.
        name: String,
        /// The join token's new record.
        token: Token,
    },
    /// Deletes a join token.
    DropToken {
        /// The name of the node that the token was for.
        name: String,
    },
    /// Frees an SnID that no node ever had, or that a pool can reuse.
    ReleaseSnId {
        /// The SnID to free.
        snid: SnId,
    },
    /// Marks an SnID as assigned.
    UseSnId {
        /// The assigned SnID.
        snid: SnId,
    },
    /// Adds or updates a node.
    PutNode(Node),
    /// Deletes a node. Its SnID stays assigned.
    DropNode {
        /// The node's SnID.
        snid: SnId,
    },
    /// Sets the epochs of the label keys.
    KeyEpochs(KeyEpochs),
    /// Sets the node map's version, after the map or the label keys that go with it have changed.
    NodeMapVersion(u64),
    /// Adds or updates a policy's metadata.
    PutPolicy(PolicyRecord),
    /// Drops policies from the history. The store deletes their files later.
    DropPolicies {
        /// The oldest policy version that stays in the history.
        before: u64,
    },
    /// Sets how many policy versions are kept.
    Retention(Option<u32>),
    /// Sets or clears the policy that awaits confirmation.
    Pending(Option<Pending>),
    /// Replaces the policy signers.
    Signers(Signers),
    /// Replaces the servers and their join tokens.
    Servers(Servers),
    /// Replaces the administrators and their tokens.
    Administrators(Administrators),
    /// Replaces the trusted root certificates.
    Roots(Vec<u8>),
    /// Appends an entry to the journal.
    Journal(Line),
    /// Replaces the network settings, accepted networks and floating addresses.
    Network(Network),
    /// Replaces a node's network record: its claimed addresses, routed networks and tunnel.
    NodeNetwork {
        /// The node's SnID.
        snid: SnId,
        /// The node's new network record; none deletes the record.
        record: Option<Box<NodeNetwork>>,
    },
    /// Replaces all audit level settings.
    AuditLevels(Vec<Setting>),
    /// Stores or deletes a record of the zones' identities.
    Identity(Record),
    /// Stores a request's receipt, and drops the oldest one if there are more than [`receipts::KEPT`].
    Receipt {
        /// The receipt's sequence number: from 1, without gaps.
        number: u64,
        /// The request's id and outcome.
        receipt: Receipt,
    },
    /// Stores or deletes the pool with this name.
    Pool(String, Option<Pool>),
    /// Stores or deletes the pool token with this id.
    PoolToken(String, Option<PoolToken>),
    /// Stores or deletes the holder of an SnID in a pool.
    Holder(SnId, Option<Holder>),
    /// Stores or deletes the replacement of the token key with this id.
    Rollover(String, Option<Rollover>),
    /// Blocks an instance, with the name of its node, or unblocks it.
    BlockedInstance(String, Option<String>),
    /// Stores or deletes the Kubernetes settings.
    Kubernetes(Option<Kubernetes>),
    /// Stores or deletes the provider with this name.
    Provider(String, Option<Provider>),
    /// Stores or deletes the login with this key.
    Login(String, Option<Login>),
    /// Replaces the record of the recovery code.
    Recovery(Recovery),
    /// Replaces the record of the last restore.
    Restore(Restore),
    /// Replaces the zones in quarantine.
    ZoneQuarantines(ZoneQuarantines),
}

impl Change {
    /// Whether managers may need an update after this change. Changes to the node map or its keys need not count,
    /// because a [`Self::NodeMapVersion`] always accompanies them.
    pub(crate) fn concerns_managers(&self) -> bool {
        match self {
            Self::NodeMapVersion(_)
            | Self::PutPolicy(_)
            | Self::DropPolicies { .. }
            | Self::Pending(_)
            | Self::Signers(_)
            | Self::Servers(_)
            | Self::AuditLevels(_)
            | Self::Roots(_) => true,
            // Managers keep the grant, and a hash of each credential.
            Self::Recovery(_)
            | Self::Administrators(_)
            | Self::Pool(..)
            | Self::PoolToken(..)
            | Self::Provider(..) => true,
            // An SnID that a pool releases leaves the list of revoked nodes.
            Self::Holder(_, holder) => holder.is_none(),
            Self::PutToken { .. }
            | Self::DropToken { .. }
            | Self::UseSnId { .. }
            | Self::ReleaseSnId { .. }
            | Self::PutNode(_)
            | Self::DropNode { .. }
            | Self::KeyEpochs(_)
            | Self::Journal(_)
            | Self::Identity(_)
            | Self::Receipt { .. }
            | Self::Retention(_)
            | Self::Rollover(..)
            | Self::BlockedInstance(..)
            | Self::Kubernetes(_)
            | Self::Login(..)
            | Self::Restore(_)
            | Self::ZoneQuarantines(_)
            | Self::Network(_)
            | Self::NodeNetwork { .. } => false,
        }
    }
}

impl State {
    /// Applies a change. This cannot fail: a change from [`State::decide`] or from the store is always valid.
    pub(crate) fn absorb(&mut self, change: Change) {
        match change {
            Change::PutToken { name, token } => {
                self.tokens.insert(name, token);
            }
            Change::DropToken { name } => {
                self.tokens.remove(&name);
            }
            Change::UseSnId { snid } => {
                self.used_snids.insert(snid);
            }
            Change::ReleaseSnId { snid } => {
                self.used_snids.remove(&snid);
            }
            Change::PutNode(node) => {
                self.forget_node(node.snid);
                self.used_snids.insert(node.snid);
                self.names.insert(node.name.clone(), node.snid);
                self.addresses
                    .extend(node.addresses.iter().map(|&address| (address, node.snid)));
                self.nodes.insert(node.snid, node);
            }
            Change::DropNode { snid } => self.forget_node(snid),
            Change::KeyEpochs(epochs) => self.epochs = epochs,
            Change::NodeMapVersion(version) => self.set_node_map_version(version),
            Change::PutPolicy(record) => {
                self.policies.insert(record.version, record);
            }
            Change::DropPolicies { before } => self.policies = self.policies.split_off(&before),
            Change::Retention(keep) => self.retention = keep,
            Change::Pending(pending) => self.pending = pending,
            Change::Signers(signers) => self.signers = signers,
            Change::Servers(servers) => self.servers = servers,
            Change::Administrators(administrators) => self.administrators = administrators,
            Change::Roots(roots) => self.roots = roots,
            Change::AuditLevels(settings) => self.audit_levels = settings,
            Change::Identity(record) => self.identities.absorb(record),
            Change::Receipt { number, receipt } => {
                self.receipts.insert(number, receipt);
                self.receipts.remove(&number.saturating_sub(receipts::KEPT));
            }
            Change::Journal(line) => self.journal = line.head(),
            Change::Network(network) => self.network = Some(network),
            Change::NodeNetwork { snid, record } => {
                self.touch(snid);
                set(&mut self.node_networks, snid, record.map(|record| *record));
            }
            Change::Pool(name, pool) => set(&mut self.pools.by_name, name, pool),
            Change::PoolToken(id, token) => set(&mut self.pools.tokens, id, token),
            Change::Holder(snid, holder) => set(&mut self.pools.holders, snid, holder),
            Change::Rollover(key, rollover) => set(&mut self.pools.rollovers, key, rollover),
            Change::BlockedInstance(id, node) => set(&mut self.pools.blocked, id, node),
            Change::Kubernetes(settings) => self.kubernetes = settings,
            Change::Provider(name, provider) => set(&mut self.logins.providers, name, provider),
            Change::Login(key, login) => set(&mut self.logins.by_key, key, login),
            Change::Recovery(recovery) => self.recovery = recovery,
            Change::Restore(restore) => self.restore = Some(restore),
            Change::ZoneQuarantines(zones) => self.zone_quarantines = zones,
        }
    }

    fn forget_node(&mut self, snid: SnId) {
        self.touch(snid);
        if let Some(old) = self.nodes.remove(&snid) {
            self.names.remove(&old.name);
            for address in &old.addresses {
                // The address may have moved to another node earlier in the same command.
                if self.addresses.get(address) == Some(&snid) {
                    self.addresses.remove(address);
                }
            }
        }
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
