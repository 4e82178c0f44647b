//! The `Identities` gRPC service: administrators list and rotate the zones' roots.

use dsi_api::v1::{self, identities_server::Identities};
use dsi_pki::PkiError;
use tonic::{Request, Response, Status};

use super::authz::AdminAction;
use crate::config::identity::IdentitySettings;
use crate::context::Context;
use crate::distribution::format_check::listed;
use crate::identity::zone_roots;
use crate::state::Command;
use crate::state::identities::{self, IdentityCommand};

/// The `Identities` gRPC service.
pub struct IdentityService {
    /// The server's shared handles.
    pub context: Context,
    /// The lifetime of the zones' new root CAs.
    pub settings: IdentitySettings,
}

/// Signs or generates keys outside the threads that serve requests.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PkiError> + Send + 'static,
) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| Status::internal(error.to_string()))?;
    done.map_err(|error| Status::internal(error.to_string()))
}

impl IdentityService {
    /// The cluster's name and its zones' identities.
    fn current(&self) -> (String, identities::Identities) {
        let state = self.context.store.state();
        (state.cluster().name.clone(), state.identities().clone())
    }
}

#[tonic::async_trait]
impl Identities for IdentityService {
    async fn list_identities(
        &self,
        _: Request<v1::ListIdentitiesRequest>,
    ) -> Result<Response<v1::ListIdentitiesResponse>, Status> {
        let ((cluster, current), now) = (self.current(), self.context.clock.now());
        let further = self.context.store.state().further_token_keys();
        let identities = compute(move || {
            let zones = current.zones.iter().map(|(scid, zone)| {
                let rotation = match (&zone.other, zone.has_next_root()) {
                    (None, _) => "",
                    (_, true) => "trusting",
                    (_, false) => "issuing",
                };
                Ok(v1::ZoneIdentity {
                    domain: Some(zone_roots::describe(
                        &cluster,
                        (*scid, zone),
                        &further,
                        now,
                    )?),
                    zone: zone.name.clone(),
                    rotation: rotation.to_owned(),
                })
            });
            zones.collect()
        });
        let identities = identities.await?;
        Ok(Response::new(v1::ListIdentitiesResponse { identities }))
    }

    async fn rotate_identities(
        &self,
        request: Request<v1::RotateIdentitiesRequest>,
    ) -> Result<Response<v1::RotateIdentitiesResponse>, Status> {
        let (_, action) = AdminAction::of(&request)?;
        if action.is_done() {
            return Ok(Response::new(v1::RotateIdentitiesResponse {}));
        }
        let v1::RotateIdentitiesRequest { mut scids, now } = request.into_inner();
        let (cluster, identities::Identities { mut zones, .. }) = self.current();
        scids.sort_unstable();
        if let Some(scid) = scids.iter().find(|scid| !zones.contains_key(scid)) {
            return Err(Status::not_found(format!(
                "ScID {scid} has no identity; see `dsictl identity list`"
            )));
        }
        zones.retain(|scid, _| scids.is_empty() || scids.binary_search(scid).is_ok());
        let names: Vec<_> = zones.values().map(|zone| zone.name.clone()).collect();
        let named = match scids.is_empty() {
            true => "*".to_owned(),
            false => listed(&names, "`dsictl identity list`"),
        };
        let action = action
            .with_argument("zones", named)
            .with_argument("now", now);
        if zones.is_empty() {
            return Err(Status::failed_precondition(
                "no zone has an identity; declare a <zone> in the policy",
            ));
        }
        let issuing = zones.values();
        let issuing = issuing.filter(|zone| zone.other.is_some() && !zone.has_next_root());
        let issuing: Vec<_> = issuing.map(|zone| zone.name.clone()).collect();
        if !now && !issuing.is_empty() {
            return Err(Status::failed_precondition(format!(
                "no rotation was started, because the previous one is in its step `issuing` for {}; wait until it ends, \
                 or replace the roots at once with --now",
                listed(&issuing, "`dsictl identity list`")
            )));
        }
        let (time, lifetime) = (self.context.clock.now(), self.settings.root_lifetime);
        let zones = zones.into_keys().zip(names);
        let roots = compute(move || zone_roots::create(&cluster, zones, time, lifetime)).await?;
        let command = Command::Identity(match now {
            true => IdentityCommand::Replace(roots),
            false => IdentityCommand::Rotate(roots),
        });
        self.context
            .store
            .propose(action.command(command), None)
            .await?;
        Ok(Response::new(v1::RotateIdentitiesResponse {}))
    }
}
