//! The files of policies, stored whole or as a delta from an earlier policy (`docs/internals/policy-delta.md`).
//!
//! Callers never see which form is stored. Each server decides that for itself: it writes a policy whole from time to
//! time, so that none depends on many deltas. A policy that another one depends on is never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dsi_api::peers;
use dsi_api::v1::PolicyDelta;
use dsi_bundle::delta;
use prost::Message as _;
use redb::{
    Durability, ReadTransaction, ReadableDatabase as _, ReadableTable as _, WriteTransaction,
};

use super::Disk;
use crate::error::StoreError;
use crate::state::Command;
use crate::store::interface::{NewFiles, PolicyFiles};
use crate::store::schema::deltas::{delta_to, put_delta};
use crate::store::schema::tables::{DELTAS, IMAGES, POLICIES, SIGNATURES, SOURCES, optional};

/// A policy whose chain has this many deltas is written whole. A new leader applies the chain to read the active
/// policy, and each delta takes some milliseconds for 100,000 rules.
pub(crate) const LONG_CHAIN: usize = 32;

/// Whole policies, by version.
pub(crate) type PolicyCache = BTreeMap<u64, Arc<PolicyFiles>>;

/// The policy files that accompany a command.
#[derive(Default)]
pub(crate) struct PolicyPayload {
    pub whole: PolicyCache,
    deltas: Vec<PolicyDelta>,
}

impl PolicyPayload {
    /// The whole files of the policies that a command adds.
    pub fn by(command: &Command, files: &NewFiles) -> Self {
        if let Command::Act { command, .. } | Command::Once { command, .. } = command {
            return Self::by(command, files);
        }
        let mut payload = Self::default();
        if let Command::AddPolicy { record, trial, .. } = command {
            payload.whole.insert(record.version, files.policy.clone());
            let way_back = trial.as_ref().map(|trial| trial.way_back.version);
            payload.whole.extend(way_back.zip(files.way_back.clone()));
        }
        payload
    }

    /// This payload with `deltas` in place of the whole policies; none unless the deltas cover the same policy versions
    /// and save enough space.
    pub fn as_deltas(&self, deltas: Vec<PolicyDelta>) -> Option<Self> {
        let versions = deltas.iter().map(|delta| &delta.version);
        let is_worth = |(delta, files): (&PolicyDelta, &Arc<PolicyFiles>)| {
            let whole = files.parts(delta.version);
            whole.size() > delta::SHORT_POLICY
                && delta.base_version < delta.version
                && delta::is_worth_it(delta, whole)
        };
        let fit = !deltas.is_empty()
            && versions.eq(self.whole.keys())
            && deltas.iter().zip(self.whole.values()).all(is_worth);
        fit.then(|| Self {
            whole: PolicyCache::new(),
            deltas,
        })
    }

    /// Whether one of the payload's deltas is based on a policy older than `version`.
    pub fn has_base_before(&self, version: u64) -> bool {
        self.deltas.iter().any(|delta| delta.base_version < version)
    }

    /// Converts the payload to its protobuf message.
    pub fn to_wire(&self) -> peers::Files {
        let whole = self.whole.iter();
        let policies = whole.map(|(version, files)| peers::PolicyFiles {
            version: *version,
            image: files.image.clone(),
            source: files.source.clone(),
            signature: files.signature.clone(),
        });
        peers::Files {
            policies: policies.collect(),
            deltas: self.deltas.iter().map(|it| it.encode_to_vec()).collect(),
            command: Vec::new(),
        }
    }

    /// Decodes a payload from its protobuf fields; none if a delta is malformed.
    pub fn from_wire(policies: Vec<peers::PolicyFiles>, deltas: &[Vec<u8>]) -> Option<Self> {
        let whole = policies.into_iter().map(|policy| {
            let files = PolicyFiles {
                image: policy.image,
                source: policy.source,
                signature: policy.signature,
            };
            (policy.version, Arc::new(files))
        });
        let deltas = deltas.iter().map(|it| PolicyDelta::decode(&it[..]).ok());
        Some(Self {
            whole: whole.collect(),
            deltas: deltas.collect::<Option<_>>()?,
        })
    }

    /// Stores the files or the delta of this policy version, if the payload has them.
    pub fn put(&self, to: &WriteTransaction, version: u64) -> Result<(), redb::Error> {
        if let Some(files) = self.whole.get(&version) {
            put_whole(to, version, files)?;
        }
        match self.deltas.iter().find(|delta| delta.version == version) {
            Some(delta) => put_delta(to, version, &delta.encode_to_vec()),
            None => Ok(()),
        }
    }
}

fn put_whole(to: &WriteTransaction, version: u64, files: &PolicyFiles) -> Result<(), redb::Error> {
    for (table, file) in [
        (IMAGES, &files.image),
        (SOURCES, &files.source),
        (SIGNATURES, &files.signature),
    ] {
        to.open_table(table)?.insert(version, file.as_slice())?;
    }
    Ok(())
}

fn delta(from: &ReadTransaction, version: u64) -> Result<Option<PolicyDelta>, redb::Error> {
    let Some(deltas) = optional(from, DELTAS)? else {
        return Ok(None);
    };
    let row = deltas.get(version)?;
    let damaged = || redb::Error::Corrupted(format!("the delta of policy {version} is invalid"));
    row.map(|row| delta_to(version, row.value()).ok_or_else(damaged))
        .transpose()
}

/// The deltas that lead to a policy version, newest first, and the chain's base version, which is stored whole or is
/// missing.
fn chain(from: &ReadTransaction, mut version: u64) -> Result<(Vec<PolicyDelta>, u64), redb::Error> {
    let signatures = from.open_table(SIGNATURES)?;
    let mut chain = Vec::new();
    while signatures.get(version)?.is_none()
        && let Some(delta) = delta(from, version)?
    {
        version = delta.base_version;
        chain.push(delta);
    }
    Ok((chain, version))
}

fn whole(from: &ReadTransaction, version: u64) -> Result<Option<PolicyFiles>, redb::Error> {
    let file = |table| -> Result<Option<Vec<u8>>, redb::Error> {
        let table: redb::ReadOnlyTable<u64, &[u8]> = from.open_table(table)?;
        Ok(table.get(version)?.map(|file| file.value().to_vec()))
    };
    let (Some(image), Some(source), Some(signature)) =
        (file(IMAGES)?, file(SOURCES)?, file(SIGNATURES)?)
    else {
        return Ok(None);
    };
    Ok(Some(PolicyFiles {
        image,
        source,
        signature,
    }))
}

/// The oldest policy version whose files are needed to read the policies in the history; none if no files older than
/// the history are stored.
fn oldest_needed(from: &ReadTransaction) -> Result<Option<u64>, redb::Error> {
    let (policies, signatures) = (from.open_table(POLICIES)?, from.open_table(SIGNATURES)?);
    let stored = signatures.first()?.map(|(version, _)| version.value());
    let mut oldest = policies.first()?.map(|(version, _)| version.value());
    if stored >= oldest {
        return Ok(None);
    }
    let needed = policies
        .iter()?
        .map(|row| row.map(|(version, _)| version.value()));
    let mut needed: BTreeSet<u64> = needed.collect::<Result<_, _>>()?;
    while let Some(version) = needed.pop_last() {
        oldest = Some(version);
        if signatures.get(version)?.is_none() {
            needed.extend(delta(from, version)?.map(|delta| delta.base_version));
        }
    }
    Ok(oldest.filter(|_| stored < oldest))
}

/// All of these methods block, except [`Disk::kept_files`] and [`Disk::keep`].
impl Disk {
    /// A policy's files, from the cache or else from the disk.
    pub fn policy_files(&self, version: u64) -> Result<Option<Arc<PolicyFiles>>, StoreError> {
        if let Some(kept) = self.kept_files(version) {
            return Ok(Some(kept));
        }
        let Some(files) = self.make_files(version)?.map(Arc::new) else {
            return Ok(None);
        };
        let state = self.state().read();
        let way_back = state.pending().map(|pending| pending.way_back);
        let is_needed = |version| version == state.newest_policy() || Some(version) == way_back;
        if is_needed(version) {
            let mut kept = self.kept.write();
            kept.retain(|known, _| is_needed(*known));
            kept.insert(version, files.clone());
        }
        Ok(Some(files))
    }

    fn make_files(&self, version: u64) -> Result<Option<PolicyFiles>, StoreError> {
        let (chain, mut files) = self.read(|from| {
            let (chain, first) = chain(from, version)?;
            Ok((chain, whole(from, first)?))
        })?;
        for delta in chain.iter().rev() {
            let damaged = |fault: &dyn ToString| {
                self.damaged("policy-deltas", delta.version, fault.to_string())
            };
            let base = files.ok_or_else(|| damaged(&"the delta's base policy is missing"))?;
            let made = delta::apply(base.parts(delta.base_version), delta);
            files = Some(made.map_err(|fault| damaged(&fault))?.into());
        }
        Ok(files)
    }

    /// A policy's delta, if it was stored as one.
    pub fn policy_delta(&self, version: u64) -> Result<Option<PolicyDelta>, StoreError> {
        self.read(|from| delta(from, version))
    }

    /// A policy's files if they are in memory.
    pub fn kept_files(&self, version: u64) -> Option<Arc<PolicyFiles>> {
        self.kept.read().get(&version).cloned()
    }

    /// Replaces the cache with the files of these policies, which must already be stored.
    pub(crate) fn keep(&self, files: PolicyCache) {
        if !files.is_empty() {
            // Freeing megabytes is slow, so drop the former cache after the lock is released.
            let former = std::mem::replace(&mut *self.kept.write(), files);
            drop(former);
        }
    }

    /// Deletes the files of policies that were dropped from the history, except those that the remaining policies'
    /// deltas depend on.
    pub(crate) fn delete_dropped_files(&self) -> Result<(), StoreError> {
        if self.read(oldest_needed)?.is_none() {
            return Ok(());
        }
        self.write(Durability::Immediate, |to| {
            // Find the oldest needed policy again inside the write transaction, where no snapshot can replace the
            // tables.
            let from = self.database.begin_read()?;
            let oldest = oldest_needed(&from)?.unwrap_or(0);
            let deltas = optional(&from, DELTAS)?.map(|_| DELTAS);
            for table in [IMAGES, SOURCES, SIGNATURES].into_iter().chain(deltas) {
                to.open_table(table)?.retain_in(..oldest, |_, _| false)?;
            }
            Ok(())
        })
    }

    /// Writes the active policy whole if its chain of deltas is long. Returns whether it did.
    pub(crate) fn shorten_chain(&self) -> Result<bool, StoreError> {
        let version = self.state().read().newest_policy();
        if self.read(|from| chain(from, version))?.0.len() < LONG_CHAIN {
            return Ok(false);
        }
        let Some(files) = self.policy_files(version)? else {
            return Ok(false);
        };
        // A policy version's content never changes, so writing it is correct even if the state has advanced meanwhile.
        self.write(Durability::Immediate, |to| put_whole(to, version, &files))?;
        Ok(true)
    }
}
