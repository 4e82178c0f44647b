//! Authenticates each call by the client's certificate, and attaches the caller's identity to the request.

use dsi_transport::tls;
use tokio::sync::watch;
use tonic::{Request, Status};
use uuid::Uuid;

use super::authz::{self, Caller};
use super::node_certificates::CallingNode;
use crate::controllers::leadership;
use crate::state::certificates::Certificate;
use crate::store::{CallingServer, Standing};

/// Admits administrators, and only on the leader.
pub(crate) fn only_administrators(
    cluster: Uuid,
    standing: watch::Receiver<Standing>,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        leadership::require(&standing)?;
        let (name, der) = tls::require_administrator(&request, cluster)?;
        let caller = Caller::new(&request, (name, &der));
        let caller = caller.map_err(|error| Status::unauthenticated(error.to_string()))?;
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

/// Admits managers, and only on the leader.
pub(crate) fn only_managers(
    cluster: Uuid,
    standing: watch::Receiver<Standing>,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        leadership::require(&standing)?;
        let (snid, der) = tls::require_manager(&request, cluster)?;
        let unreadable = |error: dsi_pki::PkiError| Status::unauthenticated(error.to_string());
        let caller = CallingNode {
            snid,
            name: dsi_pki::common_name(&der).map_err(unreadable)?,
            certificate: Certificate::of(&der).map_err(unreadable)?,
            from: authz::from(&request),
        };
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

/// Admits servers and arbiters.
pub(crate) fn only_servers(
    cluster: Uuid,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        let (name, arbiter) = tls::require_peer(&request, cluster)?;
        let caller = CallingServer { name, arbiter };
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}
