//! The administrator's side: replaces the large policies in a request with deltas against the active policy. The
//! servers then read, replicate and store only the deltas.
//!
//! This never prevents a policy from being applied: on any failure the request is sent unchanged. The active policy is
//! not trusted either: if the server returns a different one than it has, the result of the delta fails its signature
//! check.

use std::thread;
use std::time::Duration;

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::{ApplyPolicyRequest, GetPolicyRequest, PolicyBundle};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::client::GrpcService;

use super::make::make;
use super::parts::{PATIENCE, Parts, SHORT_POLICY, is_worth_it};

/// The same request with deltas instead of its policies; `None` if it is better sent whole, or the server does not
/// support deltas. This fetches the active policy and compares for at most [`PATIENCE`]. If the server answers the
/// shortened request with `ABORTED`, send the original.
pub async fn shortened(
    client: &mut AdminClient<impl GrpcService<Body, ResponseBody = Body>>,
    request: &ApplyPolicyRequest,
) -> Option<ApplyPolicyRequest> {
    shortened_within(client, request, PATIENCE).await
}

/// Like [`shortened`], with another time limit.
pub async fn shortened_within(
    client: &mut AdminClient<impl GrpcService<Body, ResponseBody = Body>>,
    request: &ApplyPolicyRequest,
    limit: Duration,
) -> Option<ApplyPolicyRequest> {
    if Parts::from(request.policy.as_ref()?).size() <= SHORT_POLICY {
        return None;
    }
    let given_up = Instant::now() + limit;
    let in_force = client.get_policy(GetPolicyRequest { version: 0 });
    let in_force = timeout_at(given_up, in_force)
        .await
        .ok()?
        .ok()?
        .into_inner();
    let base = in_force.policy?;
    let mut request = request.clone();
    let policies = [request.policy.take(), request.way_back.take()];
    let (sender, found) = oneshot::channel();
    let compare = move || {
        let delta = |policy: &PolicyBundle| {
            let delta = make((&base).into(), policy.into())?;
            is_worth_it(&delta, policy.into()).then_some(delta)
        };
        // Sending fails only if the caller has stopped waiting for the deltas.
        let _ = sender.send(policies.iter().flatten().map(delta).collect::<Option<_>>());
    };
    // Compute the deltas on a plain thread, because the program could not exit while a tokio blocking thread is busy.
    thread::Builder::new().spawn(compare).ok()?;
    request.deltas = timeout_at(given_up, found).await.ok()?.ok()??;
    Some(request)
}
