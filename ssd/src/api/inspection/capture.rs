//! Starts a packet capture on several nodes, and merges their packets into one stream within the capture's limits.

use std::collections::BTreeMap;
use std::time::Duration;

use dsi_api::inspection::{MAX_CAPTURE_BYTES, MAX_CAPTURE_DURATION, MAX_SNAP_LENGTH};
use dsi_api::v1::{self, inspection_reply as reply, inspection_request as request};
use dsi_engine::ScId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use super::{InspectionService, PATIENCE, status_of_node, too_slow};
use crate::api::authz::AdminAction;
use crate::api::status::invalid;
use crate::distribution::inspection::{InspectError, OpenRequest};
use crate::state::Command;

/// The maximum number of nodes in one capture. The journal has room for all their names.
const MAX_NODES: usize = 16;

/// The maximum number of characters in the reason that an administrator gives for a packet capture, so that the journal
/// holds it in full.
const MAX_REASON: usize = 1000;

type Part = Result<v1::CapturedPackets, Status>;

fn validate(request: &v1::CaptureRequest) -> Result<(), String> {
    if !ScId(request.scid).is_zone() {
        return Err(format!(
            "ScID {} is reserved and cannot be captured; choose a zone of the policy, or `default`",
            request.scid
        ));
    }
    if !(1..=MAX_NODES).contains(&request.nodes.len()) {
        return Err(format!("a capture needs 1 to {MAX_NODES} nodes"));
    }
    if request.duration_ms == 0 || Duration::from_millis(request.duration_ms) > MAX_CAPTURE_DURATION
    {
        let most = humantime::format_duration(MAX_CAPTURE_DURATION);
        return Err(format!("invalid duration: must be 1ms to {most}"));
    }
    if !(1..=MAX_CAPTURE_BYTES).contains(&request.max_bytes) {
        let most = MAX_CAPTURE_BYTES >> 30;
        return Err(format!("invalid maximum size: must be 1 byte to {most}GiB"));
    }
    if request.snap_length > MAX_SNAP_LENGTH {
        return Err(format!(
            "invalid snap length: must be at most {MAX_SNAP_LENGTH}"
        ));
    }
    if request.reason.trim().is_empty() || request.reason.chars().count() > MAX_REASON {
        return Err(format!(
            "a capture needs a reason for the journal, of at most {MAX_REASON} characters"
        ));
    }
    Ok(())
}

impl InspectionService {
    /// Returns once every node is capturing. If one node cannot capture packets, the others stop.
    pub(super) async fn start_capture(
        &self,
        action: AdminAction,
        request: v1::CaptureRequest,
    ) -> Result<mpsc::Receiver<Part>, Status> {
        let action = action
            .with_argument("scid", request.scid)
            .with_argument("nodes", request.nodes.join(","))
            .with_argument("duration_ms", request.duration_ms)
            .with_argument("max_bytes", request.max_bytes)
            .with_argument("snap_length", request.snap_length)
            .with_argument("reason", &request.reason);
        validate(&request).map_err(invalid)?;
        let inspections = &self.context.inspections;
        let mut nodes = BTreeMap::new();
        for name in &request.nodes {
            let snid = self.snid(name)?;
            let checked = inspections.check(snid);
            checked.map_err(|error| status_of_node(name, &error))?;
            nodes.insert(name.clone(), snid);
        }
        let store = &self.context.store;
        store
            .propose(action.command(Command::Nothing), None)
            .await?;
        tracing::info!(scid = request.scid, nodes = ?request.nodes, "starting a capture");

        let start = request::Body::Capture(v1::StartCapture {
            scid: request.scid,
            duration_ms: request.duration_ms,
            max_bytes: request.max_bytes,
            snap_length: request.snap_length,
        });
        let mut sources = Vec::new();
        for (name, snid) in nodes {
            let open = inspections.request(snid, start);
            let open = open.map_err(|error| status_of_node(&name, &error))?;
            sources.push(Source { name, open });
        }
        let deadline = Instant::now() + PATIENCE;
        for source in &mut sources {
            let confirmed = timeout_at(deadline, source.next()).await;
            confirmed.map_err(|_| too_slow(&source.name))??;
        }

        let (client, parts) = mpsc::channel(1);
        let shutdown = self.shutdown.clone();
        let longest = Duration::from_millis(request.duration_ms) + PATIENCE;
        tokio::spawn(async move {
            let merged = timeout(longest, merge(sources, request.max_bytes, &client));
            let ended = tokio::select! {
                () = client.closed() => Ok(()),
                () = shutdown.cancelled() => Err(Status::unavailable("the server is shutting down")),
                merged = merged => merged.unwrap_or_else(|_| {
                    Err(Status::deadline_exceeded("the capture has ended, but its last packets did not arrive in time"))
                }),
            };
            tracing::info!(scid = request.scid, "capture ended");
            if let Err(status) = ended {
                // The nodes' captures have stopped, so waiting for a slow client ties up nothing.
                let _ = client.send(Err(status)).await;
            }
        });
        Ok(parts)
    }
}

/// One node's packet capture.
struct Source {
    name: String,
    open: OpenRequest,
}

impl Source {
    async fn next(&mut self) -> Result<Option<v1::CapturedPackets>, Status> {
        match self.open.next().await {
            Ok(Some(reply::Body::Packets(part))) => Ok(Some(v1::CapturedPackets {
                node: self.name.clone(),
                size_reached: false,
                ..part
            })),
            Ok(None) => Ok(None),
            Ok(Some(_)) => Err(status_of_node(&self.name, &InspectError::Invalid)),
            Err(error) => Err(status_of_node(&self.name, &error)),
        }
    }
}

/// Forwards the captured packets until all nodes have finished, one fails, or the capture's limit `room` is used up.
async fn merge(
    sources: Vec<Source>,
    mut room: u64,
    client: &mpsc::Sender<Part>,
) -> Result<(), Status> {
    let read = async |mut source: Source| (source.next().await, source);
    let mut reading: JoinSet<_> = sources.into_iter().map(read).collect();
    while let Some(joined) = reading.join_next().await {
        let (part, source) = joined.map_err(|error| Status::internal(error.to_string()))?;
        let Some(mut part) = part? else { continue };
        part.packets.retain(|packet| {
            part.size_reached |= packet.stored_size() > room;
            room = room.saturating_sub(packet.stored_size());
            !part.size_reached
        });
        let is_last = part.size_reached;
        if client.send(Ok(part)).await.is_err() || is_last {
            break;
        }
        reading.spawn(read(source));
    }
    Ok(())
}
