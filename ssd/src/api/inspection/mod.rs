//! The `Inspection` gRPC service: audit levels, the processes and sockets of a node, and packet capture.

mod capture;
mod levels;

use std::time::Duration;

use dsi_api::v1::inspection_server::Inspection;
use dsi_api::v1::{self, inspection_reply as reply, inspection_request as request};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::authz::AdminAction;
use super::status::status_of_rejection;
use crate::context::Context;
use crate::distribution::inspection::InspectError;
use crate::scope::{Limit, Redact};
use crate::state::{Rejection, SnId};

/// How long a node may take to answer an inspection request.
const PATIENCE: Duration = Duration::from_secs(60);

/// The most entries and bytes in a list of processes or sockets.
const MAX_ENTRIES: usize = 100_000;
const MAX_BYTES: usize = 32 << 20;

/// The `Inspection` gRPC service.
pub struct InspectionService {
    /// The server's shared handles.
    pub context: Context,
    /// Ends captures when the server stops.
    pub shutdown: CancellationToken,
}

fn status_of_node(name: &str, error: &InspectError) -> Status {
    Status::failed_precondition(format!("node `{name}`: {error}"))
}

fn too_slow(name: &str) -> Status {
    Status::deadline_exceeded(format!(
        "node `{name}` did not answer in time; see the log of smd there"
    ))
}

impl InspectionService {
    fn snid(&self, name: &str) -> Result<SnId, Status> {
        let state = self.context.store.state();
        let snid = state.node_named(name).map(|node| node.snid);
        snid.ok_or_else(|| status_of_rejection(&Rejection::NoSuchNode { name: name.into() }))
    }

    /// What the caller may see of a node's list. The node's own policy says whose a ScID is.
    async fn visible<T: Redact>(
        &self,
        request: &Request<v1::InspectRequest>,
        entries: Vec<T>,
    ) -> Result<Vec<T>, Status> {
        let Some(limit) = Limit::of(request) else {
            return Ok(entries);
        };
        let version = self
            .context
            .managers
            .policy_version_of(self.snid(&request.get_ref().node)?);
        let scope = limit.scope(version).await;
        Ok(entries
            .into_iter()
            .filter_map(|entry| entry.redact(&scope))
            .collect())
    }

    /// Requests a list of processes or sockets from a node, and joins the parts in which it arrives.
    async fn list<T: prost::Message>(
        &self,
        name: &str,
        body: request::Body,
        entries: fn(reply::Body) -> Option<Vec<T>>,
    ) -> Result<Vec<T>, Status> {
        let failed = |error| status_of_node(name, &error);
        let open = self.context.inspections.request(self.snid(name)?, body);
        let mut open = open.map_err(failed)?;
        let joined = async {
            let (mut all, mut bytes) = (Vec::new(), 0);
            while let Some(part) = open.next().await.map_err(failed)? {
                let part = entries(part).ok_or_else(|| failed(InspectError::Invalid))?;
                bytes += part.iter().map(T::encoded_len).sum::<usize>();
                all.extend(part);
                if all.len() > MAX_ENTRIES || bytes > MAX_BYTES {
                    return Err(Status::resource_exhausted(format!(
                        "the list of node `{name}` has more than {MAX_ENTRIES} entries or {} MiB; run the command on \
                         that node, without --node",
                        MAX_BYTES >> 20
                    )));
                }
            }
            Ok(all)
        };
        timeout(PATIENCE, joined)
            .await
            .map_err(|_| too_slow(name))?
    }
}

#[tonic::async_trait]
impl Inspection for InspectionService {
    async fn get_audit_levels(
        &self,
        _: Request<v1::GetAuditLevelsRequest>,
    ) -> Result<Response<v1::AuditLevels>, Status> {
        Ok(Response::new(self.levels()))
    }

    async fn set_audit_level(
        &self,
        request: Request<v1::AuditLevelSetting>,
    ) -> Result<Response<v1::AuditLevels>, Status> {
        let (_, action) = AdminAction::of(&request)?;
        self.set_level(action, request.into_inner()).await?;
        Ok(Response::new(self.levels()))
    }

    async fn list_processes(
        &self,
        request: Request<v1::InspectRequest>,
    ) -> Result<Response<v1::ProcessList>, Status> {
        let entries = |part| match part {
            reply::Body::Processes(part) => Some(part.processes),
            _ => None,
        };
        let body = request::Body::Processes(true);
        let processes = self.list(&request.get_ref().node, body, entries).await?;
        let processes = self.visible(&request, processes).await?;
        Ok(Response::new(v1::ProcessList { processes }))
    }

    async fn list_sockets(
        &self,
        request: Request<v1::InspectRequest>,
    ) -> Result<Response<v1::SocketList>, Status> {
        let entries = |part| match part {
            reply::Body::Sockets(part) => Some(part.sockets),
            _ => None,
        };
        let body = request::Body::Sockets(true);
        let sockets = self.list(&request.get_ref().node, body, entries).await?;
        let sockets = self.visible(&request, sockets).await?;
        Ok(Response::new(v1::SocketList { sockets }))
    }

    type CaptureStream = ReceiverStream<Result<v1::CapturedPackets, Status>>;

    async fn capture(
        &self,
        request: Request<v1::CaptureRequest>,
    ) -> Result<Response<Self::CaptureStream>, Status> {
        let (_, action) = AdminAction::of(&request)?;
        let packets = self.start_capture(action, request.into_inner()).await?;
        Ok(Response::new(ReceiverStream::new(packets)))
    }
}
