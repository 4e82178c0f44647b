//! Converts openraft's types to and from the messages of `peers.proto`. The bytes are the same on the disk and between
//! servers, and do not depend on openraft's own types.

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::peers::{self, entry};
use dsi_transport::address::AddressError;
use openraft::EntryPayload;

use super::types::{
    Entry, LeaderId, LogId, Membership, Proposal, StateMeta, StoredMembership, Vote,
};
use crate::state::servers::Server;
use crate::store::schema::records::decode;
use crate::store::schema::tables::json;

/// Why a peer message or a stored entry cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The bytes are not a valid protobuf message.
    #[error("malformed peer message: {0}")]
    Message(#[from] prost::DecodeError),
    /// A required field of the protobuf message is missing.
    #[error("the {0} is missing")]
    Missing(&'static str),
    /// The command in a Raft log entry cannot be decoded from JSON.
    #[error("the command is not supported by this release: {0}")]
    Command(#[from] serde_json::Error),
    /// A server's address is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// Converts a Raft log id to its protobuf message.
pub fn position(id: &LogId) -> peers::Position {
    peers::Position {
        term: id.leader_id.term,
        server: id.leader_id.node_id,
        index: id.index,
    }
}

/// Converts a protobuf message to a Raft log id.
pub fn log_id(position: peers::Position) -> LogId {
    let peers::Position {
        term,
        server,
        index,
    } = position;
    LogId::new(
        LeaderId {
            term,
            node_id: server,
        },
        index,
    )
}

/// Converts a Raft vote to its protobuf message.
pub fn ballot(vote: &Vote) -> peers::Ballot {
    peers::Ballot {
        term: vote.leader_id.term,
        server: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

/// Converts a protobuf message to a Raft vote.
pub fn vote(ballot: Option<peers::Ballot>) -> Result<Vote, WireError> {
    let ballot = ballot.ok_or(WireError::Missing("ballot"))?;
    Ok(match ballot.committed {
        true => Vote::new_committed(ballot.term, ballot.server),
        false => Vote::new(ballot.term, ballot.server),
    })
}

/// Converts a Raft membership to its protobuf message.
pub fn members(membership: &Membership) -> peers::Membership {
    let voters = membership.get_joint_config().iter().map(|set| {
        let servers = set.iter().copied().collect();
        peers::Voters { servers }
    });
    let servers = membership.nodes().map(|(id, member)| {
        let (name, address, arbiter) = match member {
            Some(server) => (
                server.name.clone(),
                server.address.to_string(),
                server.arbiter,
            ),
            None => Default::default(),
        };
        peers::Server {
            id: *id,
            name,
            address,
            arbiter,
        }
    });
    peers::Membership {
        voters: voters.collect(),
        servers: servers.collect(),
    }
}

/// Converts a protobuf message to a Raft membership.
pub fn membership(members: peers::Membership) -> Result<Membership, WireError> {
    let voters = members.voters.into_iter();
    let voters = voters.map(|set| set.servers.into_iter().collect::<BTreeSet<_>>());
    let server = |server: peers::Server| {
        let member = match server.name.is_empty() {
            true => None,
            false => Some(Server {
                name: server.name,
                address: server.address.parse()?,
                arbiter: server.arbiter,
            }),
        };
        Ok::<_, WireError>((server.id, member))
    };
    let servers: Result<BTreeMap<_, _>, _> = members.servers.into_iter().map(server).collect();
    Membership::new(voters.collect(), servers?).map_err(|_| WireError::Missing("server of a voter"))
}

/// Converts a stored Raft membership to its protobuf message.
pub fn stored_members(stored: &StoredMembership) -> peers::StoredMembership {
    peers::StoredMembership {
        at: stored.log_id().as_ref().map(position),
        membership: Some(members(stored.membership())),
    }
}

/// Converts a protobuf message to a stored Raft membership.
pub fn stored_membership(
    stored: Option<peers::StoredMembership>,
) -> Result<StoredMembership, WireError> {
    let stored = stored.ok_or(WireError::Missing("membership"))?;
    let members = stored.membership.unwrap_or_default();
    Ok(StoredMembership::new(
        stored.at.map(log_id),
        membership(members)?,
    ))
}

/// Converts a snapshot's metadata to the header of its transfer.
pub fn state_head(meta: &StateMeta) -> peers::InstallHead {
    peers::InstallHead {
        last: meta.last_log_id.as_ref().map(position),
        membership: Some(stored_members(&meta.last_membership)),
        id: meta.snapshot_id.clone(),
        ..peers::InstallHead::default()
    }
}

/// Converts the header of a transfer to the snapshot's metadata.
pub fn state_meta(head: peers::InstallHead) -> Result<StateMeta, WireError> {
    Ok(StateMeta {
        last_log_id: head.last.map(log_id),
        last_membership: stored_membership(head.membership)?,
        snapshot_id: head.id,
    })
}

/// Converts a Raft log entry to its protobuf message.
pub fn entry_to_wire(entry: &Entry) -> peers::Entry {
    let payload = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(Proposal::Part { number, bytes }) => {
            Some(entry::Payload::Part(peers::Part {
                number: *number,
                bytes: bytes.clone(),
            }))
        }
        EntryPayload::Normal(Proposal::Request {
            request,
            parts,
            files,
        }) => Some(entry::Payload::Proposal(peers::Proposal {
            command: request.as_ref().map(json).unwrap_or_default(),
            parts: *parts,
            files: files.clone(),
        })),
        EntryPayload::Membership(membership) => {
            Some(entry::Payload::Membership(members(membership)))
        }
    };
    peers::Entry {
        at: Some(position(&entry.log_id)),
        payload,
        sealed: entry.sealed.clone(),
    }
}

/// Converts a protobuf message to a Raft log entry.
pub fn entry_from_wire(entry: peers::Entry) -> Result<Entry, WireError> {
    let payload = match entry.payload {
        None => EntryPayload::Blank,
        Some(entry::Payload::Part(peers::Part { number, bytes })) => {
            EntryPayload::Normal(Proposal::Part { number, bytes })
        }
        Some(entry::Payload::Proposal(proposal)) => EntryPayload::Normal(Proposal::Request {
            request: match proposal.command.as_slice() {
                [] => None,
                request => Some(decode(request)?),
            },
            parts: proposal.parts,
            files: proposal.files,
        }),
        Some(entry::Payload::Membership(members)) => EntryPayload::Membership(membership(members)?),
    };
    Ok(Entry {
        log_id: log_id(entry.at.ok_or(WireError::Missing("position"))?),
        payload,
        sealed: entry.sealed,
    })
}
