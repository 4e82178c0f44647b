//! Applies committed Raft log entries: decides each request, stores its changes, and then updates the state in memory.

use std::sync::atomic::Ordering;

use dsi_api::peers;
use openraft::EntryPayload;
use prost::Message as _;
use redb::{Durability, ReadableTable as _, WriteTransaction};

use super::Disk;
use super::create::journalled;
use super::log::{applied, lead_alone, put_membership};
use super::policies::PolicyPayload;
use crate::error::StoreError;
use crate::state::servers::Server;
use crate::state::{Change, Command, KeyEpochs, NODES_AT_ONCE, Rejection};
use crate::store::log::types::{Answer, Entry, Proposal};
use crate::store::schema::records::{self, SERVERS, record};
use crate::store::schema::tables::{PARTS, raise_format};

impl Disk {
    /// Applies committed entries in log order.
    pub fn apply(&self, entries: Vec<Entry>) -> Result<Vec<Answer>, StoreError> {
        if self.arbiter {
            return self.pass(&entries);
        }
        let last = entries.len();
        let mut answers = Vec::with_capacity(last);
        for (n, entry) in entries.into_iter().enumerate() {
            // The log is already durable, so entries that a crash undoes are applied again.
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
            return Err(self.damaged("log", at.index, "the entry is sealed for an arbiter"));
        }
        let (request, parts, rest) = match entry.payload {
            EntryPayload::Normal(Proposal::Request {
                request,
                parts,
                files,
            }) => (request, parts, files),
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
                // No sync: a command's files can have hundreds of parts, and none is acknowledged until the command is
                // applied.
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
        let command: Box<Command> = match request {
            Some(request) => request,
            None => record("log", at.index, &long)
                .map_err(|damage| self.damaged(damage.table, damage.key, damage.fault))?,
        };
        let decided = {
            let state = self.state.read();
            match state.policies().keys().next() {
                // The policy delta's base version was dropped from the history, and some servers may have deleted its
                // files.
                Some(oldest) if files.has_base_before(*oldest) => Err(Rejection::Overtaken),
                _ => state.decide(&command),
            }
        };
        let (outcome, changes) = match decided {
            Ok((outcome, changes)) => (Ok(outcome), changes),
            Err(rejection) => (Err(rejection), Vec::new()),
        };
        // A rejected command raises the store's format version too, because the Raft log holds the command.
        let format = command.format();
        let ahead = self.store_new_secrets(&changes)?;
        self.write(durability, |transaction| {
            if format > self.format() {
                raise_format(transaction, format)?;
            }
            if outcome.is_ok() && parts > 0 {
                transaction.open_table(PARTS)?.retain(|_, _| false)?;
            }
            persist_all(transaction, &changes[ahead..], &files)?;
            applied(transaction, &at)
        })?;
        self.format.fetch_max(format, Ordering::Relaxed);
        if !changes.is_empty() {
            self.keep(files.whole);
            let concerns_managers = changes.iter().any(Change::concerns_managers);
            {
                let mut state = self.state.write();
                changes.into_iter().for_each(|change| state.absorb(change));
            }
            self.notify(concerns_managers);
        }
        Ok(Answer::Command(outcome))
    }

    /// If the changes start a key rotation, stores the nodes of a large cluster in several transactions, between which the
    /// log can be written. Returns the number of changes that it has stored.
    ///
    /// After a crash, the command is applied again to these nodes, and gives the same result.
    fn store_new_secrets(&self, changes: &[Change]) -> Result<usize, StoreError> {
        let nodes = (changes.iter()).take_while(|it| matches!(it, Change::PutNode(_)));
        let (nodes, rest) = changes.split_at(nodes.count());
        if !matches!(
            rest,
            [Change::KeyEpochs(KeyEpochs { next: Some(_), .. }), ..]
        ) {
            return Ok(0);
        }
        for part in nodes.as_chunks::<NODES_AT_ONCE>().0 {
            self.write(Durability::Immediate, |transaction| {
                persist_all(transaction, part, &PolicyPayload::default())
            })?;
        }
        Ok(nodes.len() / NODES_AT_ONCE * NODES_AT_ONCE)
    }

    /// Reassembles a request's policy files, and the encoded request if it was too long for one entry; none if parts
    /// are missing or cannot be decoded.
    fn files(
        &self,
        parts: u32,
        rest: Vec<u8>,
    ) -> Result<Option<(Vec<u8>, PolicyPayload)>, StoreError> {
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
        let payload = PolicyPayload::from_wire(files.policies, &files.deltas);
        Ok(payload.map(|payload| (files.command, payload)))
    }

    /// Makes this server the cluster's only one, and applies its whole Raft log as if it were committed. Returns this
    /// server.
    pub fn stand_alone(&self) -> Result<Server, StoreError> {
        let (applied, _) = self.applied()?;
        let next = applied.map_or(0, |at| at.index + 1);
        self.apply(self.entries(next.., false)?)?;
        let (_, last) = self.log_state()?;
        let servers = self.state.read().servers().alone(self.own);
        let own = servers.and_then(|all| Some((all.members().get(&self.own)?.clone(), all)));
        let (Some((own, servers)), Some(last)) = (own, last) else {
            let fault = "this server has not received the cluster state yet, so it cannot continue without the other \
                 servers";
            return Err(self.damaged("meta", SERVERS, fault));
        };
        let term = self.vote()?.map_or(0, |vote| vote.leader_id.term);
        let term = term.max(last.leader_id.term) + 1;
        let entry = journalled(&self.state.read(), "Recover", &own);
        self.write(Durability::Immediate, |transaction| {
            lead_alone(transaction, term, self.own, &own, last.index)?;
            let changes = [entry, Change::Servers(servers)];
            persist_all(transaction, &changes, &PolicyPayload::default())
        })?;
        Ok(own)
    }
}

fn persist_all(
    transaction: &WriteTransaction,
    changes: &[Change],
    files: &PolicyPayload,
) -> Result<(), redb::Error> {
    changes
        .iter()
        .try_for_each(|change| persist(transaction, change, files))
}

pub(super) fn persist(
    transaction: &WriteTransaction,
    change: &Change,
    files: &PolicyPayload,
) -> Result<(), redb::Error> {
    records::put(transaction, change)?;
    if let Change::PutPolicy(record) = change {
        files.put(transaction, record.version)?;
    }
    Ok(())
}
