//! The store of an arbiter: the third vote beside two servers. It has the log and the state ([`super::kept`]), so that what was
//! acknowledged outlives either server, and applies nothing.
//!
//! It leaves it to the servers to lead. When the leader is lost and the server that is left lacks what the arbiter has, it leads for as
//! long as it takes to hand that over ([`stand_in`]), and the server takes the lead from it at once ([`relieve`]).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dsi_proto::tls::ClientConfig;
use openraft::error::Fatal;
use openraft::{AsyncRuntime as _, RaftMetrics, RaftTypeConfig, ServerState, Snapshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::disk::{Beginning, Disk};
use super::group::{self, GroupStore};
use super::peers::{CallError, Credentials, Network, Peer, PeersService};
use super::raft::Storage;
use super::wire::{Member, Types, Vote};
use super::{Standing, Store as _, StoreError};
use crate::state::Cluster;
use crate::state::servers::ServerId;

type Raft = openraft::Raft<Types>;
type Runtime = <Types as RaftTypeConfig>::AsyncRuntime;

/// An arbiter wants to lead when it has missed so many signs of life. The servers do after six at most.
const SILENCE: u32 = 8;

/// A server that takes the lead from an arbiter tries it so often.
const TRIES: usize = 5;

/// How long it waits for votes.
const TRY: Duration = Duration::from_secs(2);

/// How often a server looks whether the arbiter wants the state. It says so at each sign of life, also for some time after it has got it.
const LOOK: Duration = Duration::from_secs(3);

/// A store that an arbiter shares with the servers.
pub struct ArbiterStore {
    disk: Arc<Disk>,
    raft: Raft,
    network: Network,
    standing_in: AbortHandle,
}

impl ArbiterStore {
    /// Makes the store of an arbiter that has joined. The servers will tell it everything, sealed.
    pub fn create(path: &Path, cluster: &Cluster, id: ServerId) -> Result<(), StoreError> {
        Disk::create(path, cluster, &Beginning::Arbiter(id))
    }

    /// Opens an existing store and takes part in the group.
    pub async fn open(
        path: &Path,
        tls: Arc<ClientConfig>,
        heartbeat: Duration,
    ) -> Result<Self, StoreError> {
        let disk = Arc::new(Disk::open(path, None)?);
        if !disk.is_arbiters() {
            return Err(StoreError::NoArbiter {
                path: path.to_owned(),
            });
        }
        let network = Network::new(Some(Credentials {
            tls,
            seal: None,
            heartbeat,
        }));
        let raft = group::take_part(&disk, &network, heartbeat).await?;
        let standing_in = tokio::spawn(stand_in(raft.clone(), heartbeat * SILENCE));
        Ok(Self {
            disk,
            raft,
            network,
            standing_in: standing_in.abort_handle(),
        })
    }

    /// The service for the servers.
    pub fn peers(&self) -> PeersService {
        PeersService {
            raft: self.raft.clone(),
            disk: self.disk.clone(),
            seal: None,
            certifier: None,
        }
    }

    /// The cluster that it belongs to.
    pub fn cluster(&self) -> Uuid {
        self.disk.state().read().cluster().uuid
    }

    /// Calls the servers with these credentials from now on.
    pub fn call_with(&self, credentials: Arc<ClientConfig>) {
        self.network.renew(credentials);
    }

    /// The server that leads, as far as this arbiter knows.
    pub fn leader(&self) -> Option<Peer> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let id = metrics.current_leader.filter(|id| *id != self.disk.own())?;
        let member = metrics.membership_config.membership().get_node(&id)?;
        Some(self.network.peer(id, member.clone()))
    }

    /// Returns when the store has failed, for a reason that was logged.
    pub async fn failed(&self) {
        let mut metrics = self.raft.metrics();
        // If nobody tells any more, it has stopped.
        let _ = metrics
            .wait_for(|metrics| metrics.running_state.is_err())
            .await;
    }

    /// Lets go of the file.
    pub async fn close(&self) {
        self.standing_in.abort();
        // It is over in either case.
        let _ = self.raft.shutdown().await;
    }
}

/// What a server does for an arbiter.
impl GroupStore {
    /// Sends an arbiter the state when its log has become long, whenever this server leads.
    pub async fn keep_arbiter(&self) {
        let mut standing = self.standing();
        while standing
            .wait_for(|standing| *standing == Standing::Leads)
            .await
            .is_ok()
        {
            if let Some(id) = self.network.wanting_state() {
                match self.send_state(id).await {
                    Ok(()) => tracing::info!(
                        "the arbiter has got the state, and can forget the log before it"
                    ),
                    Err(error) => tracing::warn!(%error, "the arbiter did not get the state"),
                }
            }
            sleep(LOOK).await;
        }
    }

    async fn send_state(&self, id: ServerId) -> Result<(), CallError> {
        let metrics = self.raft.metrics().borrow().clone();
        let member = metrics.membership_config.membership().get_node(&id);
        let peer = self.network.peer(id, member.cloned().flatten());
        let snapshot = self.raft.get_snapshot().await;
        let snapshot = snapshot.ok().flatten().ok_or(CallError::Unsent)?;
        peer.install(metrics.vote, snapshot).await?;
        Ok(())
    }
}

/// Has an arbiter want to lead only when nobody does for so long, though every server would have tried: the one that is left lacks what
/// the arbiter has, or does not even know that it votes.
pub async fn stand_in(raft: Raft, silence: Duration) {
    loop {
        // Whoever leads, or is elected, is heard here.
        let heard = raft
            .with_raft_state(|state| state.vote_last_modified())
            .await;
        let Ok(heard) = heard else {
            return;
        };
        let silent = heard.is_none_or(|heard| heard.elapsed() > silence);
        raft.runtime_config().elect(silent);
        Runtime::sleep_until(Instant::now() + silence / 8).await;
    }
}

/// Takes a state that a server has sent: in the place of the entries before it if this arbiter has them, otherwise to go on from there.
pub async fn take_state(
    storage: &Storage,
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
    loop {
        if has_all_of_an_arbiter(&metrics.borrow_and_update()) {
            tracing::info!(
                "this server has got from the arbiter what it lacked, and wants to lead"
            );
            // An arbiter that has just begun to lead does not let go at once. Not for ever: others may want to as well.
            for _ in 0..TRIES {
                if raft.trigger().elect().await.is_err() {
                    return;
                }
                Runtime::sleep_until(Instant::now() + TRY).await;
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
