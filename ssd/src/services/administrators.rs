//! Administrators who join, are listed, changed and removed; what administrators and strangers say about them.

use std::collections::BTreeSet;
use std::time::Duration;

use dsi_proto::pki::{self, Identity, PkiError};
use dsi_proto::token::TokenSecret;
use dsi_proto::v1::{self, JoinAdministratorRequest, JoinAdministratorResponse};
use sha2::{Digest as _, Sha256};
use tonic::Status;
use zeroize::Zeroizing;

use super::admin::AdminService;
use super::enrolment::EnrolmentService;
use super::gate::Acting;
use super::{status_of, status_of_rejection};
use crate::journal::hex;
use crate::leadership;
use crate::roles::{Role, named};
use crate::state::administrators::{AdministratorsCommand, AdministratorsRejection};
use crate::state::{Command, Rejection};

fn invalid(message: impl ToString) -> Status {
    Status::invalid_argument(message.to_string())
}

fn refused(rejection: AdministratorsRejection) -> Status {
    status_of_rejection(&Rejection::Administrators(rejection))
}

fn roles(names: &[String]) -> Result<BTreeSet<Role>, Status> {
    match names {
        [] => Err(invalid("an administrator needs at least one role")),
        names => names
            .iter()
            .map(|name| name.parse().map_err(invalid))
            .collect(),
    }
}

impl EnrolmentService {
    /// Makes somebody an administrator. His key has never been here.
    pub(super) async fn admit_administrator(
        &self,
        from: String,
        request: JoinAdministratorRequest,
    ) -> Result<JoinAdministratorResponse, Status> {
        leadership::require(&self.store.standing())?;
        let JoinAdministratorRequest {
            token,
            name,
            csr_der,
        } = request;
        pki::check_name(&name).map_err(invalid)?;
        let now_unix_ms = self.clock.unix_ms();
        let token = Zeroizing::new(token);
        let secret: Result<TokenSecret, _> = token.parse();
        let unknown = |_| refused(AdministratorsRejection::TokenUnknown { name: name.clone() });
        let hash: [u8; 32] = Sha256::digest(secret.map_err(unknown)?.as_bytes()).into();
        let (cluster, roles) = {
            let state = self.store.state();
            let roles = state
                .administrators()
                .check_token(&name, &hash, now_unix_ms);
            (state.cluster().clone(), named(roles.map_err(refused)?))
        };
        let identity = Identity {
            cluster: cluster.uuid,
            role: pki::Role::Administrator { name: name.clone() },
        };
        let issued = self.ca.borrow().issuer().issue_client_by_request(
            &identity,
            &name,
            &csr_der,
            self.clock.now(),
            pki::LEAF_VALIDITY,
        );
        let certificate_der = issued.map_err(|error| match error {
            PkiError::Request(_) | PkiError::RequestKey => invalid(error),
            other => Status::internal(other.to_string()),
        })?;
        let key = pki::key_sha256(&certificate_der);
        let key = key.map_err(|error| Status::internal(error.to_string()))?;
        let act = self.joining("JoinAdministrator", &name, from, &certificate_der);
        let command = act.saying("roles", roles).command(
            None,
            Command::Administrators(AdministratorsCommand::Join {
                name: name.clone(),
                hash,
                key: hex(&key),
                now_unix_ms,
            }),
        );
        // The certificate leaves this machine only if the token could be spent for it.
        let joined = self.store.propose(command, None).await;
        joined.map_err(|error| status_of(&error))?;
        tracing::info!(administrator = name, "administrator joined");
        Ok(JoinAdministratorResponse {
            certificate_der,
            cluster_uuid: cluster.uuid.as_bytes().to_vec(),
            cluster_name: cluster.name,
        })
    }
}

impl AdminService {
    /// Lets somebody become an administrator.
    pub(super) async fn administrator_token(
        &self,
        administrator: String,
        act: Acting,
        request: v1::CreateAdministratorTokenRequest,
        ttl: Duration,
    ) -> Result<v1::CreateAdministratorTokenResponse, Status> {
        let name = request.name;
        pki::check_name(&name).map_err(invalid)?;
        let roles = roles(&request.roles)?;
        let secret = TokenSecret::generate();
        let now_unix_ms = self.context.clock.unix_ms();
        let ttl = i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX);
        let expires_unix_ms = now_unix_ms.saturating_add(ttl);
        let command = AdministratorsCommand::CreateToken {
            name: name.clone(),
            roles,
            hash: Sha256::digest(secret.as_bytes()).into(),
            expires_unix_ms,
            created_by: administrator.clone(),
            now_unix_ms,
        };
        self.administer(&act, command).await?;
        tracing::info!(administrator, name, "token for an administrator made");
        Ok(v1::CreateAdministratorTokenResponse {
            token: secret.to_text().to_string(),
            expires_unix_ms,
            ca_der: self.ca.borrow().credentials.roots_der.clone(),
        })
    }

    /// The administrators as they are shown.
    pub(super) fn administrator_list(&self) -> Vec<v1::Administrator> {
        let state = self.context.store.state();
        let members = state.administrators().members().iter();
        let info = |(name, one): (&String, &crate::state::administrators::Administrator)| {
            v1::Administrator {
                name: name.clone(),
                roles: one.roles.iter().map(ToString::to_string).collect(),
                key: one.key.clone(),
                since_unix_ms: one.since_unix_ms,
            }
        };
        members.map(info).collect()
    }

    /// Says what one may do from now on.
    pub(super) async fn change_roles(
        &self,
        administrator: String,
        act: Acting,
        request: v1::SetRolesRequest,
    ) -> Result<(), Status> {
        let roles = roles(&request.roles)?;
        let name = request.name;
        tracing::info!(
            administrator,
            name,
            roles = named(&roles),
            "roles are to change"
        );
        let command = AdministratorsCommand::SetRoles { name, roles };
        self.administer(&act, command).await
    }

    /// Has one be none any more. His streams end by themselves.
    pub(super) async fn expel_administrator(
        &self,
        administrator: String,
        act: Acting,
        name: String,
    ) -> Result<(), Status> {
        let command = AdministratorsCommand::Remove { name: name.clone() };
        self.administer(&act, command).await?;
        tracing::info!(administrator, name, "administrator removed");
        Ok(())
    }

    /// Another certificate for the key by which the cluster knows an administrator.
    pub(super) async fn another_certificate(
        &self,
        administrator: String,
        act: Acting,
        former: &[u8],
    ) -> Result<Vec<u8>, Status> {
        let now = self.context.clock.now();
        let ca = self.ca.borrow().clone();
        let renewed = ca
            .issuer()
            .renew_administrator(former, &ca.credentials.roots_der, now);
        let renewed = renewed.map_err(|error| Status::internal(error.to_string()))?;
        let command = act.command(Command::Nothing);
        let noted = self.context.store.propose(command, None).await;
        noted.map_err(|error| status_of(&error))?;
        tracing::info!(administrator, "the administrator's certificate was renewed");
        Ok(renewed)
    }

    async fn administer(&self, act: &Acting, command: AdministratorsCommand) -> Result<(), Status> {
        let command = act.command(Command::Administrators(command));
        let done = self.context.store.propose(command, None).await;
        done.map(|_| ()).map_err(|error| status_of(&error))
    }
}
