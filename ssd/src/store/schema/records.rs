//! Stores changes as records, and builds the state from them, whether they come from this server's file or from another
//! server's snapshot. If any record cannot be decoded in full, all of them are rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use dsi_api::journal::Line;
use dsi_api::v1::SignerChange;
use dsi_bundle::signers::Signers;
use redb::WriteTransaction;
use serde::de::{DeserializeOwned, Error as _};

use super::identities;
use super::network::{CLUSTER_ROW, put_row};
use super::tables::{META, NODES, POLICIES, RECEIPTS, SNIDS, TOKENS, json};
use crate::state::administrators::Administrators;
use crate::state::servers::Servers;
use crate::state::{
    Change, Cluster, KeyEpochs, Node, Pending, PolicyRecord, State, Token, receipts,
};

/// The database key of the cluster's name, UUID and policy anchor.
pub const CLUSTER: &str = "cluster";
/// The database key of the node map's version.
pub const NODE_MAP_VERSION: &str = "node-map-version";
/// The database key of the label keys' epochs. Absent before the first rotation.
pub const KEY_EPOCHS: &str = "key-epochs";
/// The database key of the pending policy. Absent before the first policy that must be confirmed.
pub const PENDING: &str = "pending-policy";
/// The database key of the changes to the signer set. Absent before the first change.
pub const SIGNERS: &str = "signers";
/// The database key of the list of administrators. Absent before the first administrator's first request.
pub const ADMINISTRATORS: &str = "administrators";
/// The database key of the root certificates. Absent before they first change.
pub const ROOTS: &str = "roots";
/// The database key of the list of servers. Absent on a server that has joined and received nothing yet.
pub const SERVERS: &str = "servers";

/// The database key of the audit levels. Absent before the first one is set, which needs format 4 or later.
pub const AUDIT_LEVELS: &str = "audit-levels";

/// The database key of the policy retention. Absent before it is first set.
pub const RETENTION: &str = "retention";

/// The stored records, still encoded, by table and key.
#[derive(Default)]
pub struct Records {
    /// The singleton records, by key.
    pub meta: BTreeMap<String, Vec<u8>>,
    /// The nodes' join tokens, by name.
    pub tokens: BTreeMap<String, Vec<u8>>,
    /// The nodes, by SnID.
    pub nodes: BTreeMap<u32, Vec<u8>>,
    /// The assigned SnIDs.
    pub snids: BTreeSet<u32>,
    /// The policies' metadata, by version.
    pub policies: BTreeMap<u64, Vec<u8>>,
    /// The cluster's network record, and each node's network record by SnID.
    pub network: BTreeMap<u32, Vec<u8>>,
    /// The zones' identities and the nodes that hold them.
    pub identities: BTreeMap<u64, Vec<u8>>,
    /// The receipts of recent requests, by number.
    pub receipts: BTreeMap<u64, Vec<u8>>,
    /// The journal's last entry.
    pub journal: Option<Line>,
}

/// A stored record that is missing or invalid.
#[derive(Debug, thiserror::Error)]
#[error("record `{key}` of table `{table}`: {fault}")]
pub struct Damage {
    /// The record's table.
    pub table: &'static str,
    /// The record's key.
    pub key: String,
    /// What is wrong with the record.
    pub fault: String,
}

impl Damage {
    pub(super) fn new(table: &'static str, key: impl ToString, fault: impl ToString) -> Self {
        Self {
            table,
            key: key.to_string(),
            fault: fault.to_string(),
        }
    }
}

impl Records {
    /// Builds the state from these records.
    pub fn state(&self) -> Result<State, Damage> {
        let cluster: Cluster = self.meta(CLUSTER)?;
        let changes: Option<Vec<SignerChange>> = self.meta_if_there(SIGNERS)?;
        let signers = Signers::follow(
            cluster.anchor_der.clone(),
            cluster.uuid,
            changes.unwrap_or_default(),
        )
        .map_err(|fault| Damage::new("meta", SIGNERS, fault))?;
        let mut state = State::new(cluster);
        let epochs: Option<KeyEpochs> = self.meta_if_there(KEY_EPOCHS)?;
        let pending: Option<Option<Pending>> = self.meta_if_there(PENDING)?;
        let servers: Option<Servers> = self.meta_if_there(SERVERS)?;
        let administrators: Option<Administrators> = self.meta_if_there(ADMINISTRATORS)?;
        let mut changes = vec![
            Change::Administrators(administrators.unwrap_or_default()),
            Change::AuditLevels(self.meta_if_there(AUDIT_LEVELS)?.unwrap_or_default()),
            Change::NodeMapVersion(self.meta(NODE_MAP_VERSION)?),
            Change::KeyEpochs(epochs.unwrap_or_default()),
            Change::Pending(pending.flatten()),
            Change::Roots(self.meta_if_there(ROOTS)?.unwrap_or_default()),
            Change::Retention(self.meta_if_there(RETENTION)?.unwrap_or_default()),
            Change::Signers(signers),
            Change::Servers(servers.unwrap_or_default()),
        ];
        changes.extend(self.snids.iter().map(|&snid| Change::UseSnId { snid }));
        for (name, bytes) in &self.tokens {
            let token: Token = record("tokens", name, bytes)?;
            let name = name.clone();
            changes.push(Change::PutToken { name, token });
        }
        for (snid, bytes) in &self.nodes {
            let node: Node = record("nodes", snid, bytes)?;
            if node.snid != *snid {
                return Err(Damage::new(
                    "nodes",
                    snid,
                    "the record is for a different node",
                ));
            }
            changes.push(Change::PutNode(node));
        }
        for (version, bytes) in &self.policies {
            let policy: PolicyRecord = record("policies", version, bytes)?;
            if policy.version != *version {
                return Err(Damage::new(
                    "policies",
                    version,
                    "the record is for a different policy",
                ));
            }
            changes.push(Change::PutPolicy(policy));
        }
        for (&snid, bytes) in &self.network {
            changes.push(match snid {
                CLUSTER_ROW => Change::Network(record("network", snid, bytes)?),
                _ => Change::NodeNetwork {
                    snid,
                    record: Some(record("network", snid, bytes)?),
                },
            });
        }
        for (&key, bytes) in &self.identities {
            changes.push(Change::Identity(identities::read(key, bytes)?));
        }
        for (&number, bytes) in &self.receipts {
            let receipt = record("receipts", number, bytes)?;
            changes.push(Change::Receipt { number, receipt });
        }
        changes.extend(self.journal.clone().map(Change::Journal));
        for (key, bytes) in &self.meta {
            changes.extend(row(key, bytes)?);
        }
        changes.into_iter().for_each(|change| state.absorb(change));
        Ok(state)
    }

    fn meta<T: DeserializeOwned>(&self, key: &'static str) -> Result<T, Damage> {
        self.meta_if_there(key)?
            .ok_or_else(|| Damage::new("meta", key, "the record is missing"))
    }

    fn meta_if_there<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, Damage> {
        let bytes = self.meta.get(key);
        bytes.map(|bytes| record("meta", key, bytes)).transpose()
    }
}

/// Stores a change, without a policy's files.
pub fn put(transaction: &WriteTransaction, change: &Change) -> Result<(), redb::Error> {
    let meta = |key: &str, value: Vec<u8>| -> Result<(), redb::Error> {
        transaction
            .open_table(META)?
            .insert(key, value.as_slice())?;
        Ok(())
    };
    // Stores or deletes a record of a collection in the table of singletons, under a key such as `pool/web`.
    let row = |kind: &str, id: &dyn Display, value: Option<Vec<u8>>| -> Result<(), redb::Error> {
        let key = format!("{kind}/{id}");
        match value {
            Some(value) => meta(&key, value)?,
            None => drop(transaction.open_table(META)?.remove(key.as_str())?),
        }
        Ok(())
    };
    match change {
        Change::PutToken { name, token } => {
            transaction
                .open_table(TOKENS)?
                .insert(name.as_str(), json(token).as_slice())?;
        }
        Change::DropToken { name } => {
            transaction.open_table(TOKENS)?.remove(name.as_str())?;
        }
        Change::UseSnId { snid } => {
            transaction.open_table(SNIDS)?.insert(snid, ())?;
        }
        Change::ReleaseSnId { snid } => {
            transaction.open_table(SNIDS)?.remove(snid)?;
        }
        Change::PutNode(node) => {
            transaction
                .open_table(NODES)?
                .insert(node.snid, json(node).as_slice())?;
        }
        Change::DropNode { snid } => {
            transaction.open_table(NODES)?.remove(snid)?;
        }
        Change::KeyEpochs(epochs) => meta(KEY_EPOCHS, json(epochs))?,
        Change::NodeMapVersion(version) => meta(NODE_MAP_VERSION, json(version))?,
        Change::PutPolicy(record) => {
            transaction
                .open_table(POLICIES)?
                .insert(record.version, json(record).as_slice())?;
        }
        Change::DropPolicies { before } => {
            transaction
                .open_table(POLICIES)?
                .retain_in(..*before, |_, _| false)?;
        }
        Change::Retention(keep) => meta(RETENTION, json(keep))?,
        Change::Pending(pending) => meta(PENDING, json(pending))?,
        Change::Signers(signers) => meta(SIGNERS, json(&signers.after(0)))?,
        Change::Roots(roots) => meta(ROOTS, json(roots))?,
        Change::Servers(servers) => meta(SERVERS, json(servers))?,
        Change::Administrators(administrators) => meta(ADMINISTRATORS, json(administrators))?,
        Change::AuditLevels(settings) => meta(AUDIT_LEVELS, json(settings))?,
        Change::Network(network) => put_row(transaction, CLUSTER_ROW, Some(&json(network)))?,
        Change::NodeNetwork { snid, record } => {
            put_row(transaction, *snid, record.as_ref().map(json).as_deref())?;
        }
        Change::Pool(name, pool) => row("pool", name, pool.as_ref().map(json))?,
        Change::PoolToken(id, token) => row("pool-token", id, token.as_ref().map(json))?,
        Change::Holder(snid, holder) => row("pool-holder", snid, holder.as_ref().map(json))?,
        Change::Rollover(id, step) => row("pool-rollover", id, step.as_ref().map(json))?,
        Change::BlockedInstance(id, node) => row("pool-blocked", id, node.as_ref().map(json))?,
        Change::Kubernetes(value) => row("settings", &"kubernetes", value.as_ref().map(json))?,
        Change::Recovery(recovery) => row("settings", &"recovery", Some(json(recovery)))?,
        Change::Restore(restore) => row("settings", &"restore", Some(json(restore)))?,
        Change::ZoneQuarantines(zones) => row("settings", &"zone-quarantines", Some(json(zones)))?,
        Change::Provider(name, provider) => row("provider", name, provider.as_ref().map(json))?,
        Change::Login(key, login) => row("login", key, login.as_ref().map(json))?,
        Change::Identity(record) => identities::put(transaction, record)?,
        Change::Receipt { number, receipt } => {
            let mut table = transaction.open_table(RECEIPTS)?;
            table.insert(number, json(receipt).as_slice())?;
            table.remove(number.saturating_sub(receipts::KEPT))?;
        }
        Change::Journal(line) => super::journal::put(transaction, line)?,
    }
    Ok(())
}

/// Decodes a record of a collection in the table of singletons; none if the key is not like `pool/web`.
fn row(key: &str, bytes: &[u8]) -> Result<Option<Change>, Damage> {
    fn value<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<Option<T>, Damage> {
        record("meta", key, bytes).map(Some)
    }
    Ok(Some(match key.split_once('/') {
        Some(("pool", name)) => Change::Pool(name.into(), value(key, bytes)?),
        Some(("pool-token", id)) => Change::PoolToken(id.into(), value(key, bytes)?),
        Some(("pool-holder", snid)) => {
            Change::Holder(record("meta", key, snid.as_bytes())?, value(key, bytes)?)
        }
        Some(("pool-rollover", id)) => Change::Rollover(id.into(), value(key, bytes)?),
        Some(("pool-blocked", id)) => Change::BlockedInstance(id.into(), value(key, bytes)?),
        Some(("settings", "kubernetes")) => Change::Kubernetes(value(key, bytes)?),
        Some(("settings", "recovery")) => Change::Recovery(record("meta", key, bytes)?),
        Some(("settings", "restore")) => Change::Restore(record("meta", key, bytes)?),
        Some(("settings", "zone-quarantines")) => {
            Change::ZoneQuarantines(record("meta", key, bytes)?)
        }
        Some(("provider", name)) => Change::Provider(name.into(), value(key, bytes)?),
        Some(("login", hash)) => Change::Login(hash.into(), value(key, bytes)?),
        _ => return Ok(None),
    }))
}

/// Decodes a stored record, and reports an invalid one as damage.
pub fn record<T: DeserializeOwned>(
    table: &'static str,
    key: impl ToString,
    bytes: &[u8],
) -> Result<T, Damage> {
    decode(bytes).map_err(|fault| Damage::new(table, key, fault))
}

/// Decodes a record or a command. An unknown field is an error: a server that ignored it would diverge from the others.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let mut unknown = None;
    let value = serde_ignored::deserialize(&mut json, |path| unknown = Some(path.to_string()))?;
    json.end()?;
    match unknown {
        None => Ok(value),
        Some(path) => Err(serde_json::Error::custom(format!(
            "unknown field `{}`, probably from a newer release",
            path.escape_debug()
        ))),
    }
}
