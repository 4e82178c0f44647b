//! The `HistoryPeers` gRPC service, from which the other servers copy the history.

use dsi_api::peers::history_peers_server::HistoryPeers;
use dsi_api::peers::{PullRequest, PullResponse};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::authz::extension;
use crate::context::Context;
use crate::store::CallingServer;

/// Serves the history to the cluster's current servers. An arbiter must not read the history.
pub struct HistoryPeersService {
    pub(crate) context: Context,
    pub(crate) shutdown: CancellationToken,
}

#[tonic::async_trait]
impl HistoryPeers for HistoryPeersService {
    async fn pull(&self, request: Request<PullRequest>) -> Result<Response<PullResponse>, Status> {
        let CallingServer { name, arbiter } = extension(&request)?;
        let is_server = {
            let state = self.context.store.state();
            let known = state.servers().named(&name);
            !arbiter && known.is_some_and(|(_, server)| !server.arbiter)
        };
        if !is_server {
            return Err(Status::permission_denied(format!(
                "`{name}` is not a server of this cluster"
            )));
        }
        tokio::select! {
            response = self.context.history.serve_pull(request.into_inner()) => {
                response.map(Response::new).map_err(|error| Status::unavailable(error.to_string()))
            }
            () = self.shutdown.cancelled() => Err(Status::unavailable("the server is shutting down")),
        }
    }
}
