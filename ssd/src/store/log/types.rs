//! The types with which openraft is instantiated.
//!
//! The log entry is a type of its own, because openraft's has no room for what an arbiter stores: the whole entry,
//! encrypted.

use std::fmt;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::type_config::alias::{
    EntryPayloadOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};

use crate::state::servers::{Server, ServerId};
use crate::state::{Command, Outcome, Rejection};
use crate::store::raft::storage::RaftStorage;
use crate::store::snapshot::format::StateSnapshot;

#[cfg(test)]
use crate::store::tests::runtime::OrderedRuntime as Runtime;
#[cfg(not(test))]
use openraft_rt_tokio::TokioRuntime as Runtime;

openraft::declare_raft_types!(
    /// The type configuration for openraft.
    pub Types:
        D = Proposal,
        R = Answer,
        NodeId = ServerId,
        Node = Member,
        Entry = Entry,
        AsyncRuntime = Runtime,
);

/// A running member of the Raft group.
pub type Raft = openraft::Raft<Types, RaftStorage>;
/// What a member of the Raft group reports about itself.
pub type Metrics = openraft::RaftMetrics<Types>;

/// A server in the Raft membership; none only while openraft has no record of it.
pub type Member = Option<Server>;

/// A term, and its leader or candidate.
pub type LeaderId = LeaderIdOf<Types>;
/// The position of an entry in the log.
pub type LogId = LogIdOf<Types>;
/// A Raft vote: the term, and its leader or candidate.
pub type Vote = VoteOf<Types>;
/// The members of the Raft group, and which of them vote.
pub type Membership = openraft::Membership<ServerId, Member>;
/// A membership, with the id of the log entry that set it.
pub type StoredMembership = StoredMembershipOf<Types>;
/// A snapshot as openraft passes it on.
pub type RaftSnapshot = SnapshotOf<Types, Snapshot>;

/// A snapshot's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateMeta {
    /// The last entry that the snapshot includes.
    pub last_log_id: Option<LogId>,
    /// The membership at that entry.
    pub last_membership: StoredMembership,
    /// The name to which encryption binds the pieces that an arbiter stores.
    pub snapshot_id: String,
}

/// The state at one position of the log.
pub struct Snapshot {
    /// The position, and the snapshot's id.
    pub meta: StateMeta,
    /// The content.
    pub state: StateSnapshot,
}

impl From<Snapshot> for RaftSnapshot {
    fn from(snapshot: Snapshot) -> Self {
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: snapshot.meta.last_log_id,
            last_membership: snapshot.meta.last_membership.clone(),
        };
        Self { meta, snapshot }
    }
}

/// The application data in a log entry.
#[derive(Clone, Debug)]
pub enum Proposal {
    /// A request to the state machine.
    Request {
        /// The request; none if it is too long for one entry and is encoded with its files.
        request: Option<Box<Command>>,
        /// How many preceding [`Proposal::Part`]s hold the beginning of the request's files.
        parts: u32,
        /// The rest of the encoded [`peers::Files`](dsi_api::peers::Files), after the bytes in the preceding
        /// [`Proposal::Part`] entries.
        files: Vec<u8>,
    },
    /// A piece of a request's files, if they are too long for one Raft log entry.
    Part {
        /// The part's index. Part 0 discards all earlier parts.
        number: u32,
        /// The part's content.
        bytes: Vec<u8>,
    },
}

/// For openraft's logs. It omits the content, which can hold secrets.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request { .. } => f.write_str("request"),
            Self::Part { number, .. } => write!(f, "part {number}"),
        }
    }
}

/// The result of applying a Raft log entry.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The applied log entry was not a request.
    None,
    /// The command's outcome, or why it was rejected.
    Command(Result<Outcome, Rejection>),
    /// Parts of the request's files are missing.
    Incomplete,
}

/// One entry of the log.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The entry's position in the log.
    pub log_id: LogId,
    /// The entry's content. It is blank in an encrypted entry, except for a membership, which openraft must see.
    pub payload: EntryPayloadOf<Types>,
    /// The whole entry, encrypted, on an arbiter and in transit to or from it. Empty everywhere else.
    pub sealed: Vec<u8>,
}

impl Entry {
    /// An unencrypted entry.
    pub fn new(log_id: LogId, payload: EntryPayloadOf<Types>) -> Self {
        Self {
            log_id,
            payload,
            sealed: Vec::new(),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.log_id, self.payload)
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = LeaderId;
    type Payload = EntryPayloadOf<Types>;

    fn new(log_id: LogId, payload: Self::Payload) -> Self {
        Self::new(log_id, payload)
    }

    fn log_id_parts(&self) -> (&LeaderId, u64) {
        (&self.log_id.leader_id, self.log_id.index)
    }

    fn get_membership(&self) -> Option<Membership> {
        match &self.payload {
            EntryPayload::Membership(membership) => Some(membership.clone()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        }
    }
}
