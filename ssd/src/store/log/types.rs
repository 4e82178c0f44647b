//! The types with which openraft is instantiated.
//!
//! The log entry is a type of its own, because openraft's has no room for what an arbiter stores: the whole entry,
//! encrypted.

use std::fmt;

use openraft::entry::{FromAppData, RaftEntry, RaftPayload};
use openraft::{EntryPayload, MessageSummary as _, RaftLogId};

use crate::state::Command;
use crate::state::servers::{Server, ServerId};
use crate::store::snapshot::format::StateSnapshot;

#[cfg(test)]
pub use crate::store::tests::runtime::SeededRuntime as Runtime;
#[cfg(not(test))]
pub use openraft::TokioRuntime as Runtime;

openraft::declare_raft_types!(
    /// What openraft is used with here.
    pub Types:
        D = Proposal,
        R = Answer,
        NodeId = ServerId,
        Node = Member,
        Entry = Entry,
        SnapshotData = StateSnapshot,
        AsyncRuntime = Runtime,
);

/// A running member of the group.
pub type Raft = openraft::Raft<Types>;

/// A server as the group knows it; none only while openraft has not been told.
pub type Member = Option<Server>;

/// Where an entry is in the log.
pub type LogId = openraft::LogId<ServerId>;
/// Who leads, or wants to.
pub type Vote = openraft::Vote<ServerId>;
/// Who belongs to the group.
pub type Membership = openraft::Membership<ServerId, Member>;
/// The same, with the entry that it came with.
pub type StoredMembership = openraft::StoredMembership<ServerId, Member>;
/// What a state includes.
pub type StateMeta = openraft::SnapshotMeta<ServerId, Member>;

/// What is put into the log.
#[derive(Clone, Debug)]
pub enum Proposal {
    /// A command.
    Command {
        /// It; none if it is with its files, being long.
        command: Option<Box<Command>>,
        /// So many [`Proposal::Part`]s before it are the beginning of its files.
        parts: u32,
        /// What follows them; [`peers::Files`](dsi_api::peers::Files).
        files: Vec<u8>,
    },
    /// A piece of what is too long for one entry.
    Part {
        /// From 0, which makes earlier parts worthless.
        number: u32,
        /// It.
        bytes: Vec<u8>,
    },
}

/// What has come of an entry.
#[derive(Clone, Debug)]
pub enum Answer {
    /// It was no command.
    None,
    /// Of a command.
    Command(Result<crate::state::Outcome, crate::state::Rejection>),
    /// A command's files are not all there.
    Incomplete,
}

/// One entry of the log.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Where it is.
    pub log_id: LogId,
    /// What it says. Of a sealed one that is nothing, unless it is a membership, which openraft has to see.
    pub payload: EntryPayload<Types>,
    /// All of it, sealed: with an arbiter, and on the way to it and back. Empty everywhere else.
    pub sealed: Vec<u8>,
}

impl Entry {
    /// One that can be read.
    pub fn new(log_id: LogId, payload: EntryPayload<Types>) -> Self {
        Self {
            log_id,
            payload,
            sealed: Vec::new(),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.log_id, self.payload.summary())
    }
}

impl RaftPayload<ServerId, Member> for Entry {
    fn is_blank(&self) -> bool {
        self.payload.is_blank()
    }

    fn get_membership(&self) -> Option<&Membership> {
        self.payload.get_membership()
    }
}

impl RaftLogId<ServerId> for Entry {
    fn get_log_id(&self) -> &LogId {
        &self.log_id
    }

    fn set_log_id(&mut self, log_id: &LogId) {
        self.log_id = *log_id;
    }
}

impl RaftEntry<ServerId, Member> for Entry {
    fn new_blank(log_id: LogId) -> Self {
        Self::new(log_id, EntryPayload::Blank)
    }

    fn new_membership(log_id: LogId, membership: Membership) -> Self {
        Self::new(log_id, EntryPayload::Membership(membership))
    }
}

impl FromAppData<Proposal> for Entry {
    fn from_app_data(proposal: Proposal) -> Self {
        Self::new(LogId::default(), EntryPayload::Normal(proposal))
    }
}
