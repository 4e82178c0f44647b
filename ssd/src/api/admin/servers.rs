//! Creates join tokens for servers, and lists and removes servers.

use dsi_api::v1;
use dsi_enrolment::token::TokenSecret;
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

use super::service::AdminService;
use super::tokens::{MAX_SERVER_TTL, life_of_token};
use crate::api::authz::AdminAction;
use crate::api::status::invalid;
use crate::state::Command;
use crate::state::servers::{NewToken, ServersCommand};
use crate::store::ServerStatus;

/// The maximum number of servers in a cluster. More voters make it slower, not safer.
const MAX_SERVERS: usize = 9;

impl AdminService {
    pub(super) async fn handle_create_server_token(
        &self,
        request: Request<v1::CreateServerTokenRequest>,
    ) -> Result<Response<v1::CreateServerTokenResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let request = request.into_inner();
        let act = act.with_argument("name", &request.name);
        let ttl = life_of_token(request.ttl_seconds, MAX_SERVER_TTL)?;
        let name = request.name;
        dsi_pki::check_name(&name).map_err(invalid)?;
        let store = &self.context.store;
        if store.state().servers().members().len() >= MAX_SERVERS {
            return Err(Status::resource_exhausted(format!(
                "the cluster already has the maximum of {MAX_SERVERS} servers; more would make it slower, not safer"
            )));
        }
        let secret = TokenSecret::generate();
        let now_unix_ms = self.context.clock.unix_ms();
        let ttl = i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX);
        let expires_unix_ms = now_unix_ms.saturating_add(ttl);
        let token = NewToken {
            name: name.clone(),
            hash: Sha256::digest(secret.as_bytes()).into(),
            expires_unix_ms,
            created_by: administrator.clone(),
            now_unix_ms,
        };
        let command = Command::Servers(match request.arbiter {
            true => ServersCommand::CreateArbiterToken(token),
            false => ServersCommand::CreateToken(token),
        });
        store.propose(act.command(command), None).await?;
        tracing::info!(administrator, server = name, "server token created");
        Ok(Response::new(v1::CreateServerTokenResponse {
            token: secret.to_text().to_string(),
            expires_unix_ms,
            ca_der: self.ca.borrow().credentials.roots_der.clone(),
            arbiter: request.arbiter,
        }))
    }

    pub(super) fn handle_list_servers(&self) -> Result<Response<v1::ListServersResponse>, Status> {
        let servers = self.context.store.servers().into_iter();
        let info = |status: ServerStatus| v1::ServerInfo {
            name: status.server.name,
            address: status.server.address.to_string(),
            leads: status.leads,
            votes: status.votes,
            away: status.away,
            behind: status.behind,
            empty: status.empty,
            arbiter: status.server.arbiter,
        };
        let servers = servers.map(info).collect();
        Ok(Response::new(v1::ListServersResponse { servers }))
    }

    pub(super) async fn handle_remove_server(
        &self,
        request: Request<v1::RemoveServerRequest>,
    ) -> Result<Response<v1::RemoveServerResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let name = request.into_inner().name;
        let act = act.with_argument("name", &name);
        let store = &self.context.store;
        let servers = store.servers();
        let is_it = |status: &&ServerStatus| status.server.name == name;
        // An arbiter can always be removed, and does not count as a remaining server.
        let (it, others): (Vec<_>, Vec<_>) = servers
            .iter()
            .filter(|status| !status.server.arbiter)
            .partition(is_it);
        if !it.is_empty() && !others.is_empty() && !others.iter().any(|one| one.is_ready()) {
            return Err(Status::failed_precondition(format!(
                "`{name}` is the only server that is reachable and up to date; wait until `dsictl server ls` shows \
                 another one"
            )));
        }
        let command = Command::Servers(ServersCommand::Remove { name: name.clone() });
        store.propose(act.command(command), None).await?;
        tracing::info!(administrator, server = name, "server removed");
        // Wait until the removed server's vote is no longer needed, because the administrator stops it once this call
        // returns. Check all removed ids, since a repeated request can no longer find the id by name.
        let removed = store.state().servers().removed();
        for id in removed {
            if !store.await_removal(id).await {
                return Err(Status::deadline_exceeded(format!(
                    "server `{name}` was removed, but its vote has not been transferred yet, which requires a \
                     reachable majority of the voters; leave it running until `dsictl server ls` shows a leader and \
                     an odd number of voters"
                )));
            }
        }
        Ok(Response::new(v1::RemoveServerResponse {}))
    }
}
