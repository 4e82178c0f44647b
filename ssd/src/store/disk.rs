//! The file of a server's store: the state, the log that leads to it, and what the server has promised to the others.
//!
//! One redb file. The state in memory changes only after the transaction that holds the change; the last transaction of a
//! batch is on the disk when it returns, and with it all before, unless it is a part of a command's files.
//! Everything here blocks.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::ops::RangeBounds;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use dsi_proto::peers;
use openraft::{EntryPayload, LeaderId};
use parking_lot::RwLock;
use prost::Message as _;
use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase as _, ReadableTable as _,
    TableDefinition, WriteTransaction,
};
use serde::Serialize;
use tokio::sync::watch;

use super::image::{Image, ImageError, Received};
use super::kept::Sealed;
use super::policies::{Brought, Kept};
use super::records::{
    ADMINISTRATORS, CLUSTER, Damage, KEY_EPOCHS, NODE_MAP_VERSION, PENDING, ROOTS, Records,
    SERVERS, SIGNERS, record,
};
use super::wire::{
    self, Answer, Entry, LogId, Membership, PIECE, Proposal, StateMeta, StoredMembership, Vote,
    WireError,
};
use super::{Revision, StoreError};
use crate::journal::{self, Line};
use crate::state::servers::{FIRST_SERVER, Server, ServerId, Servers};
use crate::state::{Change, Cluster, Command, State};

/// What there is one of: [`FORMAT`], and what [`super::records`] names.
pub const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// By SnID.
pub const NODES: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("nodes");
/// Of nodes that are to join, by name.
pub const TOKENS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("tokens");
/// SnIDs that were given out.
pub const SNIDS: TableDefinition<'_, u32, ()> = TableDefinition::new("snids");
/// By version, like the tables of their files.
pub const POLICIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policies");
/// What is enforced.
pub const IMAGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-images");
/// The XML.
pub const SOURCES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-sources");
/// Over the images.
pub const SIGNATURES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-signatures");
/// Beside these three or instead of them: what changes an earlier policy into it. The table is made with its first row.
pub const DELTAS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-deltas");
/// The beginning of what a command brings that has not come yet.
pub const PARTS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("file-parts");
/// What administrators did, by number: [`crate::journal`].
pub const JOURNAL: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("journal");
/// This server's alone, and never sent: what it is in the group.
pub(super) const GROUP: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("group");
/// This server's alone: the log, by index.
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// This server's alone: how its tables are laid out.
pub const FORMAT: &str = "format";

/// The id of this server.
const OWN: &str = "own";
/// There if this server is an arbiter, and all that it keeps is sealed.
const ARBITER: &str = "arbiter";
/// Whom it has promised to follow.
const VOTE: &str = "vote";
/// The last entry that the state includes.
const APPLIED: &str = "applied";
/// The last entry that was deleted from the log, all before it being deleted as well.
const PURGED: &str = "purged";
/// Who belonged to the group at [`APPLIED`].
pub(super) const MEMBERSHIP: &str = "membership";

/// Layout of the tables; a file of another one is refused, not guessed at. 1 had no group.
const FORMAT_VERSION: u32 = 2;

/// The same with [`DELTAS`].
pub(super) const FORMAT_WITH_DELTAS: u32 = 3;

/// Name of the file that a state is received into; it has the name for a moment only.
const SCRATCH: &str = "receiving.tmp";

/// A store's file.
pub struct Disk {
    path: PathBuf,
    database: Database,
    own: ServerId,
    arbiter: bool,
    state: RwLock<State>,
    /// Files that managers are sent: of the newest policy, and of its way back if it has to be confirmed.
    pub(super) kept: RwLock<Kept>,
    changed: watch::Sender<Revision>,
    /// The same, when it concerns managers.
    news: watch::Sender<Revision>,
}

/// How a store begins.
pub enum Beginning<'a> {
    /// With the first server of a new cluster.
    Founder(&'a Server),
    /// With a server of this id, which the others will tell everything.
    Joined(ServerId),
    /// With an arbiter of this id.
    Arbiter(ServerId),
    /// With a server that has this state, and is none of those that it had.
    Restored(&'a Received, &'a Server),
}

/// redb looks at its checksums only after a crash, or when it is asked to; on some damage it panics.
fn open_checked(path: &Path) -> Result<Database, StoreError> {
    let opened = std::panic::catch_unwind(|| -> Result<_, redb::Error> {
        let mut database = Database::open(path)?;
        if !database.check_integrity()? {
            tracing::warn!(path = %path.display(), "the store was damaged, and is repaired");
        }
        Ok(database)
    });
    let path = path.to_owned();
    let fault = match opened {
        Ok(Ok(database)) => return Ok(database),
        Ok(Err(redb::Error::Corrupted(fault))) => fault,
        Ok(Err(redb::Error::Io(error))) if error.raw_os_error().is_none() => error.to_string(),
        Ok(Err(source)) => {
            let source = Box::new(source);
            return Err(StoreError::Database { path, source });
        }
        Err(_) => "it cannot be read".to_owned(),
    };
    Err(StoreError::Corrupt { path, fault })
}

impl Disk {
    /// Makes a store. Its file is private and must not exist.
    pub fn create(
        path: &Path,
        cluster: &Cluster,
        beginning: &Beginning<'_>,
    ) -> Result<(), StoreError> {
        if path.exists() {
            return Err(StoreError::Exists {
                path: path.to_owned(),
            });
        }
        // Under another name until it is whole: a store that can be opened is one that was finished.
        let mut unfinished = path.as_os_str().to_owned();
        unfinished.push(".new");
        let unfinished = PathBuf::from(unfinished);
        let failed = |source| StoreError::File {
            path: unfinished.clone(),
            source,
        };
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&unfinished)
            .map_err(failed)?;
        let error = |source: redb::Error| StoreError::Database {
            path: unfinished.clone(),
            source: Box::new(source),
        };
        let database = Database::create(&unfinished).map_err(|source| error(source.into()))?;
        let write = || -> Result<(), redb::Error> {
            let transaction = begin(&database, Durability::Immediate)?;
            {
                let mut meta = transaction.open_table(META)?;
                meta.insert(CLUSTER, json(cluster).as_slice())?;
                meta.insert(NODE_MAP_VERSION, json(&0).as_slice())?;
            }
            put_format(&transaction, FORMAT_VERSION)?;
            open_state_tables(&transaction)?;
            transaction.open_table(LOG)?;
            match beginning {
                Beginning::Founder(server) => found_group(&transaction, server)?,
                Beginning::Joined(id) => put(&transaction, OWN, &id.to_le_bytes())?,
                Beginning::Arbiter(id) => {
                    put(&transaction, OWN, &id.to_le_bytes())?;
                    put(&transaction, ARBITER, &[])?;
                }
                Beginning::Restored(received, server) => {
                    received.put(&transaction)?;
                    let state = received.state();
                    let (id, servers) = state.servers().anew((*server).clone());
                    let gap = state.skip_snids().map(|snid| Change::UseSnId { snid });
                    for change in [Change::Servers(servers)].into_iter().chain(gap) {
                        persist(&transaction, &change, &Brought::default())?;
                    }
                    lead_alone(&transaction, 1, id, server, 0)?;
                }
            }
            transaction.commit()?;
            Ok(())
        };
        write().map_err(error)?;
        drop(database);
        let finish = || {
            std::fs::rename(&unfinished, path)?;
            File::open(folder(path))?.sync_all()
        };
        finish().map_err(|source| StoreError::File {
            path: path.to_owned(),
            source,
        })
    }

    /// Opens an existing store and reads its state. Nothing is written, unless it is of an earlier release: then `own`
    /// says who this server is, which such a store does not know.
    pub fn open(path: &Path, own: Option<&Server>) -> Result<Self, StoreError> {
        if !path.exists() {
            return Err(StoreError::Missing {
                path: path.to_owned(),
            });
        }
        Self::read_from(path, open_checked(path)?, own)
    }

    /// The same with the database of the file.
    pub(super) fn read_from(
        path: &Path,
        database: Database,
        own: Option<&Server>,
    ) -> Result<Self, StoreError> {
        let error = |source: redb::Error| StoreError::Database {
            path: path.to_owned(),
            source: Box::new(source),
        };
        let read = || -> Result<_, redb::Error> { Ok(database.begin_read()?) };
        let mut transaction = read().map_err(error)?;
        let format = Reader::new(path, &transaction).format()?;
        if let (1, Some(own)) = (format, own) {
            drop(transaction);
            found_in_place(&database, own).map_err(error)?;
            tracing::info!(
                server = own.name,
                "the store is one of a group of servers now"
            );
            transaction = read().map_err(error)?;
        }
        if format == FORMAT_VERSION
            && let Err(redb::TableError::TableDoesNotExist(_)) = transaction.open_table(JOURNAL)
        {
            drop(transaction);
            add_journal(&database).map_err(error)?;
            transaction = read().map_err(error)?;
        }
        let reader = Reader::new(path, &transaction);
        let format = reader.format()?;
        if ![FORMAT_VERSION, FORMAT_WITH_DELTAS].contains(&format) {
            let fault =
                format!("format {format} is neither {FORMAT_VERSION} nor {FORMAT_WITH_DELTAS}");
            return Err(reader.damaged("meta", FORMAT, fault));
        }
        let state = reader.state()?;
        let own = reader.group(OWN)?;
        let own = own.and_then(|bytes| <[u8; 8]>::try_from(bytes).ok());
        let own = own.ok_or_else(|| reader.damaged("group", OWN, "it is no id".into()))?;
        let arbiter = reader.group(ARBITER)?.is_some();
        drop(transaction);
        Ok(Self {
            path: path.to_owned(),
            database,
            own: ServerId::from_le_bytes(own),
            arbiter,
            state: RwLock::new(state),
            kept: RwLock::default(),
            changed: watch::channel(0).0,
            news: watch::channel(0).0,
        })
    }

    /// The id of this server.
    pub fn own(&self) -> ServerId {
        self.own
    }

    /// Whether this server is an arbiter.
    pub fn is_arbiters(&self) -> bool {
        self.arbiter
    }

    /// The state as of now; nothing with an arbiter.
    pub fn state(&self) -> &RwLock<State> {
        &self.state
    }

    /// Tells when the state has changed.
    pub fn revisions(&self) -> watch::Receiver<Revision> {
        self.changed.subscribe()
    }

    /// Tells when managers may be due something.
    pub fn news(&self) -> watch::Receiver<Revision> {
        self.news.subscribe()
    }

    fn tell(&self, concerns_managers: bool) {
        let next = |revision: &mut Revision| *revision += 1;
        self.changed.send_modify(next);
        if concerns_managers {
            self.news.send_modify(next);
        }
    }

    pub(super) fn error(&self, source: impl Into<redb::Error>) -> StoreError {
        StoreError::Database {
            path: self.path.clone(),
            source: Box::new(source.into()),
        }
    }

    pub(super) fn damaged(
        &self,
        table: &'static str,
        key: impl ToString,
        fault: impl ToString,
    ) -> StoreError {
        StoreError::Damaged {
            path: self.path.clone(),
            table,
            key: key.to_string(),
            fault: fault.to_string(),
        }
    }

    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, StoreError> {
        let all = || read(&self.database.begin_read()?);
        all().map_err(|source| self.error(source))
    }

    pub(super) fn write(
        &self,
        durability: Durability,
        write: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), StoreError> {
        let all = || {
            let transaction = begin(&self.database, durability)?;
            write(&transaction)?;
            transaction.commit()?;
            Ok(())
        };
        all().map_err(|source: redb::Error| self.error(source))
    }

    /// A view of the file as it is now.
    pub(super) fn view(&self) -> Result<ReadTransaction, StoreError> {
        let transaction = self.database.begin_read();
        transaction.map_err(|source| self.error(source))
    }

    fn group(&self, key: &'static str) -> Result<Option<Vec<u8>>, StoreError> {
        let transaction = self.view()?;
        Reader::new(&self.path, &transaction).group(key)
    }

    /// Entries of the journal, the oldest that is there first.
    pub fn journal(&self, from: u64, most: usize) -> Result<Vec<Line>, StoreError> {
        self.read(|transaction| {
            let journal = transaction.open_table(JOURNAL)?;
            let rows = journal.range(from..)?.take(most).map(|row| {
                let (number, text) = row?;
                Ok(Line::kept(number.value(), text.value()))
            });
            rows.collect()
        })
    }
}

/// The log, and what the server has promised.
impl Disk {
    /// Whom it has promised to follow.
    pub fn vote(&self) -> Result<Option<Vote>, StoreError> {
        let vote = |bytes: Vec<u8>| wire::vote(Some(peers::Ballot::decode(bytes.as_slice())?));
        self.group(VOTE)?
            .map(|bytes| vote(bytes).map_err(|fault| self.damaged("group", VOTE, fault)))
            .transpose()
    }

    /// Promises.
    pub fn save_vote(&self, vote: &Vote) -> Result<(), StoreError> {
        let ballot = wire::ballot(vote).encode_to_vec();
        self.write(Durability::Immediate, |transaction| {
            put(transaction, VOTE, &ballot)
        })
    }

    /// The last entry that was deleted, and the last one that is there.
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

    /// Entries of the log; with `limited`, not more than are sent at once.
    pub fn entries(
        &self,
        range: impl RangeBounds<u64>,
        limited: bool,
    ) -> Result<Vec<Entry>, StoreError> {
        let rows = self.read(|transaction| {
            let log = transaction.open_table(LOG)?;
            let (mut rows, mut length) = (Vec::new(), 0);
            for row in log.range(range)? {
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

    /// Adds entries to the end of the log, on the disk.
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

    /// Whether the entry with this index would come right after what is on the disk. If it does not and it is too `late` for that,
    /// there is a hole.
    pub fn is_followed_by(&self, index: u64, late: bool) -> Result<bool, StoreError> {
        let next = self.log_state()?.1.map_or(0, |last| last.index + 1);
        if late && next < index {
            let fault = format!("entry {index} was to follow it");
            return Err(self.damaged("log", next, fault));
        }
        Ok(next >= index)
    }

    /// Deletes all entries from this one on.
    pub fn truncate(&self, from: u64) -> Result<(), StoreError> {
        self.write(Durability::Immediate, |transaction| {
            transaction
                .open_table(LOG)?
                .retain_in(from.., |_, _| false)?;
            Ok(())
        })
    }

    /// Deletes all entries up to this one, if the state on the disk includes them. If it does not yet, it is one that was
    /// received and is being written, and [`Disk::import`] deletes them.
    pub fn purge(&self, upto: &LogId) -> Result<(), StoreError> {
        let applied = self.position(APPLIED)?;
        if applied.is_none_or(|applied| applied.index < upto.index) {
            return Ok(());
        }
        self.write(Durability::Immediate, |transaction| {
            purge(transaction, upto)
        })
    }

    /// The last entry that the state includes, and who belonged to the group then.
    pub fn applied(&self) -> Result<(Option<LogId>, StoredMembership), StoreError> {
        self.applied_in(&self.view()?)
    }

    /// Who belongs to the group, whether or not most have agreed on it.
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

    fn applied_in(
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

/// The state.
impl Disk {
    /// Carries out what the group has agreed on, in its order.
    pub fn apply(&self, entries: Vec<Entry>) -> Result<Vec<Answer>, StoreError> {
        if self.arbiter {
            return self.pass(&entries);
        }
        let last = entries.len();
        let mut answers = Vec::with_capacity(last);
        for (n, entry) in entries.into_iter().enumerate() {
            // The log is on the disk already. What a crash takes back is done again.
            let durability = match n + 1 == last {
                true => Durability::Immediate,
                false => Durability::None,
            };
            answers.push(self.apply_one(entry, durability)?);
        }
        Ok(answers)
    }

    fn apply_one(&self, entry: Entry, durability: Durability) -> Result<Answer, StoreError> {
        let at = entry.log_id;
        if !entry.sealed.is_empty() {
            return Err(self.damaged("log", at.index, "it is sealed, for an arbiter"));
        }
        let (command, parts, rest) = match entry.payload {
            EntryPayload::Normal(Proposal::Command {
                command,
                parts,
                files,
            }) => (command, parts, files),
            EntryPayload::Blank => {
                self.write(durability, |transaction| applied(transaction, &at))?;
                return Ok(Answer::None);
            }
            EntryPayload::Membership(membership) => {
                self.write(durability, |transaction| {
                    put_membership(transaction, &at, &membership)?;
                    applied(transaction, &at)
                })?;
                return Ok(Answer::None);
            }
            EntryPayload::Normal(Proposal::Part { number, bytes }) => {
                // They are hundreds, and nobody is told anything until their command is applied.
                self.write(Durability::None, |transaction| {
                    let mut parts = transaction.open_table(PARTS)?;
                    if number == 0 {
                        parts.retain(|_, _| false)?;
                    }
                    parts.insert(number, bytes.as_slice())?;
                    drop(parts);
                    applied(transaction, &at)
                })?;
                return Ok(Answer::None);
            }
        };
        let Some((long, files)) = self.files(parts, rest)? else {
            self.write(durability, |transaction| applied(transaction, &at))?;
            return Ok(Answer::Incomplete);
        };
        let command: Box<Command> = match command {
            Some(command) => command,
            None => record("log", at.index, &long)
                .map_err(|damage| self.damaged(damage.table, damage.key, damage.fault))?,
        };
        let decided = self.state.read().decide(&command);
        let (outcome, changes) = match decided {
            Ok(decided) => decided,
            Err(rejection) => {
                self.write(durability, |transaction| applied(transaction, &at))?;
                return Ok(Answer::Command(Err(rejection)));
            }
        };
        self.write(durability, |transaction| {
            if parts > 0 {
                transaction.open_table(PARTS)?.retain(|_, _| false)?;
            }
            for change in &changes {
                persist(transaction, change, &files)?;
            }
            applied(transaction, &at)
        })?;
        if changes.is_empty() {
            return Ok(Answer::Command(Ok(outcome)));
        }
        self.keep(files.whole);
        let concerns_managers = changes.iter().any(Change::concerns_managers);
        {
            let mut state = self.state.write();
            changes.into_iter().for_each(|change| state.absorb(change));
        }
        self.tell(concerns_managers);
        Ok(Answer::Command(Ok(outcome)))
    }

    /// What comes with a command, and it itself if it is long; none if parts are missing.
    fn files(&self, parts: u32, rest: Vec<u8>) -> Result<Option<(Vec<u8>, Brought)>, StoreError> {
        let mut bytes = Vec::new();
        if parts > 0 {
            let found = self.read(|transaction| {
                let mut found = 0;
                for row in transaction.open_table(PARTS)?.iter()? {
                    let (number, part) = row?;
                    if number.value() == found {
                        found += 1;
                        bytes.extend_from_slice(part.value());
                    }
                }
                Ok(found)
            })?;
            if found != parts {
                return Ok(None);
            }
        }
        bytes.extend_from_slice(&rest);
        let Ok(files) = peers::Files::decode(bytes.as_slice()) else {
            return Ok(None);
        };
        let brought = Brought::from_wire(files.policies, &files.deltas);
        Ok(brought.map(|brought| (files.command, brought)))
    }

    /// Makes this server the only one, and all that it has heard of the cluster's decision. Gives it back.
    pub fn stand_alone(&self) -> Result<Server, StoreError> {
        let (applied, _) = self.applied()?;
        let next = applied.map_or(0, |at| at.index + 1);
        self.apply(self.entries(next.., false)?)?;
        let (_, last) = self.log_state()?;
        let servers = self.state.read().servers().alone(self.own);
        let own = servers.and_then(|all| Some((all.members().get(&self.own)?.clone(), all)));
        let (Some((own, servers)), Some(last)) = (own, last) else {
            let fault = "this server has not heard of the others yet: it cannot go on without them";
            return Err(self.damaged("meta", SERVERS, fault));
        };
        let term = self.vote()?.map_or(0, |vote| vote.leader_id.term);
        let term = term.max(last.leader_id.term) + 1;
        self.write(Durability::Immediate, |transaction| {
            lead_alone(transaction, term, self.own, &own, last.index)?;
            persist(transaction, &Change::Servers(servers), &Brought::default())
        })?;
        Ok(own)
    }

    /// The state as it is now, for another server; none if there is none.
    pub fn export(&self) -> Result<Option<(StateMeta, Image)>, StoreError> {
        if self.arbiter {
            return self.kept_state();
        }
        let transaction = self.view()?;
        let (applied, membership) = self.applied_in(&transaction)?;
        let Some(at) = applied else {
            return Ok(None);
        };
        let meta = StateMeta {
            last_log_id: applied,
            last_membership: membership,
            snapshot_id: at.to_string(),
        };
        Ok(Some((meta, Image::View(Box::new(transaction)))))
    }

    /// Gives the state as it is now in pieces, until `take` wants no more.
    pub fn copy(&self, take: impl FnMut(Vec<u8>) -> bool) -> Result<(), StoreError> {
        let Some((_, image)) = self.export()? else {
            let fault = "this server has not heard of the others yet";
            return Err(self.damaged("meta", SERVERS, fault));
        };
        image.send(take).map_err(|source| self.error(source))
    }

    /// A private file without a name, for a state that is being received.
    pub fn scratch(&self) -> Result<File, StoreError> {
        let path = folder(&self.path).join(SCRATCH);
        let make = || {
            let file = OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&path)?;
            // Before there is anything in it: who is killed leaves no secret behind.
            std::fs::remove_file(&path)?;
            Ok(file)
        };
        make().map_err(|source| StoreError::File {
            path: path.clone(),
            source,
        })
    }

    /// Reads a state that another server has sent, to its end; nothing is changed yet.
    pub fn received(&self, file: File) -> Result<Image, ImageError> {
        if self.arbiter {
            return Ok(Image::Sealed(Sealed::Received(file)));
        }
        let received = Received::read(file, 0)?;
        let cluster = received.state().cluster().uuid;
        match cluster == self.state.read().cluster().uuid {
            true => Ok(Image::Received(Box::new(received))),
            false => Err(ImageError::ForeignCluster(cluster)),
        }
    }

    /// Takes another server's state instead of the own one, and deletes what it includes from the log: all or nothing.
    pub fn import(&self, meta: &StateMeta, image: Image) -> Result<(), StoreError> {
        if self.arbiter {
            return self.keep_state(meta, image, true);
        }
        let (Image::Received(received), Some(upto)) = (image, &meta.last_log_id) else {
            let fault = "it is not one that was received";
            return Err(self.damaged("group", "received state", fault));
        };
        self.write(Durability::Immediate, |transaction| {
            clear_state_tables(transaction)?;
            put_format(transaction, FORMAT_VERSION)?;
            received.put(transaction)?;
            let members = wire::stored_members(&meta.last_membership).encode_to_vec();
            put(transaction, MEMBERSHIP, &members)?;
            applied(transaction, upto)?;
            purge(transaction, upto)
        })?;
        self.kept.write().clear();
        *self.state.write() = received.into_state();
        self.tell(true);
        Ok(())
    }
}

fn folder(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn begin(database: &Database, durability: Durability) -> Result<WriteTransaction, redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(durability)?;
    Ok(transaction)
}

fn open_state_tables(transaction: &WriteTransaction) -> Result<(), redb::Error> {
    transaction.open_table(META)?;
    transaction.open_table(NODES)?;
    transaction.open_table(TOKENS)?;
    transaction.open_table(SNIDS)?;
    transaction.open_table(POLICIES)?;
    transaction.open_table(IMAGES)?;
    transaction.open_table(SOURCES)?;
    transaction.open_table(SIGNATURES)?;
    transaction.open_table(PARTS)?;
    transaction.open_table(JOURNAL)?;
    Ok(())
}

/// Gives a store of an earlier release its journal, which begins now.
fn add_journal(database: &Database) -> Result<(), redb::Error> {
    let transaction = begin(database, Durability::Immediate)?;
    transaction.open_table(JOURNAL)?;
    transaction.commit()?;
    Ok(())
}

fn clear_state_tables(transaction: &WriteTransaction) -> Result<(), redb::Error> {
    transaction.delete_table(META)?;
    transaction.delete_table(NODES)?;
    transaction.delete_table(TOKENS)?;
    transaction.delete_table(SNIDS)?;
    transaction.delete_table(POLICIES)?;
    transaction.delete_table(IMAGES)?;
    transaction.delete_table(SOURCES)?;
    transaction.delete_table(SIGNATURES)?;
    transaction.delete_table(DELTAS)?;
    transaction.delete_table(PARTS)?;
    transaction.delete_table(JOURNAL)?;
    open_state_tables(transaction)
}

/// Makes a store of format 1 that of a group's first server.
fn found_in_place(database: &Database, own: &Server) -> Result<(), redb::Error> {
    let transaction = begin(database, Durability::Immediate)?;
    open_state_tables(&transaction)?;
    transaction.open_table(LOG)?;
    found_group(&transaction, own)?;
    put_format(&transaction, FORMAT_VERSION)?;
    transaction.commit()?;
    Ok(())
}

pub(super) fn put_format(transaction: &WriteTransaction, format: u32) -> Result<(), redb::Error> {
    let mut meta = transaction.open_table(META)?;
    meta.insert(FORMAT, json(&format).as_slice())?;
    Ok(())
}

/// A group of one, as if it had been elected and its log deleted.
fn found_group(transaction: &WriteTransaction, own: &Server) -> Result<(), redb::Error> {
    let servers = Servers::founded_by(own.clone());
    transaction
        .open_table(META)?
        .insert(SERVERS, json(&servers).as_slice())?;
    lead_alone(transaction, 1, FIRST_SERVER, own, 0)
}

/// This server is the only one that votes, has voted for itself, and has all entries up to `index`.
fn lead_alone(
    transaction: &WriteTransaction,
    term: u64,
    id: ServerId,
    own: &Server,
    index: u64,
) -> Result<(), redb::Error> {
    put(transaction, OWN, &id.to_le_bytes())?;
    let vote = wire::ballot(&Vote::new_committed(term, id)).encode_to_vec();
    put(transaction, VOTE, &vote)?;
    let at = LogId::new(LeaderId::new(term, id), index);
    let members = BTreeMap::from([(id, Some(own.clone()))]);
    put_membership(transaction, &at, &Membership::from(members))?;
    applied(transaction, &at)?;
    purge(transaction, &at)
}

/// Keeps bytes of the group's.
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

fn persist(
    transaction: &WriteTransaction,
    change: &Change,
    files: &Brought,
) -> Result<(), redb::Error> {
    let meta = |key: &str, value: Vec<u8>| -> Result<(), redb::Error> {
        transaction
            .open_table(META)?
            .insert(key, value.as_slice())?;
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
            files.put(transaction, record.version)?;
        }
        Change::Pending(pending) => meta(PENDING, json(pending))?,
        Change::Signers(signers) => meta(SIGNERS, json(&signers.after(0)))?,
        Change::Roots(roots) => meta(ROOTS, json(roots))?,
        Change::Servers(servers) => meta(SERVERS, json(servers))?,
        Change::Administrators(administrators) => meta(ADMINISTRATORS, json(administrators))?,
        Change::Journal(Line { number, text }) => {
            let mut journal = transaction.open_table(JOURNAL)?;
            journal.insert(number, text.as_bytes())?;
            if let Some(old) = number.checked_sub(journal::KEPT) {
                journal.remove(old)?;
            }
        }
    }
    Ok(())
}

/// As records are kept.
pub fn json<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have string keys and finite numbers only")
}

struct Reader<'a> {
    path: &'a Path,
    transaction: &'a ReadTransaction,
}

impl<'a> Reader<'a> {
    fn new(path: &'a Path, transaction: &'a ReadTransaction) -> Self {
        Self { path, transaction }
    }

    fn state(&self) -> Result<State, StoreError> {
        let mut records = Records::default();
        self.rows(|transaction| {
            for row in transaction.open_table(META)?.iter()? {
                let (key, value) = row?;
                let (key, value) = (key.value().to_owned(), value.value().to_vec());
                records.meta.insert(key, value);
            }
            for row in transaction.open_table(SNIDS)?.iter()? {
                records.snids.insert(row?.0.value());
            }
            for row in transaction.open_table(TOKENS)?.iter()? {
                let (key, value) = row?;
                let (key, value) = (key.value().to_owned(), value.value().to_vec());
                records.tokens.insert(key, value);
            }
            for row in transaction.open_table(NODES)?.iter()? {
                let (key, value) = row?;
                records.nodes.insert(key.value(), value.value().to_vec());
            }
            for row in transaction.open_table(POLICIES)?.iter()? {
                let (key, value) = row?;
                records.policies.insert(key.value(), value.value().to_vec());
            }
            if let Some((number, text)) = transaction.open_table(JOURNAL)?.last()? {
                records.journal = Some(Line::kept(number.value(), text.value()));
            }
            Ok(())
        })?;
        records.state().map_err(|damage| self.found(damage))
    }

    /// How this server's tables are laid out.
    fn format(&self) -> Result<u32, StoreError> {
        let bytes = self.value(META, FORMAT)?;
        let bytes = bytes.ok_or_else(|| self.damaged("meta", FORMAT, "it is missing".into()))?;
        record("meta", FORMAT, &bytes).map_err(|damage| self.found(damage))
    }

    fn group(&self, key: &'static str) -> Result<Option<Vec<u8>>, StoreError> {
        self.value(GROUP, key)
    }

    fn value(
        &self,
        table: TableDefinition<'_, &'static str, &'static [u8]>,
        key: &'static str,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut found = None;
        self.rows(|transaction| {
            found = transaction
                .open_table(table)?
                .get(key)?
                .map(|value| value.value().to_vec());
            Ok(())
        })?;
        Ok(found)
    }

    fn rows(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), StoreError> {
        read(self.transaction).map_err(|source| StoreError::Database {
            path: self.path.to_owned(),
            source: Box::new(source),
        })
    }

    fn found(&self, damage: Damage) -> StoreError {
        let Damage { table, key, fault } = damage;
        self.damaged(table, &key, fault)
    }

    fn damaged(&self, table: &'static str, key: &str, fault: String) -> StoreError {
        StoreError::Damaged {
            path: self.path.to_owned(),
            table,
            key: key.to_owned(),
            fault,
        }
    }
}
