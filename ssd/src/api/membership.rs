//! The `Membership` gRPC service: a node asks whether it is still one, or leaves its pool.

use std::sync::Arc;

use dsi_api::v1::{self, membership_server::Membership};
use tonic::{Request, Response, Status};

use super::authz::extension;
use super::node_certificates::{CallingNode, NodeCertificates};
use super::status::status_of_pools;
use crate::context::Context;
use crate::controllers::pools;
use crate::state::pools::PoolRejection;

pub struct MembershipService {
    pub context: Context,
    pub certificates: Arc<NodeCertificates>,
}

#[tonic::async_trait]
impl Membership for MembershipService {
    async fn check_membership(
        &self,
        request: Request<v1::CheckMembershipRequest>,
    ) -> Result<Response<v1::CheckMembershipResponse>, Status> {
        let (caller, context): (CallingNode, _) = (extension(&request)?, &self.context);
        // A deposed leader may not know the node.
        if !context.store.confirm().await {
            return Err(Status::unavailable(
                "this server cannot confirm that it is the leader",
            ));
        }
        let mut response = v1::CheckMembershipResponse::default();
        // The reply must not make a quarantined node join again.
        let (is_member, is_superseded, is_quarantined) = {
            let state = context.store.state();
            response.has_policy = state.newest_policy() > 0;
            let node = state
                .nodes()
                .get(&caller.snid)
                .filter(|_| !caller.is_former(&state));
            let is_superseded = state
                .check_certificate(caller.snid, &caller.certificate)
                .is_err();
            (
                node.is_some(),
                is_superseded,
                node.is_some_and(|it| it.quarantine.is_some()),
            )
        };
        if !is_member {
            response.obstacle = "this node was removed from the cluster".to_owned();
        } else if !is_quarantined && (is_superseded || context.presence.answers(caller.snid).await)
        {
            response.obstacle = "this machine is a copy of another node".to_owned();
        }
        Ok(Response::new(response))
    }

    async fn depart(
        &self,
        request: Request<v1::DepartRequest>,
    ) -> Result<Response<v1::DepartResponse>, Status> {
        let (caller, context): (CallingNode, _) = (extension(&request)?, &self.context);
        self.certificates.admit(&caller).await?;
        let pool = {
            let state = context.store.state();
            let pool = state.pools().of(caller.snid);
            pool.filter(|(_, it)| it.settings.leave_at_shutdown)
                .map(|(name, _)| name.clone())
        };
        let pool = pool.ok_or_else(|| status_of_pools(&PoolRejection::MustStay(caller.snid)))?;
        pools::remove_for(context, (&pool, caller.snid), "shutdown").await?;
        Ok(Response::new(v1::DepartResponse::default()))
    }
}
