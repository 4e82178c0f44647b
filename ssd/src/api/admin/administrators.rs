//! Creates administrators' tokens, lists and removes administrators, changes their roles, and renews their
//! certificates.

use std::collections::BTreeSet;

use dsi_api::roles::{Role, named};
use dsi_api::v1;
use dsi_enrolment::token::TokenSecret;
use dsi_transport::tls;
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

use super::service::AdminService;
use super::tokens::{MAX_SERVER_TTL, life_of_token};
use crate::api::authz::AdminAction;
use crate::api::status::invalid;
use crate::state::Command;
use crate::state::administrators::AdministratorsCommand;

/// Parses and checks the roles to grant to an administrator, before they reach the Raft log.
fn roles(names: &[String]) -> Result<BTreeSet<Role>, Status> {
    let roles = names.iter().map(|name| name.parse().map_err(invalid));
    let roles: BTreeSet<Role> = roles.collect::<Result<_, _>>()?;
    if roles.is_empty() {
        return Err(invalid("an administrator needs at least one role"));
    }
    Ok(roles)
}

impl AdminService {
    pub(super) async fn handle_create_administrator_token(
        &self,
        request: Request<v1::CreateAdministratorTokenRequest>,
    ) -> Result<Response<v1::CreateAdministratorTokenResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let request = request.into_inner();
        let act = act
            .with_argument("name", &request.name)
            .with_argument("roles", request.roles.join(", "))
            .with_argument("zones", request.zones.join(", "));
        let ttl = life_of_token(request.ttl_seconds, MAX_SERVER_TTL)?;
        let name = request.name;
        dsi_pki::check_name(&name).map_err(invalid)?;
        let roles = roles(&request.roles)?;
        let secret = TokenSecret::generate();
        let now_unix_ms = self.context.clock.unix_ms();
        let ttl = i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX);
        let expires_unix_ms = now_unix_ms.saturating_add(ttl);
        let command = AdministratorsCommand::CreateToken {
            name: name.clone(),
            roles,
            zones: request.zones,
            hash: Sha256::digest(secret.as_bytes()).into(),
            expires_unix_ms,
            created_by: administrator.clone(),
            now_unix_ms,
        };
        self.administer(&act, command).await?;
        tracing::info!(administrator, name, "administrator token created");
        Ok(Response::new(v1::CreateAdministratorTokenResponse {
            token: secret.to_text().to_string(),
            expires_unix_ms,
            ca_der: self.ca.borrow().credentials.roots_der.clone(),
        }))
    }

    pub(super) fn handle_list_administrators(
        &self,
    ) -> Result<Response<v1::ListAdministratorsResponse>, Status> {
        let state = self.context.store.state();
        let members = state.administrators().members().iter();
        let info = |(name, one): (&String, &crate::state::administrators::Administrator)| {
            v1::Administrator {
                name: name.clone(),
                roles: one.roles.iter().map(ToString::to_string).collect(),
                key: one.key.clone(),
                since_unix_ms: one.since_unix_ms,
                zones: one.zones.clone(),
            }
        };
        Ok(Response::new(v1::ListAdministratorsResponse {
            administrators: members.map(info).collect(),
        }))
    }

    pub(super) async fn handle_set_roles(
        &self,
        request: Request<v1::SetRolesRequest>,
    ) -> Result<Response<v1::SetRolesResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let request = request.into_inner();
        let act = act
            .with_argument("name", &request.name)
            .with_argument("roles", request.roles.join(", "))
            .with_argument("zones", request.zones.join(", "))
            .with_argument("all_zones", request.all_zones);
        let roles = roles(&request.roles)?;
        if request.all_zones && !request.zones.is_empty() {
            return Err(invalid("`zones` and `all_zones` exclude each other"));
        }
        let zones = Some(request.zones).filter(|zones| request.all_zones || !zones.is_empty());
        let name = request.name;
        tracing::info!(
            administrator,
            name,
            roles = named(&roles),
            "role change requested"
        );
        let command = AdministratorsCommand::SetRoles {
            name: name.clone(),
            roles,
            zones,
        };
        self.administer(&act, command).await?;
        let state = self.context.store.state();
        let changed = state.administrators().members().get(&name);
        Ok(Response::new(v1::SetRolesResponse {
            zones: changed.map(|found| found.zones.clone()).unwrap_or_default(),
        }))
    }

    /// Their open streams close without further action here.
    pub(super) async fn handle_remove_administrator(
        &self,
        request: Request<v1::RemoveAdministratorRequest>,
    ) -> Result<Response<v1::RemoveAdministratorResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let name = request.into_inner().name;
        let act = act.with_argument("name", &name);
        let command = AdministratorsCommand::Remove { name: name.clone() };
        self.administer(&act, command).await?;
        tracing::info!(administrator, name, "administrator removed");
        Ok(Response::new(v1::RemoveAdministratorResponse {}))
    }

    pub(super) async fn handle_renew_certificate(
        &self,
        request: Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let cluster = self.context.store.state().cluster().uuid;
        let (_, former) = tls::require_administrator(&request, cluster)?;
        let now = self.context.clock.now();
        let ca = self.ca.borrow().clone();
        let renewed = ca
            .issuer()
            .renew_administrator(&former, &ca.credentials.roots_der, now);
        let renewed = renewed.map_err(|error| Status::internal(error.to_string()))?;
        let command = act.command(Command::Nothing);
        self.context.store.propose(command, None).await?;
        self.context.history.note_issued(&renewed);
        tracing::info!(administrator, "administrator certificate renewed");
        Ok(Response::new(v1::RenewCertificateResponse {
            certificate_der: renewed,
        }))
    }

    async fn administer(
        &self,
        act: &AdminAction,
        command: AdministratorsCommand,
    ) -> Result<(), Status> {
        let command = act.command(self.releasing_snids(Command::Administrators(command)));
        self.context.store.propose(command, None).await?;
        Ok(())
    }
}
