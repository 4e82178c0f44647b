//! Servers that join, are listed and leave; what administrators and strangers say about them.

use std::time::Duration;

use dsi_proto::address::ServerAddress;
use dsi_proto::pki::{self, Identity, PkiError, Role};
use dsi_proto::token::TokenSecret;
use dsi_proto::v1::{self, FindLeaderResponse, JoinServerRequest, JoinServerResponse};
use sha2::{Digest as _, Sha256};
use tonic::Status;
use zeroize::Zeroizing;

use super::admin::AdminService;
use super::enrolment::EnrolmentService;
use super::gate::Acting;
use super::{status_of, status_of_rejection};
use crate::leadership;
use crate::state::servers::{NewToken, ServersCommand, ServersRejection};
use crate::state::{Command, Outcome, Rejection};
use crate::store::{ServerStatus, Standing};

/// Most servers that a cluster may have; more votes make it slower, not safer.
const MAX_SERVERS: usize = 9;

fn invalid(message: impl ToString) -> Status {
    Status::invalid_argument(message.to_string())
}

fn refused(rejection: ServersRejection) -> Status {
    status_of_rejection(&Rejection::Servers(rejection))
}

impl EnrolmentService {
    /// Whether this server leads, and where the others are.
    pub(super) async fn leader(&self) -> FindLeaderResponse {
        let leads = self.store.confirm().await;
        let leader = match &*self.store.standing().borrow() {
            Standing::Follows(Some(leader)) => leader.to_string(),
            _ => String::new(),
        };
        let state = self.store.state();
        let servers = state.servers().addresses();
        FindLeaderResponse {
            leads,
            leader,
            servers: servers.map(ToString::to_string).collect(),
        }
    }

    /// Makes a server a member, and gives it all that a server has; an arbiter gets no key but its own.
    pub(super) async fn admit_server(
        &self,
        from: String,
        request: JoinServerRequest,
    ) -> Result<JoinServerResponse, Status> {
        leadership::require(&self.store.standing())?;
        let JoinServerRequest {
            token,
            name,
            csr_der,
            address,
        } = request;
        pki::check_name(&name).map_err(invalid)?;
        let address: ServerAddress = address.parse().map_err(invalid)?;
        let now_unix_ms = self.clock.unix_ms();
        let token = Zeroizing::new(token);
        let secret: Result<TokenSecret, _> = token.parse();
        let secret =
            secret.map_err(|_| refused(ServersRejection::TokenUnknown { name: name.clone() }))?;
        let hash: [u8; 32] = Sha256::digest(secret.as_bytes()).into();
        let (arbiter, cluster) = {
            let state = self.store.state();
            let arbiter = state.servers().check_token(&name, &hash, now_unix_ms);
            (arbiter.map_err(refused)?, state.cluster().clone())
        };
        let name_in_role = name.clone();
        let identity = Identity {
            cluster: cluster.uuid,
            role: match arbiter {
                true => Role::Arbiter { name: name_in_role },
                false => Role::Server { name: name_in_role },
            },
        };
        let hosts = [address.host().to_owned()];
        let now = self.clock.now();
        let issued = self
            .ca
            .borrow()
            .issuer()
            .issue_server_by_request(&identity, &hosts, &csr_der, now);
        let certificate_der = issued.map_err(|error| match error {
            PkiError::Request(_) | PkiError::RequestKey => invalid(error),
            other => Status::internal(other.to_string()),
        })?;
        let act = self.joining("JoinServer", &name, from, &certificate_der);
        let act = act.saying("address", &address);
        let command = act.command(
            None,
            Command::Servers(ServersCommand::Join {
                name: name.clone(),
                hash,
                address,
                now_unix_ms,
            }),
        );
        // Nothing leaves this machine before the token is spent.
        let outcome = self.store.propose(command, None).await;
        let Outcome::ServerJoined { id } = outcome.map_err(|error| status_of(&error))? else {
            return Err(Status::internal("the store has done something else"));
        };
        tracing::info!(server = name, id, arbiter, "server joined");
        let ca = self.ca.borrow().clone();
        let ca_key = (!arbiter).then(|| ca.founding.key().to_pem());
        Ok(JoinServerResponse {
            id,
            certificate_der,
            ca_der: ca.founding.certificate_der().to_vec(),
            roots_der: ca.credentials.roots_der.clone(),
            ca_key_pem: ca_key.map_or_else(Vec::new, |pem| pem.as_bytes().to_vec()),
            anchor_der: cluster.anchor_der,
            cluster_uuid: cluster.uuid.as_bytes().to_vec(),
            cluster_name: cluster.name,
        })
    }
}

impl AdminService {
    /// Lets a server join.
    pub(super) async fn server_token(
        &self,
        administrator: String,
        act: Acting,
        request: v1::CreateServerTokenRequest,
        ttl: Duration,
    ) -> Result<v1::CreateServerTokenResponse, Status> {
        let name = request.name;
        pki::check_name(&name).map_err(invalid)?;
        let store = &self.context.store;
        if store.state().servers().members().len() >= MAX_SERVERS {
            return Err(Status::resource_exhausted(format!(
                "the cluster has {MAX_SERVERS} servers already, and more make it slower, not safer"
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
        let made = store.propose(act.command(command), None).await;
        made.map_err(|error| status_of(&error))?;
        tracing::info!(administrator, server = name, "token for a server made");
        Ok(v1::CreateServerTokenResponse {
            token: secret.to_text().to_string(),
            expires_unix_ms,
            ca_der: self.ca.borrow().credentials.roots_der.clone(),
            arbiter: request.arbiter,
        })
    }

    /// The servers as administrators see them.
    pub(super) fn server_list(&self) -> Vec<v1::ServerInfo> {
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
        servers.map(info).collect()
    }

    /// Takes a server out.
    pub(super) async fn expel_server(
        &self,
        administrator: String,
        act: Acting,
        name: String,
    ) -> Result<(), Status> {
        let store = &self.context.store;
        let servers = store.servers();
        let is_it = |status: &&ServerStatus| status.server.name == name;
        // An arbiter can always go, and cannot go on alone.
        let (it, others): (Vec<_>, Vec<_>) = servers
            .iter()
            .filter(|status| !status.server.arbiter)
            .partition(is_it);
        if !it.is_empty() && !others.is_empty() && !others.iter().any(|one| one.is_ready()) {
            return Err(Status::failed_precondition(format!(
                "`{name}` is the only server that answers and has all that the cluster has decided; `dsictl server ls` \
                 tells when another one does"
            )));
        }
        let id = servers.iter().find(is_it).map(|status| status.id);
        let command = Command::Servers(ServersCommand::Remove { name: name.clone() });
        let removed = store.propose(act.command(command), None).await;
        removed.map_err(|error| status_of(&error))?;
        tracing::info!(administrator, server = name, "server taken out");
        // Who is told that it is done stops it, and its vote must not be needed any more.
        match id {
            Some(id) if !store.parted_from(id).await => Err(Status::deadline_exceeded(format!(
                "`{name}` is no server of the cluster any more, but its vote could not be handed on yet: most of the servers \
                 that vote have to answer; leave it running until `dsictl server ls` shows one that leads and an odd number of \
                 votes"
            ))),
            _ => Ok(()),
        }
    }
}
