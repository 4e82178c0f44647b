//! Writes a request and its files to the Raft log, in as many entries as they need.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::ProgressResponder;
use tokio::time::timeout;

use super::group::leads;
use crate::error::StoreError;
use crate::state::Command;
use crate::store::log::types::{Answer, LeaderId, Proposal, Raft};
use crate::store::snapshot::format::PIECE;

/// How long one Raft log entry may take to be stored by a majority.
const COMMIT: Duration = Duration::from_secs(30);

/// How many parts of a long command are replicated at once.
const WINDOW: usize = 16;

/// The size of one part of a long command's files, in bytes. redb adds overhead and rounds up to a power of two, so a
/// whole [`PIECE`] would take twice its size.
const PART: usize = PIECE - 1024;

/// Commits a request. All its entries are written in the term of `leader`, so that no other leader's parts come between
/// them. The caller writes only one request at a time whose files exceed a [`PIECE`].
pub async fn request(
    raft: &Raft,
    leader: LeaderId,
    request: Option<Box<Command>>,
    files: &[u8],
) -> Result<Answer, StoreError> {
    let count = if files.len() > PIECE {
        files.len() / PART
    } else {
        0
    };
    let part = |index: usize| {
        let bytes = files[index * PART..][..PART].to_vec();
        let number = index as u32;
        entry(raft, leader, Proposal::Part { number, bytes })
    };
    if count > 0 {
        // The first part discards those before it. The order of the others does not matter.
        part(0).await?;
        let others = stream::iter(1..count).map(part).buffer_unordered(WINDOW);
        others.map_ok(drop).try_collect::<()>().await?;
    }
    let proposal = Proposal::Request {
        request,
        parts: count as u32,
        files: files[count * PART..].to_vec(),
    };
    entry(raft, leader, proposal).await
}

/// Appends one entry to the log, and waits until it is applied.
async fn entry(raft: &Raft, leader: LeaderId, proposal: Proposal) -> Result<Answer, StoreError> {
    let failed = |error: &dyn std::fmt::Display| {
        tracing::error!(%error, "failed to store a command");
        StoreError::Stopped
    };
    loop {
        let (responder, written) = ProgressResponder::complete_only();
        let write = raft.write(proposal.clone()).with_leader(leader);
        write.responder(responder).await.map_err(|it| failed(&it))?;
        let written = timeout(COMMIT, written).await;
        match written.map_err(|_| StoreError::NoMajority)? {
            Ok(Ok(response)) => return Ok(response.data),
            // The entry was refused before it was written. openraft also refuses it if the last heartbeat was answered
            // late, which is normal on a busy machine or a slow link.
            Ok(Err(ClientWriteError::ForwardToLeader(refusal))) => {
                if refusal.reason != ForwardReason::LeaseExpired || !leads(raft).await {
                    return Err(StoreError::NotLeading { leader: None });
                }
            }
            Ok(Err(ClientWriteError::LogEntryDiscarded(_))) => {
                return Err(StoreError::LeaderChanged);
            }
            Ok(Err(error)) => return Err(failed(&error)),
            Err(error) => return Err(failed(&error)),
        }
    }
}
