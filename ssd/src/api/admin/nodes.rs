//! Lists, approves and removes nodes, and sets their ids and phases.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::sync::Arc;

use dsi_api::v1;
use dsi_engine::Phase;
use tonic::{Request, Response, Status};

use super::blocking;
use super::progress::{ResponseStream, having, report};
use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::api::status::unexpected;
use crate::context::Context;
use crate::controllers::network::store_last_addresses;
use crate::scope::Limit;
use crate::state::{Command, Outcome, SnId, format};

impl AdminService {
    pub(super) async fn handle_list_nodes(
        &self,
        limit: Option<Arc<Limit>>,
        request: v1::ListNodesRequest,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        let (nodes, more) = self.nodes(request.after, request.limit);
        let is_limited = limit.is_some();
        let nodes = Limit::filter(limit, nodes).await;
        let state = self.context.store.state();
        let newcomers = state
            .newcomers()
            .filter(|_| !is_limited)
            .map(|(name, token, newcomer)| v1::Newcomer {
                name: name.to_owned(),
                snid: token.snid,
                key: hex::encode(newcomer.key),
                from: newcomer.from.clone(),
                since_unix_ms: newcomer.since_unix_ms,
            });
        Ok(Response::new(v1::ListNodesResponse {
            nodes,
            more,
            newcomers: newcomers.collect(),
        }))
    }

    pub(super) async fn handle_approve_node(
        &self,
        request: Request<v1::ApproveNodeRequest>,
    ) -> Result<Response<v1::ApproveNodeResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::ApproveNodeRequest { name, key } = request.into_inner();
        let act = act.with_argument("name", &name).with_argument("key", &key);
        let command = act.command(Command::ApproveNode {
            name: name.clone(),
            key,
        });
        let approved = self.context.store.propose(command, None).await;
        match approved? {
            Outcome::Joined { snid } => {
                tracing::info!(administrator, node = name, snid, "node approved");
                Ok(Response::new(v1::ApproveNodeResponse { snid }))
            }
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn handle_set_node_id(
        &self,
        request: Request<v1::SetNodeIdRequest>,
    ) -> Result<Response<v1::SetNodeIdResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::SetNodeIdRequest { name, snid } = request.into_inner();
        let act = act.with_argument("name", &name).with_argument("snid", snid);
        let command = act.command(self.releasing_snids(Command::SetTokenSnId {
            name: name.clone(),
            snid,
        }));
        self.context.store.propose(command, None).await?;
        tracing::info!(administrator, node = name, snid, "node SnID set");
        let state = self.context.store.state();
        let node = match state.node_named(&name) {
            Some(node) => self.context.managers.describe(&state, node),
            None => v1::Node {
                snid,
                name,
                ..v1::Node::default()
            },
        };
        Ok(Response::new(v1::SetNodeIdResponse { node: Some(node) }))
    }

    pub(super) async fn handle_remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<ResponseStream<v1::RemoveNodeProgress>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::RemoveNodeRequest { name, released } = request.into_inner();
        let node = {
            let state = self.context.store.state();
            state
                .node_named(&name)
                .map(|node| self.context.managers.describe(&state, node))
        };
        // A pool's addresses pass to other machines all the time.
        let is_in_pool =
            |node: &v1::Node| self.context.store.state().pools().of(node.snid).is_some();
        let needs_block = !released && !node.as_ref().is_some_and(is_in_pool);
        let can_store = self.context.store.usable_format() >= format::BLOCKING;
        let gaps = needs_block.then(|| blocking::gaps(&self.context, &name, can_store));
        let command = if needs_block && can_store {
            store_last_addresses(&self.context, &name).await?;
            Command::RemoveAndBlockNode { name: name.clone() }
        } else {
            Command::RemoveNode { name: name.clone() }
        };
        // Subscribe before the removal is stored, or a fast node's answer would be missed.
        let changes = self.context.managers.changes();
        let act = act
            .with_argument("name", &name)
            .with_argument("released", released);
        let command = act.command(command);
        let outcome = self.context.store.propose(command, None).await?;
        let Outcome::Removed {
            snid,
            node_map_version,
        } = outcome
        else {
            return Err(unexpected(&outcome));
        };
        // Disconnect only after the removal is stored, so that the node cannot reconnect.
        self.context.managers.disconnect(snid);
        tracing::info!(administrator, node = name, snid, "node removed");
        let node = v1::Node {
            snid,
            name,
            connected: false,
            ..node.unwrap_or_default()
        };
        Ok(self.follow("the removal", |context, answers| {
            let how_far = move || removal_progress(&context, &node, node_map_version, gaps.clone());
            report(how_far, |progress| progress.done, changes, answers)
        }))
    }

    pub(super) async fn handle_set_phase(
        &self,
        request: Request<v1::SetPhaseRequest>,
    ) -> Result<Response<ResponseStream<v1::SetPhaseProgress>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::SetPhaseRequest { phase: name, names } = request.into_inner();
        let act = act
            .with_argument("phase", &name)
            .with_argument("names", names.join(", "));
        let wanted = Phase::from_name(&name).ok_or_else(|| {
            let known: Vec<&str> = Phase::ALL.iter().map(|phase| phase.name()).collect();
            let known = known.join(", ");
            Status::invalid_argument(format!("unknown phase; the phases are {known}"))
        })?;
        // Subscribe before the phase is stored, or a fast node's answer would be missed.
        let changes = self.context.managers.changes();
        let command = act.command(Command::SetPhase {
            phase: wanted,
            names,
        });
        let outcome = self.context.store.propose(command, None).await?;
        let Outcome::PhaseSet {
            node_map_version,
            snids,
        } = outcome
        else {
            return Err(unexpected(&outcome));
        };
        tracing::info!(administrator, phase = name, nodes = ?snids, "phase set");
        Ok(self.follow("the phase change", |context, answers| {
            let snids = BTreeSet::from_iter(snids);
            let how_far = move || phase(&context, &snids, node_map_version);
            report(how_far, |progress| progress.finished, changes, answers)
        }))
    }

    /// At most `limit` nodes (0 means no limit) with SnIDs above `after`, and whether there are more.
    pub(super) fn nodes(&self, after: SnId, limit: u32) -> (Vec<v1::Node>, bool) {
        let state = self.context.store.state();
        let mut rest = state.nodes().range(after.saturating_add(1)..);
        let limit = NonZero::new(limit).map_or(usize::MAX, |it| it.get() as usize);
        let page = rest.by_ref().take(limit);
        let page = page.map(|(_, node)| self.context.managers.describe(&state, node));
        (page.collect(), rest.next().is_some())
    }
}

/// The progress of a node's removal: which nodes refuse the removed node, because their kernels have a node map without
/// it.
fn removal_progress(
    context: &Context,
    node: &v1::Node,
    node_map_version: u64,
    gaps: Option<v1::BlockingGaps>,
) -> v1::RemoveNodeProgress {
    let [refusing, waiting, away] = having(context, node_map_version, |_| true);
    v1::RemoveNodeProgress {
        node: Some(node.clone()),
        done: waiting.is_empty(),
        refusing,
        waiting,
        away,
        gaps,
    }
}

/// The progress of a phase change: which of these nodes' kernels have the node map with the new phase.
fn phase(context: &Context, snids: &BTreeSet<SnId>, node_map_version: u64) -> v1::SetPhaseProgress {
    let [done, waiting, away] = having(context, node_map_version, |snid| snids.contains(&snid));
    v1::SetPhaseProgress {
        finished: waiting.is_empty(),
        done,
        waiting,
        away,
    }
}
