//! The `Flows` gRPC service: queries of the history.

use dsi_api::v1::{self, flows_server::Flows};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Answers administrators' queries about flows.
pub struct FlowsService;

#[tonic::async_trait]
impl Flows for FlowsService {
    type FollowFlowsStream = ReceiverStream<Result<v1::FollowFlowsResponse, Status>>;

    async fn query_flows(
        &self,
        _: Request<v1::QueryFlowsRequest>,
    ) -> Result<Response<v1::QueryFlowsResponse>, Status> {
        Err(Status::unimplemented("this server records no flows"))
    }

    async fn follow_flows(
        &self,
        _: Request<v1::FlowFilter>,
    ) -> Result<Response<Self::FollowFlowsStream>, Status> {
        Err(Status::unimplemented("this server records no flows"))
    }

    async fn list_rule_uses(
        &self,
        _: Request<v1::ListRuleUsesRequest>,
    ) -> Result<Response<v1::ListRuleUsesResponse>, Status> {
        Err(Status::unimplemented("this server records no flows"))
    }
}
