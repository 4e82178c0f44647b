//! The Raft log, this server's vote, and the group's membership.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use dsi_api::peers;
use openraft::EntryPayload;
use prost::Message as _;
use redb::{Durability, ReadTransaction, ReadableTable as _, WriteTransaction};

use super::Disk;
use super::reader::Reader;
use crate::error::StoreError;
use crate::state::servers::{Server, ServerId};
use crate::store::log::types::{Entry, LeaderId, LogId, Membership, StoredMembership, Vote};
use crate::store::log::wire::{self, WireError};
use crate::store::schema::tables::{APPLIED, GROUP, LOG, MEMBERSHIP, OWN, PURGED, VOTE};
use crate::store::snapshot::format::PIECE;

/// The database key of [`Disk::known_committed`].
const KNOWN_COMMITTED: &str = "known-committed";

impl Disk {
    /// This server's stored Raft vote.
    pub fn vote(&self) -> Result<Option<Vote>, StoreError> {
        let vote = |bytes: Vec<u8>| wire::vote(Some(peers::Ballot::decode(bytes.as_slice())?));
        self.group(VOTE)?
            .map(|bytes| vote(bytes).map_err(|fault| self.damaged("group", VOTE, fault)))
            .transpose()
    }

    /// The newest committed Raft log entry that this server has been found to lack.
    pub fn known_committed(&self) -> Result<Option<LogId>, StoreError> {
        self.position(KNOWN_COMMITTED)
    }

    /// Records that the Raft log entry `at` is committed, if this server's log ends before that entry.
    pub fn save_known_committed(&self, at: &LogId) -> Result<(), StoreError> {
        if Some(*at) <= self.log_state()?.1.max(self.known_committed()?) {
            return Ok(());
        }
        let position = wire::position(at).encode_to_vec();
        self.write(Durability::Immediate, |transaction| {
            put(transaction, KNOWN_COMMITTED, &position)
        })
    }

    /// Stores this server's Raft vote durably.
    pub fn save_vote(&self, vote: &Vote) -> Result<(), StoreError> {
        let ballot = wire::ballot(vote).encode_to_vec();
        self.write(Durability::Immediate, |transaction| {
            put(transaction, VOTE, &ballot)
        })
    }

    /// The ids of the last purged entry and of the last entry of the log.
    pub fn log_state(&self) -> Result<(Option<LogId>, Option<LogId>), StoreError> {
        let purged = self.position(PURGED)?;
        let last = self.read(|transaction| {
            let log = transaction.open_table(LOG)?;
            Ok(log
                .last()?
                .map(|(index, entry)| (index.value(), entry.value().to_vec())))
        })?;
        let last = last.map(|(index, bytes)| self.entry(index, &bytes));
        Ok((
            purged,
            last.transpose()?.map(|entry| entry.log_id).or(purged),
        ))
    }

    fn position(&self, key: &'static str) -> Result<Option<LogId>, StoreError> {
        self.group(key)?
            .map(|bytes| peers::Position::decode(bytes.as_slice()).map(wire::log_id))
            .transpose()
            .map_err(|fault| self.damaged("group", key, fault))
    }

    fn entry(&self, index: u64, bytes: &[u8]) -> Result<Entry, StoreError> {
        let entry = || wire::entry_from_wire(peers::Entry::decode(bytes)?);
        entry().map_err(|fault: WireError| self.damaged("log", index, fault))
    }

    /// Reads log entries; with `limited`, only as many as fit in one message to another server.
    pub fn entries(
        &self,
        range: impl RangeBounds<u64>,
        limited: bool,
    ) -> Result<Vec<Entry>, StoreError> {
        let rows = self.read(|transaction| {
            let log = transaction.open_table(LOG)?;
            let (mut rows, mut length) = (Vec::new(), 0);
            for row in log.range((range.start_bound().cloned(), range.end_bound().cloned()))? {
                let (index, entry) = row?;
                length += entry.value().len();
                if limited && length > PIECE && !rows.is_empty() {
                    break;
                }
                rows.push((index.value(), entry.value().to_vec()));
            }
            Ok(rows)
        })?;
        let entries = rows.iter();
        entries
            .map(|(index, bytes)| self.entry(*index, bytes))
            .collect()
    }

    /// Appends entries to the log durably.
    pub fn append(&self, entries: &[Entry]) -> Result<(), StoreError> {
        self.write(Durability::Immediate, |transaction| {
            let mut log = transaction.open_table(LOG)?;
            for entry in entries {
                let bytes = wire::entry_to_wire(entry).encode_to_vec();
                log.insert(entry.log_id.index, bytes.as_slice())?;
            }
            Ok(())
        })
    }

    /// Whether an entry with this index can be appended to the stored log without a gap. With `late`, a gap is an
    /// error.
    pub fn is_followed_by(&self, index: u64, late: bool) -> Result<bool, StoreError> {
        let next = self.log_state()?.1.map_or(0, |last| last.index + 1);
        if late && next < index {
            let fault = format!("missing from the log before entry {index}");
            return Err(self.damaged("log", next, fault));
        }
        Ok(next >= index)
    }

    /// Deletes the log entries from index `from` on.
    pub fn truncate(&self, from: u64) -> Result<(), StoreError> {
        self.write(Durability::Immediate, |transaction| {
            transaction
                .open_table(LOG)?
                .retain_in(from.., |_, _| false)?;
            Ok(())
        })
    }

    /// Deletes the log entries up to `upto`, if the stored state includes them. If the state does not, a received
    /// snapshot is being written, and [`Disk::import`] deletes them.
    pub fn purge(&self, upto: &LogId) -> Result<(), StoreError> {
        let applied = self.position(APPLIED)?;
        if applied.is_none_or(|applied| applied.index < upto.index) {
            return Ok(());
        }
        self.write(Durability::Immediate, |transaction| {
            purge(transaction, upto)
        })
    }

    /// The last applied entry, and the Raft membership at that entry.
    pub fn applied(&self) -> Result<(Option<LogId>, StoredMembership), StoreError> {
        self.applied_in(&self.view()?)
    }

    /// The newest Raft membership, committed or not.
    pub fn newest_membership(&self) -> Result<Membership, StoreError> {
        let (applied, stored) = self.applied()?;
        let next = applied.map_or(0, |at| at.index + 1);
        let later = self.entries(next.., false)?.into_iter().rev();
        let later = later.filter_map(|entry| match entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            _ => None,
        });
        Ok({ later }
            .next()
            .unwrap_or_else(|| stored.membership().clone()))
    }

    pub(super) fn applied_in(
        &self,
        transaction: &ReadTransaction,
    ) -> Result<(Option<LogId>, StoredMembership), StoreError> {
        let reader = Reader::new(&self.path, transaction);
        let applied = reader.group(APPLIED)?;
        let applied = applied.map(|bytes| peers::Position::decode(bytes.as_slice()));
        let applied = applied
            .transpose()
            .map_err(|fault| self.damaged("group", APPLIED, fault))?;
        let stored = |bytes: Vec<u8>| {
            let stored = peers::StoredMembership::decode(bytes.as_slice())?;
            wire::stored_membership(Some(stored))
        };
        let membership = reader.group(MEMBERSHIP)?.map(stored).transpose();
        let membership =
            membership.map_err(|fault: WireError| self.damaged("group", MEMBERSHIP, fault))?;
        Ok((applied.map(wire::log_id), membership.unwrap_or_default()))
    }
}

/// Makes this server the only voter and the elected leader, with all entries up to `index` applied and purged.
pub(super) fn lead_alone(
    transaction: &WriteTransaction,
    term: u64,
    id: ServerId,
    own: &Server,
    index: u64,
) -> Result<(), redb::Error> {
    put(transaction, OWN, &id.to_le_bytes())?;
    let vote = wire::ballot(&Vote::new_committed(term, id)).encode_to_vec();
    put(transaction, VOTE, &vote)?;
    let at = LogId::new(LeaderId { term, node_id: id }, index);
    let members = BTreeMap::from([(id, Some(own.clone()))]);
    put_membership(transaction, &at, &Membership::from(members))?;
    applied(transaction, &at)?;
    purge(transaction, &at)
}

/// Stores a value in the table [`GROUP`].
pub(super) fn put(
    transaction: &WriteTransaction,
    key: &str,
    bytes: &[u8],
) -> Result<(), redb::Error> {
    transaction.open_table(GROUP)?.insert(key, bytes)?;
    Ok(())
}

pub(super) fn put_membership(
    transaction: &WriteTransaction,
    at: &LogId,
    membership: &Membership,
) -> Result<(), redb::Error> {
    let stored = StoredMembership::new(Some(*at), membership.clone());
    let stored = wire::stored_members(&stored).encode_to_vec();
    put(transaction, MEMBERSHIP, &stored)
}

pub(super) fn applied(transaction: &WriteTransaction, upto: &LogId) -> Result<(), redb::Error> {
    put(transaction, APPLIED, &wire::position(upto).encode_to_vec())
}

pub(super) fn purge(transaction: &WriteTransaction, upto: &LogId) -> Result<(), redb::Error> {
    transaction
        .open_table(LOG)?
        .retain_in(..=upto.index, |_, _| false)?;
    put(transaction, PURGED, &wire::position(upto).encode_to_vec())
}
