//! An arbiter's brief leadership.
//!
//! When the leader is lost and the remaining server lacks entries that the arbiter has, the arbiter leads for as long
//! as it takes to hand them over. The server then takes the leadership at once ([`take_over`]).

use std::io;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use tokio::time::sleep;

use super::storage::RaftStorage;
use crate::store::disk::Disk;
use crate::store::log::types::{Metrics, Raft, Snapshot, Types, Vote};

/// How many elections a server starts to take the leadership from an arbiter.
const TRIES: usize = 5;

/// Stores a snapshot on an arbiter. If the arbiter has the log entries that the snapshot includes, the snapshot
/// replaces them. Otherwise the log continues from the snapshot.
pub async fn take_state(
    storage: &RaftStorage,
    raft: &Raft,
    vote: Vote,
    snapshot: Snapshot,
) -> io::Result<Vote> {
    let stopped = io::Error::other::<Fatal<Types>>;
    let committed = raft.with_raft_state(|state| state.local_committed().copied());
    let last = snapshot.meta.last_log_id;
    if last > committed.await.map_err(stopped)? {
        let installed = raft.install_full_snapshot(vote, snapshot.into()).await;
        return Ok(installed.map_err(stopped)?.vote);
    }
    // The stored snapshot must not be ahead of the applied entries, or openraft would install it at the next start.
    let mut metrics = raft.metrics();
    let applied = metrics.wait_until(|it| it.last_applied >= last).await;
    applied.map_err(io::Error::other)?;
    let keep = move |disk: &Disk| disk.keep_state(&snapshot.meta, snapshot.state, false);
    storage.on_disk(keep).await?;
    // Make openraft aware of the snapshot, so that it purges the log entries that the snapshot includes.
    raft.trigger().snapshot().await.map_err(stopped)?;
    Ok(metrics.borrow_watched().vote)
}

/// Starts an election whenever an arbiter is the leader and this server has caught up with it.
pub async fn take_over(raft: Raft) {
    let mut metrics = raft.metrics();
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    loop {
        if has_all_of_an_arbiter(&metrics.borrow_and_update()) {
            tracing::info!("caught up with the arbiter; starting an election to become the leader");
            // A newly elected arbiter does not yield at once. Retries are limited, because other servers may start
            // elections too.
            for _ in 0..TRIES {
                if raft.trigger().elect(false).await.is_err() {
                    return;
                }
                sleep(lease).await;
                if metrics.borrow_watched().current_leader.is_some() {
                    break;
                }
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Whether an arbiter leads and this server has its whole log. A leader's first entry follows all earlier ones, and an
/// arbiter writes no others.
fn has_all_of_an_arbiter(metrics: &Metrics) -> bool {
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
