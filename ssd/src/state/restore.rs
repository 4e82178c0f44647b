//! What a restore changes, so that it readmits nothing that was revoked after the backup.
//!
//! No restore can know that nothing was revoked. So it drops what is short-lived, and suspends every other credential.
//! Nodes are not suspended, because their traffic must go on. Instead, each reports its revocations before it is served.

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::v1::{self, Revocations, SignerChange};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::quarantine::Quarantine;
use super::{Change, Command, Node, SnId, State};

/// How many policy versions a restore skips, because a node that is offline may have one that the backup lacks.
const POLICY_GAP: u64 = 1_000;

/// The least that a restore adds to the node map's version.
const NODE_MAP_GAP: u64 = 1_000_000;

/// The hash of something that gives access. It stays the same if an administrator changes what that allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Credential(u64);

fn hash(parts: &[&[u8]]) -> u64 {
    let hash = Sha256::digest(parts.join(&0));
    u64::from_le_bytes(std::array::from_fn(|at| hash[at]))
}

impl Credential {
    fn new(kind: &str, name: &str, key: &[u8]) -> Self {
        Self(hash(&[kind.as_bytes(), name.as_bytes(), key]))
    }

    pub(super) fn of_administrator(name: &str, key: &str) -> Self {
        Self::new(ADMINISTRATOR, name, key.as_bytes())
    }

    pub(super) fn of_provider(name: &str) -> Self {
        Self::new(PROVIDER, name, &[])
    }

    pub(super) fn of_pool_token(hash: &[u8; 32]) -> Self {
        Self::new(POOL_TOKEN, "", hash)
    }

    pub(super) fn of_cloud_identity(pool: &str) -> Self {
        Self::new(CLOUD_IDENTITY, pool, &[])
    }

    pub(super) fn of_code(id: &[u8]) -> Self {
        Self::new(RECOVERY_CODE, "", id)
    }
}

const ADMINISTRATOR: &str = "administrator";
const PROVIDER: &str = "provider";
const POOL_TOKEN: &str = "pool-token";
const CLOUD_IDENTITY: &str = "cloud-identity";
const RECOVERY_CODE: &str = "recovery-code";

/// A credential of the cluster.
pub(crate) struct Listed {
    pub(crate) credential: Credential,
    /// The hash of the credential and of what it allows. Nodes keep these, and so show what has changed since a backup.
    pub(crate) fingerprint: u64,
    pub(crate) description: v1::Suspension,
}

/// The record of the last restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restore {
    /// When it was, or the last join before it if that is later.
    pub(crate) unix_ms: i64,
    /// The first version of the node map since the restore. It is above any that the lost servers have used.
    pub(crate) node_map_version: u64,
    /// The last policy version that the lost servers may have used.
    pub(crate) policy_version: u64,
    /// The managers' revocation port; 0: the server announces itself to none.
    pub(crate) node_port: u16,
    /// The node map version of the backup, or of the newest revocations that a node has shown since.
    known_node_map_version: u64,
    /// The same for the journal, and the credentials.
    known_journal_entry: u64,
    /// Each has its fingerprint in the backup.
    suspended: BTreeMap<Credential, u64>,
    /// Those of `suspended` that a node has shown to be revoked.
    revoked: BTreeSet<Credential>,
}

/// What a node knows, and a backup may lack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerState {
    node_map_version: u64,
    revoked_nodes: Vec<SnId>,
    journal_entry: u64,
    fingerprints: BTreeSet<u64>,
    grant: Option<SignerChange>,
    signers: Vec<SignerChange>,
    /// As in [`v1::QuarantinedZones`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    quarantined_zones: Vec<u32>,
}

impl NewerState {
    /// `revocations` must be verified. `signers` need not be.
    pub(crate) fn new(revocations: Revocations, signers: Vec<SignerChange>) -> Self {
        let details = revocations.details();
        Self {
            node_map_version: revocations.node_map_version,
            revoked_nodes: revocations.snids,
            journal_entry: details.journal_entry,
            fingerprints: details.credentials.into_iter().collect(),
            grant: details.grant,
            quarantined_zones: details.quarantine.unwrap_or_default().pairs,
            signers,
        }
    }
}

/// A copy of the state, and the changes that have led to it.
struct Draft(State, Vec<Change>);

impl Draft {
    fn extend(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            self.0.absorb(change.clone());
            self.1.push(change);
        }
    }
}

impl State {
    pub(crate) fn restore(&self) -> Option<&Restore> {
        self.restore.as_ref()
    }

    /// The first version of the node map since the last restore; 0 if there was none.
    pub(crate) fn restored(&self) -> u64 {
        self.restore().map_or(0, |restore| restore.node_map_version)
    }

    /// The highest policy version that any node may have.
    pub(crate) fn last_used_policy(&self) -> u64 {
        let lost = self.restore().map_or(0, |restore| restore.policy_version);
        self.highest_policy().max(lost)
    }

    /// Everything that a restore suspends.
    pub(crate) fn credentials(&self) -> Vec<Listed> {
        let mut all = Vec::new();
        let mut add = |credential: Credential, rights: &[u8], [kind, name, detail]: [&str; 3]| {
            let is_revoked = |restore: &Restore| restore.revoked.contains(&credential);
            all.push(Listed {
                credential,
                fingerprint: hash(&[&credential.0.to_le_bytes(), rights]),
                description: v1::Suspension {
                    kind: kind.to_owned(),
                    name: name.to_owned(),
                    detail: detail.to_owned(),
                    is_revoked: self.restore().is_some_and(is_revoked),
                },
            });
        };
        for (name, administrator) in self.administrators.members() {
            let credential = Credential::of_administrator(name, &administrator.key);
            let mut roles = dsi_api::roles::named(&administrator.roles);
            if !administrator.zones.is_empty() {
                roles += &format!(" in {}", administrator.zones.join(", "));
            }
            add(credential, roles.as_bytes(), [ADMINISTRATOR, name, &roles]);
        }
        for (name, provider) in &self.logins.providers {
            let rights = provider.encode_to_vec();
            add(
                Credential::of_provider(name),
                &rights,
                [PROVIDER, name, &provider.issuer],
            );
        }
        for (id, token) in &self.pools.tokens {
            if !self.is_withdrawn(token) {
                add(
                    Credential::of_pool_token(&token.hash),
                    &[],
                    [POOL_TOKEN, id, &token.pool],
                );
            }
        }
        for (name, pool) in &self.pools.by_name {
            if let Some(identity) = &pool.settings.cloud {
                let rights = identity.encode_to_vec();
                add(
                    Credential::of_cloud_identity(name),
                    &rights,
                    [CLOUD_IDENTITY, name, ""],
                );
            }
        }
        if let Some(key) = &self.recovery.key {
            let id = dsi_api::short_code_id(&key.id);
            add(Credential::of_code(&key.id), &[], [RECOVERY_CODE, &id, ""]);
        }
        all
    }

    /// The credentials that are suspended.
    pub(crate) fn suspensions(&self) -> Vec<(Credential, v1::Suspension)> {
        let all = self.credentials().into_iter();
        all.filter(|listed| self.is_suspended(listed.credential))
            .map(|listed| (listed.credential, listed.description))
            .collect()
    }

    pub(super) fn is_suspended(&self, credential: Credential) -> bool {
        self.restore()
            .is_some_and(|restore| restore.suspended.contains_key(&credential))
    }

    /// What a restore of this state changes, apart from the servers and the journal. `newer` is from the nodes.
    ///
    /// `has_code`: the person who restores has the recovery code, which therefore stays valid.
    pub(crate) fn restoring(
        &self,
        now_unix_ms: i64,
        node_port: u16,
        has_code: bool,
        newer: &[NewerState],
    ) -> Vec<Change> {
        // The time keeps the version rising if the same backup is restored twice.
        let by_time = u64::try_from(now_unix_ms).unwrap_or(0);
        let known = newer.iter().map(|newer| newer.node_map_version);
        let known = known.fold(self.node_map_version, u64::max);
        let node_map_version = by_time.max(known.saturating_add(NODE_MAP_GAP));
        // Every node of the backup is older than the restore, even if this machine's clock is behind.
        let joins = self.nodes.values().map(|node| node.joined_unix_ms);
        let mut suspended = self.credentials();
        suspended.retain(|listed| !has_code || listed.description.kind != RECOVERY_CODE);
        let suspended = suspended
            .iter()
            .map(|listed| (listed.credential, listed.fingerprint));
        let revoked = self.restore().map(|earlier| earlier.revoked.clone());
        let mut draft = Draft(self.clone(), Vec::new());
        draft.extend([
            Change::NodeMapVersion(node_map_version),
            Change::Restore(Restore {
                unix_ms: joins.fold(now_unix_ms, i64::max),
                node_map_version,
                policy_version: self.last_used_policy() + POLICY_GAP,
                node_port,
                known_node_map_version: self.node_map_version,
                known_journal_entry: self.journal.number,
                suspended: suspended.collect(),
                revoked: revoked.unwrap_or_default(),
            }),
            Change::Administrators(self.administrators.without_tokens_of(&|_| true)),
        ]);
        draft.extend(self.drop_tokens_of(&|_| true));
        draft.extend(self.end_logins(|_, login| !login.is_revoked));
        draft.extend(self.without_unannounced_secrets());
        draft.extend(self.skip_snids().map(|snid| Change::UseSnId { snid }));
        draft.extend(self.restored_pools());
        for newer in newer {
            let learned = draft.0.learn(newer);
            draft.extend(learned);
        }
        draft.1
    }

    /// A large cluster stores the start of a key rotation in several transactions, and a backup may have only some.
    fn without_unannounced_secrets(&self) -> impl Iterator<Item = Change> {
        let newest = self.epochs.newest();
        let is_ahead = move |node: &&Node| node.secrets.keys().any(|epoch| *epoch > newest);
        self.nodes.values().filter(is_ahead).map(move |node| {
            let mut node = node.clone();
            node.secrets.retain(|epoch, _| *epoch <= newest);
            Change::PutNode(node)
        })
    }

    pub(super) fn confirm(&self, credentials: &[Credential]) -> Vec<Change> {
        let Some(mut restore) = self.restore.clone() else {
            return Vec::new();
        };
        for credential in credentials {
            restore.suspended.remove(credential);
            restore.revoked.remove(credential);
        }
        vec![Change::Restore(restore)]
    }

    /// Takes what is newer than the backup, and than what other nodes have shown. Empty if nothing is.
    pub(crate) fn learn(&self, newer: &NewerState) -> Vec<Change> {
        let Some(mut restore) = self.restore.clone() else {
            return Vec::new();
        };
        let mut changes = self.learn_signers(newer);
        if newer.node_map_version >= restore.node_map_version {
            return changes;
        }
        if newer.node_map_version > restore.known_node_map_version {
            restore.known_node_map_version = newer.node_map_version;
            changes.extend(self.revoke_nodes(&newer.revoked_nodes, restore.unix_ms));
            if !newer.quarantined_zones.is_empty() {
                let mut draft = Draft(self.clone(), Vec::new());
                draft.extend(changes.clone());
                changes.extend(
                    draft
                        .0
                        .adopt_zone_quarantines(&newer.quarantined_zones, restore.unix_ms),
                );
            }
        }
        if newer.journal_entry > restore.known_journal_entry {
            restore.known_journal_entry = newer.journal_entry;
            for (credential, fingerprint) in &restore.suspended {
                if !newer.fingerprints.contains(fingerprint) {
                    restore.revoked.insert(*credential);
                }
            }
        }
        if self.restore() != Some(&restore) {
            changes.push(Change::Restore(restore));
        }
        changes
    }

    fn learn_signers(&self, newer: &NewerState) -> Vec<Change> {
        let cluster = self.cluster.uuid;
        let mut signers = self.signers.clone();
        for change in newer.signers.iter().skip(self.signers.after(0).len()) {
            if signers.change(cluster, change.clone()).is_err() {
                break;
            }
        }
        let is_valid = |grant: &&SignerChange| signers.granted(cluster, grant).is_some();
        let mut changes = Vec::new();
        if self.recovery.grant.as_ref().filter(is_valid).is_none() {
            let grant = newer.grant.as_ref().filter(is_valid);
            changes.extend(grant.map(|grant| self.with_grant(grant)));
        }
        if signers != self.signers {
            changes.push(Change::Signers(signers));
        }
        changes
    }

    /// Removes those that are in a pool, and quarantines the others: the list does not say which of the two they were.
    fn revoke_nodes(&self, snids: &[SnId], restored_unix_ms: i64) -> Vec<Change> {
        let nodes = snids.iter().filter_map(|snid| self.admitted_node(*snid));
        let mut draft = None;
        for node in nodes.filter(|node| node.joined_unix_ms <= restored_unix_ms) {
            let name = node.name.clone();
            let command = if self.pools.of(node.snid).is_some() {
                Command::RemoveNode { name }
            } else {
                let quarantine = Some(Quarantine {
                    since_unix_ms: restored_unix_ms,
                    by: "restore".to_owned(),
                    reason: "it was removed or quarantined after the backup".to_owned(),
                    joined_again: false,
                    key_epoch: 0,
                });
                Command::SetQuarantine { name, quarantine }
            };
            let draft = draft.get_or_insert_with(|| Draft(self.clone(), Vec::new()));
            if let Ok((_, changes)) = draft.0.decide(&command) {
                draft.extend(changes);
            }
        }
        draft.map_or_else(Vec::new, |draft| draft.1)
    }
}
