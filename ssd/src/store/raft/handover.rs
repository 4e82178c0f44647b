//! An arbiter's brief leadership.
//!
//! When the leader is lost and the remaining server lacks entries that the arbiter has, the arbiter leads for as long
//! as it takes to hand them over. The server then takes the leadership at once ([`relieve`]).

use std::time::Duration;

use openraft::error::Fatal;
use openraft::{AsyncRuntime as _, RaftMetrics, ServerState, Snapshot};
use tokio::time::Instant;

use super::storage::RaftStorage;
use crate::state::servers::ServerId;
use crate::store::disk::Disk;
use crate::store::log::types::{Member, Raft, Runtime, Types, Vote};

/// A server that takes the lead from an arbiter tries it so often.
const TRIES: usize = 5;

/// Takes a state that a server has sent: in the place of the entries before it if this arbiter has them, otherwise to go on from there.
pub async fn take_state(
    storage: &RaftStorage,
    raft: &Raft,
    vote: Vote,
    snapshot: Snapshot<Types>,
) -> Result<Vote, Fatal<ServerId>> {
    let committed = raft.with_raft_state(|state| state.committed).await?;
    if snapshot.meta.last_log_id > committed {
        let installed = raft.install_full_snapshot(vote, snapshot).await?;
        return Ok(installed.vote);
    }
    let Snapshot { meta, snapshot } = snapshot;
    let keep = move |disk: &Disk| disk.keep_state(&meta, *snapshot, false);
    storage.on_disk(keep).await?;
    // So that openraft knows of it, and lets the entries go.
    raft.trigger().snapshot().await?;
    Ok(raft.metrics().borrow().vote)
}

/// Takes the lead from an arbiter, whenever one leads and this server has all that it had.
pub async fn relieve(raft: Raft) {
    let mut metrics = raft.metrics();
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    loop {
        if has_all_of_an_arbiter(&metrics.borrow_and_update()) {
            tracing::info!("caught up with the arbiter; starting an election to become the leader");
            // An arbiter that has just begun to lead does not let go at once. Not for ever: others may want to as well.
            for _ in 0..TRIES {
                if raft.trigger().elect().await.is_err() {
                    return;
                }
                Runtime::sleep_until(Instant::now() + lease).await;
                if metrics.borrow().current_leader.is_some() {
                    break;
                }
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// What a leader writes first is there when all before it is, and an arbiter writes nothing else.
fn has_all_of_an_arbiter(metrics: &RaftMetrics<ServerId, Member>) -> bool {
    let membership = metrics.membership_config.membership();
    let leader = metrics.current_leader;
    let server = leader.and_then(|leader| membership.get_node(&leader)?.as_ref());
    metrics.state == ServerState::Follower
        && server.is_some_and(|server| server.arbiter)
        && metrics.last_applied.is_some_and(|applied| {
            applied.leader_id.node_id == metrics.vote.leader_id.node_id
                && applied.leader_id.term == metrics.vote.leader_id.term
        })
}
