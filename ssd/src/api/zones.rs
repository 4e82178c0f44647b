//! The `ZoneReports` and `Zones` gRPC services: what the nodes find wrong with the zones, restarts of units, and host names.

use std::net::SocketAddr;

use dsi_api::v1::zone_reports_server::ZoneReports;
use dsi_api::v1::zones_server::Zones;
use dsi_api::v1::{self, RestartOrder};
use dsi_api::zones::MAX_LISTED;
use dsi_engine::Image;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::authz::{AdminAction, extension};
use super::node_certificates::CallingNode;
use super::status::status_of_rejection;
use crate::context::Context;
use crate::scope::Limit;
use crate::state::{Command, Rejection, SnId};
use crate::store::Store;

/// Both gRPC services of zones.proto.
#[derive(Clone)]
pub struct ZoneService {
    /// The server's shared handles.
    pub context: Context,
    /// Ends the waits for orders when the server stops.
    pub shutdown: CancellationToken,
}

/// The calling node and its address, if the call came on the connection of its manager's stream.
pub(super) fn admitted<T>(
    context: &Context,
    request: &Request<T>,
) -> Result<(SnId, SocketAddr), Status> {
    // The certificate is not checked again: the connection outlives a renewal, and its old certificate would then
    // look like a copy. The connection has been admitted, and its stream ends when the node loses that right.
    let CallingNode { snid, .. } = extension(request)?;
    let peer = request.remote_addr();
    let peer = peer.filter(|it| has_stream(context, snid, *it));
    Ok((snid, peer.ok_or_else(other_connection)?))
}

pub(super) fn has_stream(context: &Context, snid: SnId, peer: SocketAddr) -> bool {
    context.managers.is_connected(snid) && context.zones.has_stream(snid, peer)
}

fn other_connection() -> Status {
    Status::failed_precondition("this connection does not carry the manager's stream")
}

#[tonic::async_trait]
impl ZoneReports for ZoneService {
    async fn report_zones(
        &self,
        request: Request<v1::ZoneReport>,
    ) -> Result<Response<RestartOrder>, Status> {
        let (snid, peer) = admitted(&self.context, &request)?;
        let report = request.into_inner();
        let version = report.policy_version;
        let waiting = report.units.iter();
        let waiting = waiting.filter(|it| it.is_restartable() && !report.has_tried(&it.unit));
        let waiting: Vec<String> = waiting.map(|it| it.unit.clone()).collect();
        let orders = self.context.zones.store(snid, peer, report);
        let mut orders = orders.ok_or_else(other_connection)?;
        if waiting.is_empty() {
            return Ok(Response::new(RestartOrder::default()));
        }
        let is_due = |order: &RestartOrder| {
            order.policy_version == version && order.units.iter().any(|it| waiting.contains(it))
        };
        let order = async { orders.wait_for(is_due).await.ok().map(|it| it.clone()) };
        let order = self.shutdown.run_until_cancelled(order).await;
        Ok(Response::new(order.flatten().unwrap_or_default()))
    }

    async fn report_hosts(
        &self,
        request: Request<v1::Hosts>,
    ) -> Result<Response<v1::ReportHostsResponse>, Status> {
        let (snid, _) = admitted(&self.context, &request)?;
        self.context.hosts.store(snid, request.into_inner().hosts);
        Ok(Response::new(v1::ReportHostsResponse::default()))
    }
}

#[tonic::async_trait]
impl Zones for ZoneService {
    async fn get_zone_findings(
        &self,
        request: Request<v1::GetZoneFindingsRequest>,
    ) -> Result<Response<v1::ZoneFindings>, Status> {
        if let Some(limit) = Limit::of(&request) {
            let version = request.get_ref().policy_version;
            let scope = limit.scope(version).await;
            let mut findings = v1::ZoneFindings::default();
            if request.get_ref().permissive_zones {
                let listed = permissive_zones(&*self.context.store, version).await;
                findings.permissive_zones = listed.map_err(Status::internal)?;
                findings
                    .permissive_zones
                    .retain(|scid| scope.owns_part_of(*scid));
            }
            return Ok(Response::new(findings));
        }
        let Context {
            zones,
            store,
            managers,
            ..
        } = &self.context;
        let (connected, version) = (managers.connected(), request.get_ref().policy_version);
        let mut findings = zones.findings(&store.state(), &connected, version);
        findings.concerns = crate::controllers::concerns::of_cluster(&self.context);
        if request.get_ref().permissive_zones {
            let listed = permissive_zones(&**store, version).await;
            findings.permissive_zones = listed.map_err(Status::internal)?;
        }
        Ok(Response::new(findings))
    }

    async fn restart_units(
        &self,
        request: Request<v1::RestartUnitsRequest>,
    ) -> Result<Response<v1::RestartUnitsResponse>, Status> {
        let (_, action) = AdminAction::of(&request)?;
        let (mut orders, mut named) = (Vec::new(), Vec::new());
        for (name, order) in request.into_inner().nodes {
            if order.units.len() > MAX_LISTED {
                let why = format!("more than {MAX_LISTED} units for one node");
                return Err(Status::invalid_argument(why));
            }
            named.push(format!("{name}: {}", order.units.join(" ")));
            let snid = self
                .context
                .store
                .state()
                .node_named(&name)
                .map(|it| it.snid);
            let snid = snid.ok_or_else(|| status_of_rejection(&Rejection::NoSuchNode { name }))?;
            orders.push((snid, order));
        }
        named.sort_unstable();
        let action = action.with_argument("units", named.join("; "));
        let command = action.command(Command::Nothing);
        self.context.store.propose(command, None).await?;
        for (snid, order) in orders {
            self.context.zones.order(snid, order);
        }
        Ok(Response::new(v1::RestartUnitsResponse::default()))
    }

    async fn get_host_names(
        &self,
        request: Request<v1::Hosts>,
    ) -> Result<Response<v1::Hosts>, Status> {
        let limit = Limit::of(&request);
        let hosts = self.context.hosts.find(request.into_inner().hosts);
        let hosts = Limit::filter(limit, hosts).await;
        Ok(Response::new(hosts.into()))
    }
}

/// The permissive zones of a stored policy; none if there is no such policy.
async fn permissive_zones(store: &dyn Store, version: u64) -> Result<Vec<u32>, String> {
    let files = store.policy_files(version).await;
    let Some(files) = files.map_err(|error| error.to_string())? else {
        return Ok(Vec::new());
    };
    let listed = tokio::task::spawn_blocking(move || {
        let image = Image::validate(&files.image).map_err(|error| error.to_string())?;
        let mut zones = Vec::from_iter(image.permissive_zones().map(|zone| zone.0));
        zones.sort_unstable();
        Ok(zones)
    });
    listed.await.map_err(|error| error.to_string())?
}
