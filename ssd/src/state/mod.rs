//! The replicated state machine, which every server applies in the same order.
//!
//! [`State::decide`] turns a [`Command`] into changes or rejects it, and [`State::absorb`] applies the changes. Nothing
//! here uses a clock, randomness, the disk or the network: the command carries everything that a decision depends on,
//! so servers that apply the same commands hold the same state. The state holds the metadata of policies, not their
//! files.

pub mod administrators;
pub mod approval;
pub mod audit_levels;
pub mod certificates;
mod change;
mod command;
mod decide;
pub mod demands;
pub mod format;
pub mod identities;
mod keys;
pub(crate) mod kubernetes;
pub(crate) mod logins;
pub mod network;
mod nodes;
mod policies;
pub(crate) mod pools;
pub mod quarantine;
pub mod receipts;
mod rejection;
pub mod retention;
pub mod servers;
mod signers;
mod snids;
#[cfg(test)]
mod tests;
mod tokens;
mod touched;

pub(crate) use change::Change;
pub use command::{Command, Outcome};
pub(crate) use keys::NODES_AT_ONCE;
pub use keys::{FIRST_KEY_EPOCH, KeyEpochs, NodeSecret, Renewal};
pub use kubernetes::KubernetesRequest;
pub use logins::{LoginRejection, LoginRequest};
pub use nodes::{MAX_ADDRESSES, Node};
pub use policies::{Canary, Deadline, Pending, PolicyRecord, Standing, Trial};
pub use pools::{PoolRejection, PoolRequest};
pub use rejection::Rejection;
pub use snids::{MAX_SNID, SnId};
pub use tokens::Token;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dsi_api::journal::Head;
use dsi_bundle::signers::Signers;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use administrators::Administrators;
use network::{Network, NodeNetwork};
use servers::Servers;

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
    audit_levels: Vec<audit_levels::Setting>,
    identities: identities::Identities,
    receipts: BTreeMap<u64, receipts::Receipt>,
    retention: Option<u32>,
    pools: pools::Pools,
    kubernetes: Option<kubernetes::Kubernetes>,
    logins: logins::Logins,
    touched: touched::Touched,
}

impl State {
    /// The state of a new cluster.
    pub fn new(cluster: Cluster) -> Self {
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
            touched: touched::Touched::default(),
        }
    }

    /// The cluster's name, UUID and policy anchor.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The cluster's servers and their join tokens.
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The administrators; empty until the first administrator makes a request.
    pub fn administrators(&self) -> &Administrators {
        &self.administrators
    }

    /// The current root certificate and the next one, DER; empty as long as the cluster has had only its original CA.
    pub fn roots(&self) -> &[u8] {
        &self.roots
    }

    /// The last entry of the journal.
    pub fn journal(&self) -> &Head {
        &self.journal
    }
}
