//! `Manager.CertifyZones`: issues a node's CAs for the zones that it hosts, and records them before returning them.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::ZoneCa;
use dsi_pki::zone::CaRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use super::identities::compute;
use super::node_certificates::{CallingNode, NodeCertificates};
use super::status::invalid;
use crate::config::identity::IdentitySettings;
use crate::context::Context;
use crate::identity::zone_roots;
use crate::metrics::Metrics;
use crate::state::identities::{Holder, IdentityCommand, NodeCa, Zone};
use crate::state::{Command, Rejection};
use crate::store::ProposeError;

/// A node that has this many zone CAs on record gets only short-lived ones. With the rate limit, this bounds its record
/// and its share of the CRLs.
const MANY: usize = 128;

/// The lifetime of new zone CAs for a node that has [`MANY`] CAs on record.
const SHORT: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest wait for a permit to sign a node's zone CAs. A manager gives up after 60 seconds, and must still be
/// there for the result.
const PATIENCE: Duration = Duration::from_secs(20);

/// Issues the nodes' zone CAs.
pub struct ZoneCas {
    /// The server's shared handles.
    pub context: Context,
    /// Counts the zone CAs that were issued to nodes.
    pub metrics: Arc<Metrics>,
    /// The lifetime and constraints of the nodes' zone CAs.
    pub settings: IdentitySettings,
}

/// Whether the node's newest CAs cover its zones under their issuing roots.
fn is_covered(holder: &Holder, zones: &[(u32, Arc<Zone>)]) -> bool {
    let roots = zones.iter().filter_map(|(_, zone)| zone.root.issues_since);
    let changed = roots.fold(holder.since, u64::max);
    holder.cas.iter().any(|ca| ca.epoch >= changed)
}

/// Waits for a permit to sign zone CAs, or fails after [`PATIENCE`].
async fn signing_permit(limits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Status> {
    let permit = timeout(PATIENCE, limits.clone().acquire_owned()).await;
    permit.ok().and_then(Result::ok).ok_or_else(|| {
        Status::resource_exhausted("the server is busy signing the CAs of other nodes; try again")
    })
}

impl ZoneCas {
    /// One CA for each zone that the caller hosts.
    ///
    /// # Errors
    /// See [`NodeCertificates::admit`]; or the request is invalid, the server is busy, or the node has had too many CAs
    /// that it did not need.
    pub async fn certify(
        &self,
        certificates: &NodeCertificates,
        caller: &CallingNode,
        request_der: &[u8],
    ) -> Result<Vec<ZoneCa>, Status> {
        // The loop repeats only if an administrator's change has altered the node's zones meanwhile.
        loop {
            certificates.admit(caller).await?;
            if let Some(cas) = self.attempt(certificates, caller, request_der).await? {
                return Ok(cas);
            }
        }
    }

    /// Issues and records a node's zone CAs. Returns `None` if the node's zones changed meanwhile.
    async fn attempt(
        &self,
        certificates: &NodeCertificates,
        caller: &CallingNode,
        request_der: &[u8],
    ) -> Result<Option<Vec<ZoneCa>>, Status> {
        let (context, snid) = (&self.context, caller.snid);
        let _own_turn = certificates.zone_turn(snid).await;
        let mut request = CaRequest::new(snid, request_der).map_err(invalid)?;
        // Wait for the signing permit before charging the node's quota, so that a busy server costs the node nothing.
        let permit = signing_permit(&context.limits.zone_cas).await?;
        let (cluster, epoch, holder, zones) = {
            let state = context.store.state();
            let identities = state.identities();
            let Some(holder) = identities.holders.get(&snid).cloned() else {
                return Ok(Some(Vec::new()));
            };
            let zone = |scid: &u32| Some((*scid, identities.zones.get(scid)?.clone()));
            let zones: Vec<_> = holder.scids.iter().filter_map(zone).collect();
            let cluster = state.cluster().name.clone();
            (cluster, identities.epoch, holder, zones)
        };
        // The node may have joined again during the wait for the signing permit. If it does so later, the state rejects
        // the record of its CAs.
        certificates.admit(caller).await?;
        // A request that a change of policy or root makes necessary does not count against the quota.
        if is_covered(&holder, &zones) {
            certificates.spend_zone_cas(snid)?;
        }
        request.uri_constraints = self.settings.uri_constraints;
        request.valid_for = match holder.cas.len() < MANY {
            true => self.settings.ca_lifetime,
            false => self.settings.ca_lifetime.min(SHORT),
        };
        let (now, issued) = (context.clock.now(), context.clock.unix_ms() / 1000);
        let record = NodeCa {
            serial: request.serial,
            issued,
            expires: issued + request.valid_for.as_secs().cast_signed(),
            epoch,
        };
        let cas = compute(move || {
            // The signing continues if the request is cancelled.
            let _permit = permit;
            let certify = |(scid, zone): (u32, Arc<Zone>)| {
                let certificate_der = zone_roots::certify(&cluster, &zone, &request, now)?;
                Ok(ZoneCa {
                    scid,
                    certificate_der,
                })
            };
            zones.into_iter().map(certify).collect()
        });
        let cas: Vec<_> = cas.await?;
        let _permit = context.limits.store.acquire().await;
        let command = Command::Identity(IdentityCommand::Certify(snid, record));
        match context.store.propose(command, None).await {
            Ok(_) => {
                self.metrics.identity_cas_issued.inc_by(cas.len() as u64);
                let (zones, from) = (cas.len(), &caller.from);
                tracing::info!(snid, zones, from, "zone CAs issued");
                Ok(Some(cas))
            }
            Err(ProposeError::Rejected(Rejection::HostingChanged)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_is_refused_if_no_turn_becomes_free() {
        let limits = Arc::new(Semaphore::new(1));
        let first = signing_permit(&limits).await.unwrap();
        let refused = signing_permit(&limits).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        drop(first);
        assert!(signing_permit(&limits).await.is_ok());
    }
}
