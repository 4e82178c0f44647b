//! Copies the history from each of the other servers, whether or not this one is the leader.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::peers::history_peers_client::HistoryPeersClient;
use tokio::task::JoinSet;
use tonic::Status;

use crate::history::{History, Progress, RETRY};
use crate::state::servers::Server;
use crate::store::{GroupStore, MAX_FROM_SERVER, Store as _};

/// How long one pull of another server's history may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Keeps one task that copies the history running for each other server that is not an arbiter.
pub async fn keep(store: Arc<GroupStore>, history: History) {
    let mut revisions = store.revisions();
    let (mut current, mut tasks) = (Vec::new(), JoinSet::new());
    loop {
        revisions.mark_unchanged();
        let servers = store.other_servers();
        if servers != current {
            tasks.shutdown().await;
            for server in &servers {
                tasks.spawn(copy(store.clone(), server.clone(), history.clone()));
            }
            current = servers;
        }
        if revisions.changed().await.is_err() {
            return;
        }
    }
}

async fn copy(store: Arc<GroupStore>, server: Server, history: History) {
    let mut progress = Progress::default();
    loop {
        let Err(status) = pull(&store, &server, &history, &mut progress).await;
        tracing::debug!(server = server.name, %status, "cannot copy the history");
        tokio::time::sleep(RETRY).await;
    }
}

/// Pulls a server's history until something fails. Uses its own connection, so as not to delay Raft's heartbeats.
async fn pull(
    store: &GroupStore,
    server: &Server,
    history: &History,
    progress: &mut Progress,
) -> Result<std::convert::Infallible, Status> {
    let channel = store.connect(server).map_err(Status::unavailable)?;
    let mut client = HistoryPeersClient::new(channel).max_decoding_message_size(MAX_FROM_SERVER);
    let local = |error| Status::internal(format!("{error}"));
    loop {
        let request = history.pull_request(progress).await.map_err(local)?;
        let response = tokio::time::timeout(TIMEOUT, client.pull(request)).await;
        let response = response.map_err(|_| Status::deadline_exceeded("no response"))??;
        let stored = history.store_pulled(response.into_inner(), progress).await;
        stored.map_err(local)?;
    }
}
