//! The `Flows` gRPC service: queries of the history, and flows as they arrive.

use std::sync::Arc;

use dsi_api::v1::{self, HistoryRecord, flows_server::Flows, history_record::Body};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::context::Context;
use crate::history::{Filter, History, HistoryError, Query};
use crate::scope::Limit;
use crate::store::Standing;

/// The maximum number of flow queries that run at the same time; others wait. A query may use two cores and about 100
/// MiB.
const MAX_QUERIES: usize = 2;

/// The maximum number of clients that follow flows live at the same time.
const MAX_FOLLOWERS: usize = 32;

/// The number of messages that are queued for one client that follows flows.
const FOLLOWER_QUEUE: usize = 32;

type Followed = Result<v1::FollowFlowsResponse, Status>;

/// Answers administrators' queries about flows.
pub struct FlowsService {
    context: Context,
    queries: Arc<Semaphore>,
    followers: Arc<Semaphore>,
    shutdown: CancellationToken,
}

impl FlowsService {
    /// Creates the `Flows` service, whose streams end at `shutdown`.
    pub fn new(context: Context, shutdown: CancellationToken) -> Self {
        Self {
            context,
            queries: Arc::new(Semaphore::new(MAX_QUERIES)),
            followers: Arc::new(Semaphore::new(MAX_FOLLOWERS)),
            shutdown,
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        query: impl FnOnce(&History) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let place = self.queries.clone().acquire_owned().await;
        let answer = self.context.history.blocking(move |history| {
            // The query goes on if its client disconnects.
            let _place = place;
            query(history)
        });
        let answer = answer.await.map(Response::new);
        answer.map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn checked(filter: &v1::FlowFilter) -> Result<Filter, Status> {
    Filter::new(filter).map_err(|error| Status::invalid_argument(error.to_string()))
}

#[tonic::async_trait]
impl Flows for FlowsService {
    type FollowFlowsStream = ReceiverStream<Followed>;

    async fn query_flows(
        &self,
        request: Request<v1::QueryFlowsRequest>,
    ) -> Result<Response<v1::QueryFlowsResponse>, Status> {
        let zones = Limit::of(&request);
        let request = request.into_inner();
        let query = Query {
            zones: zones.map(|limit| limit as _),
            filter: checked(&request.filter.unwrap_or_default())?,
            limit: request.limit as usize,
            merge_nodes: request.merge_nodes,
            merge_addresses: request.merge_addresses,
        };
        self.run(move |history| history.query(&query)).await
    }

    async fn follow_flows(
        &self,
        request: Request<v1::FlowFilter>,
    ) -> Result<Response<Self::FollowFlowsStream>, Status> {
        let filter = checked(request.get_ref())?;
        let limit = Limit::of(&request);
        let place = self.followers.clone().try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "too many clients follow flows: the server's limit is {MAX_FOLLOWERS}"
            ))
        })?;
        let (client, stream) = mpsc::channel(FOLLOWER_QUEUE);
        let records = self.context.history.subscribe();
        let (mut standing, shutdown) = (self.context.store.standing(), self.shutdown.clone());
        tokio::spawn(async move {
            let _place = place;
            let why = tokio::select! {
                () = follow(&filter, limit.as_deref(), records, &client) => return,
                () = shutdown.cancelled() => "the server is shutting down",
                _ = standing.wait_for(|standing| *standing != Standing::Leads) => "this server is no longer the leader",
            };
            let _ = client.send(Err(Status::unavailable(why))).await;
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn list_rule_uses(
        &self,
        request: Request<v1::ListRuleUsesRequest>,
    ) -> Result<Response<v1::ListRuleUsesResponse>, Status> {
        let since_ms = request.get_ref().since_unix_ms;
        self.run(move |history| history.rule_uses(since_ms)).await
    }

    async fn read_enforcement(
        &self,
        request: Request<v1::ReadEnforcementRequest>,
    ) -> Result<Response<v1::EnforcementRecord>, Status> {
        let since_ms = request.get_ref().since_unix_ms;
        self.run(move |history| history.enforcement(since_ms)).await
    }
}

/// Sends matching flows until the client disconnects. Never waits for the client: records that do not fit into its
/// queue are counted as skipped.
async fn follow(
    filter: &Filter,
    limit: Option<&Limit>,
    mut records: broadcast::Receiver<Arc<[HistoryRecord]>>,
    client: &mpsc::Sender<Followed>,
) {
    let mut skipped = 0;
    loop {
        let mut response = v1::FollowFlowsResponse::default();
        let received = tokio::select! {
            () = client.closed() => return,
            received = records.recv() => received,
            Ok(_) = client.reserve(), if skipped > 0 => Ok(Arc::from([])),
        };
        match received {
            Err(RecvError::Closed) => return,
            // Count a lower bound of the skipped records: each group that this subscriber missed had at least one.
            Err(RecvError::Lagged(groups)) => skipped += groups,
            Ok(group) => {
                for record in group.iter() {
                    match &record.body {
                        Some(Body::Flow(flow)) => {
                            let scope = match limit {
                                Some(limit) => Some(limit.scope(flow.policy_version).await),
                                None => None,
                            };
                            response.flows.extend(filter.select(flow, scope.as_deref()));
                        }
                        Some(Body::Loss(loss)) => response.losses.push(*loss),
                        _ => {}
                    }
                }
            }
        }
        response.skipped = skipped;
        skipped += (response.flows.len() + response.losses.len()) as u64;
        if skipped > 0 && client.try_send(Ok(response)).is_ok() {
            skipped = 0;
        }
    }
}
