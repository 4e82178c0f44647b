//! The store of an arbiter, the third vote beside two servers, and the servers' task that sends it snapshots.
//!
//! An arbiter holds the log and the state encrypted, so that acknowledged commands survive the loss of either server.
//! It applies nothing, and leaves leading to the servers except during a [handover](super::raft::handover).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dsi_transport::tls::ClientConfig;
use openraft::async_runtime::WatchReceiver as _;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use uuid::Uuid;

use super::disk::Disk;
use super::disk::create::InitialState;
use super::interface::{Standing, Store as _};
use super::log::types::Raft;
use super::raft::election::Elections;
use super::raft::group::{self, GroupStore};
use super::raft::network::{CallError, Credentials, Network, Peer};
use super::raft::service::PeersService;
use crate::error::StoreError;
use crate::state::Cluster;
use crate::state::servers::ServerId;

/// How often the leader checks whether the arbiter wants a snapshot. The arbiter asks in each heartbeat response, and
/// keeps asking for a short time after it has received a snapshot.
const LOOK: Duration = Duration::from_secs(3);

/// An arbiter's part of the replicated store: its Raft instance and its database file.
pub struct ArbiterStore {
    pub(crate) disk: Arc<Disk>,
    raft: Raft,
    elections: Arc<Elections>,
    pub(crate) network: Network,
    standing_in: AbortHandle,
}

impl ArbiterStore {
    /// Creates the empty store of an arbiter that has joined. The servers will replicate everything to it, encrypted.
    pub fn create(path: &Path, cluster: &Cluster, id: ServerId) -> Result<(), StoreError> {
        Disk::create(path, cluster, &InitialState::Arbiter(id))
    }

    /// Opens an existing store and starts Raft.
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
        let (raft, elections) = group::take_part(&disk, &network, heartbeat).await?;
        let electing = elections.clone().run(network.clone());
        let checking = super::raft::old_leader::watch(raft.clone(), network.clone());
        let standing_in = tokio::spawn(async move { tokio::join!(electing, checking) });
        Ok(Self {
            disk,
            raft,
            elections,
            network,
            standing_in: standing_in.abort_handle(),
        })
    }

    /// The gRPC service that the servers call.
    pub fn peers(&self) -> PeersService {
        PeersService {
            raft: self.raft.clone(),
            elections: self.elections.clone(),
            disk: self.disk.clone(),
            vitals: self.network.vitals(),
            seal: None,
            certifier: None,
        }
    }

    /// The UUID of the arbiter's cluster.
    pub fn cluster(&self) -> Uuid {
        self.disk.state().read().cluster().uuid
    }

    /// Calls the servers with these credentials from now on.
    pub fn call_with(&self, credentials: Arc<ClientConfig>) {
        self.network.renew(credentials);
    }

    /// The current leader, if this arbiter knows it and it is a server.
    pub fn leader(&self) -> Option<Peer> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader.filter(|id| *id != self.disk.own())?;
        let member = metrics.membership_config.membership().get_node(&id)?;
        Some(self.network.peer(id, member.clone()))
    }

    /// Waits for Raft's main loop to answer; false if it has stopped.
    pub(crate) async fn responds(&self) -> bool {
        self.raft.with_raft_state(|_| ()).await.is_ok()
    }

    /// Returns when the store has failed, for a reason that was logged.
    pub async fn failed(&self) {
        let mut metrics = self.raft.metrics();
        // If the channel of Raft's metrics is closed, Raft has stopped too.
        let _ = metrics
            .wait_until(|metrics| metrics.running_state.is_err())
            .await;
    }

    /// Stops Raft, which releases the database file.
    pub async fn close(&self) {
        self.standing_in.abort();
        // Raft has stopped even if the shutdown returns an error.
        let _ = self.raft.shutdown().await;
    }
}

/// What a server does for an arbiter.
impl GroupStore {
    /// While this server is the leader, sends an arbiter a snapshot whenever the arbiter's log has grown long.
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
                        "snapshot sent to the arbiter, which can now purge its older log entries"
                    ),
                    Err(error) => {
                        tracing::warn!(%error, "failed to send a snapshot to the arbiter")
                    }
                }
            }
            sleep(LOOK).await;
        }
    }

    async fn send_state(&self, id: ServerId) -> Result<(), CallError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let member = metrics.membership_config.membership().get_node(&id);
        let peer = self.network.peer(id, member.cloned().flatten());
        let snapshot = self.raft.get_snapshot().await;
        let snapshot = snapshot.ok().flatten().ok_or(CallError::Unsent)?;
        peer.install(metrics.vote, snapshot.snapshot).await?;
        Ok(())
    }
}
