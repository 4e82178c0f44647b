//! The cluster's status, and backups.

use std::collections::BTreeSet;
use std::sync::Arc;

use dsi_api::v1;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::policies::{left_ms, mode_of};
use super::progress::ResponseStream;
use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::history::History;
use crate::ops::backup;
use crate::scope::Limit;
use crate::state::{Command, Pending, SnId, State};
use crate::store::Extent;

impl AdminService {
    pub(super) async fn handle_get_status(
        &self,
        limit: Option<Arc<Limit>>,
        request: v1::GetStatusRequest,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let whole = self.status(request).await;
        let Some(zones) = limit.as_ref().map(|limit| limit.zones.clone()) else {
            return Ok(Response::new(whole));
        };
        Ok(Response::new(v1::GetStatusResponse {
            cluster_name: whole.cluster_name,
            cluster_uuid: whole.cluster_uuid,
            server_version: whole.server_version,
            policy_version: whole.policy_version,
            mode: whole.mode,
            key_epoch: whole.key_epoch,
            nodes: Limit::filter(limit.clone(), whole.nodes).await,
            more_nodes: whole.more_nodes,
            started_unix_ms: whole.started_unix_ms,
            pending: whole.pending,
            zone_quarantines: Limit::filter(limit, whole.zone_quarantines).await,
            limited_to: zones,
            defaults: Some(Default::default()),
            ..v1::GetStatusResponse::default()
        }))
    }

    async fn status(&self, request: v1::GetStatusRequest) -> v1::GetStatusResponse {
        let defaults = Some(self.policy_defaults().await);
        let (nodes, more_nodes) = self.nodes(0, request.node_limit);
        let state = self.context.store.state();
        let revision = *self.context.store.revisions().borrow();
        let now_unix_ms = self.context.clock.unix_ms();
        let newest = state.policies().get(&state.newest_policy());
        let pending = state.pending().map(|pending| v1::PendingPolicy {
            version: pending.version,
            way_back: pending.way_back,
            left_ms: left_ms(&self.context.clock, pending),
            canary: self.names(&state, pending),
            abandon_after: pending.canary.as_ref().map_or(0, |c| c.abandon_after),
            refusals: self.context.audit.refusals(
                pending.version,
                pending
                    .canary
                    .as_ref()
                    .map_or(&BTreeSet::new(), |c| &c.nodes),
            ),
        });
        v1::GetStatusResponse {
            zone_quarantines: super::zone_quarantine::describe(&self.context, &state),
            limited_to: Vec::new(),
            cluster_name: state.cluster().name.clone(),
            cluster_uuid: state.cluster().uuid.as_bytes().to_vec(),
            server_version: env!("CARGO_PKG_VERSION").to_owned(),
            policy_version: state.newest_policy(),
            mode: newest.map_or("no-policy", mode_of).to_owned(),
            key_epoch: state.key_epochs().active,
            nodes,
            more_nodes,
            defaults,
            recovery: Some(self.context.snapshots.status(&state, revision, now_unix_ms)),
            started_unix_ms: self.started_unix_ms,
            next_key_epoch: state.key_epochs().next.unwrap_or(0),
            highest_policy_version: state.last_used_policy(),
            pending,
            network: state.network().map(|network| network.settings.into()),
            node_networks: self.node_networks(&state),
            journal_head: state.journal().to_string(),
            fail_safe_ports: self
                .context
                .fail_safe_ports
                .iter()
                .copied()
                .map(u32::from)
                .collect(),
        }
    }

    pub(super) async fn handle_back_up(
        &self,
        request: Request<v1::BackUpRequest>,
    ) -> Result<Response<ResponseStream<v1::BackUpPart>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let history = request.get_ref().history;
        // Journal the backup request first, so that no backup goes unrecorded.
        self.context
            .store
            .propose(act.command(Command::Nothing), None)
            .await?;
        tracing::warn!(
            administrator,
            "creating a backup, which includes the CA key"
        );
        let alarms = self.context.history.blocking(History::alarms).await;
        let alarms = alarms.unwrap_or_default().into_iter();
        let mut contents = Some({
            let state = self.context.store.state();
            v1::BackupContents {
                policies: state.policies().len() as u64,
                nodes: state.nodes().len() as u64,
                administrators: state.administrators().members().len() as u64,
                open_alarms: alarms
                    .filter(|alarm| alarm.acknowledged_by.is_empty())
                    .count() as u64,
                history,
                recovery_key: state.code_replaces_signers(),
            }
        });
        let made = backup::make(
            &self.ca.borrow().founding,
            &self.context,
            Extent::Whole,
            history,
        );
        let parts = ReceiverStream::new(made).map(move |part| {
            Ok(v1::BackUpPart {
                bytes: part.map_err(|error| Status::internal(error.to_string()))?,
                contents: contents.take(),
            })
        });
        Ok(Response::new(Box::pin(parts)))
    }

    /// The names of a pending policy's canary nodes. Empty if the policy goes to all nodes.
    fn names(&self, state: &State, pending: &Pending) -> Vec<String> {
        let canary = pending.canary.iter().flat_map(|canary| &canary.nodes);
        let name = |snid: &SnId| match state.nodes().get(snid) {
            Some(node) => node.name.clone(),
            // Keep a removed node in the list of canary nodes, because an empty list would mean all nodes.
            None => format!("SnID {snid} (removed)"),
        };
        canary.map(name).collect()
    }
}
