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
mod change;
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
mod rejection;
pub(crate) mod retention;
pub mod servers;
mod signers;
mod snids;
#[cfg(test)]
mod tests;
mod tokens;
mod touched;

pub(crate) use change::Change;
pub use command::Command;
pub(crate) use command::Outcome;
pub use keys::KeyEpochs;
pub(crate) use keys::NODES_AT_ONCE;
pub(crate) use keys::{FIRST_KEY_EPOCH, NodeSecret, Renewal};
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
