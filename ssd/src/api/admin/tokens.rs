//! Creates the nodes' join tokens, and bounds the lifetime of every kind of token.

use std::time::Duration;

use dsi_api::v1;
use dsi_enrolment::token::TokenSecret;
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::api::join_requirements;
use crate::api::status::unexpected;
use crate::state::{Command, Outcome};

/// The default lifetime of a token.
const DEFAULT_TTL: Duration = Duration::from_secs(60 * 60);

/// The maximum lifetime of a node's join token.
const MAX_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The maximum lifetime of a server's token, which gives access to the CA key, and of an administrator's token.
pub(super) const MAX_SERVER_TTL: Duration = Duration::from_secs(24 * 60 * 60);

impl AdminService {
    /// Makes a command release the SnIDs of the unused tokens that it drops.
    pub(super) fn releasing_snids(&self, command: Command) -> Command {
        if self.context.store.state().abandons_snids(&command) {
            return Command::ReleasingSnIds(Box::new(command));
        }
        command
    }

    pub(super) async fn handle_create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Result<Response<v1::CreateJoinTokenResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::CreateJoinTokenRequest {
            name,
            snid,
            ttl_seconds,
            again,
            approval,
            demands,
        } = request.into_inner();
        let (demands, mut act) = join_requirements::read(
            demands.unwrap_or_default(),
            act.with_argument("name", &name),
        )?;
        if again {
            if !demands.addresses.is_empty() {
                return Err(Status::invalid_argument(
                    "cannot set addresses when re-enrolling a node: it keeps its current ones",
                ));
            }
            act = act.with_argument("again", again);
        }
        if approval {
            act = act.with_argument("approval", approval);
        }
        dsi_pki::check_name(&name).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let ttl = life_of_token(ttl_seconds, MAX_TTL)?;
        let secret = TokenSecret::generate();
        let now_unix_ms = self.context.clock.unix_ms();
        let expires_unix_ms =
            now_unix_ms.saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        let command = act.command(self.releasing_snids(Command::CreateToken {
            name: name.clone(),
            snid: (snid != 0).then_some(snid),
            hash: Sha256::digest(secret.as_bytes()).into(),
            expires_unix_ms,
            created_by: administrator.clone(),
            again,
            approval,
            demands,
            now_unix_ms,
        }));
        match self.context.store.propose(command, None).await? {
            Outcome::TokenCreated { snid } => {
                tracing::info!(administrator, node = name, snid, "join token created");
                Ok(Response::new(v1::CreateJoinTokenResponse {
                    token: secret.to_text().to_string(),
                    snid,
                    expires_unix_ms,
                    ca_der: self.ca.borrow().credentials.roots_der.clone(),
                    takes_demands: true,
                }))
            }
            other => Err(unexpected(&other)),
        }
    }
}

/// The lifetime of a token: the default if `seconds` is 0, and an error if it is negative or exceeds `most`.
pub(in crate::api) fn life_of_token(seconds: i64, most: Duration) -> Result<Duration, Status> {
    if seconds == 0 {
        return Ok(DEFAULT_TTL);
    }
    let ttl = u64::try_from(seconds).ok().map(Duration::from_secs);
    ttl.filter(|ttl| *ttl <= most).ok_or_else(|| {
        Status::invalid_argument(format!(
            "the lifetime of this kind of token must be 1 to {} seconds",
            most.as_secs()
        ))
    })
}
