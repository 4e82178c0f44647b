//! Joins a pool with this machine's cloud identity.

use dsi_api::v1::sign_in_client::SignInClient;
use dsi_api::v1::{FinishCloudJoinRequest, JoinRequest, JoinResponse, PoolName};
use dsi_signin::Refusal;
use dsi_signin::challenge::binding;
use dsi_signin::cloud::Metadata;
use dsi_transport::servers::Leader;
use tonic::Status;

use crate::membership::identity::join::MAX_RESPONSE;

/// Answers a new challenge. The outer error is the metadata service's, and the inner one the server's.
pub(super) async fn join(
    leader: &Leader,
    pool: &str,
    metadata: &Metadata,
    join: JoinRequest,
) -> Result<Result<JoinResponse, Status>, Refusal> {
    let mut client =
        SignInClient::new(leader.channel.clone()).max_decoding_message_size(MAX_RESPONSE);
    let mut named = PoolName::default();
    pool.clone_into(&mut named.name);
    let offer = match client.begin_cloud_join(named).await {
        Ok(offer) => offer.into_inner(),
        Err(status) => return Ok(Err(status)),
    };
    let bound = binding(&offer.challenge, &join.csr_der);
    let evidence = metadata
        .evidence(&offer.identity.unwrap_or_default(), &bound)
        .await?;
    let mut request = FinishCloudJoinRequest::default();
    (request.pool, request.challenge) = (pool.to_owned(), offer.challenge);
    (request.join, request.evidence) = (Some(join), Some(evidence));
    Ok(client
        .finish_cloud_join(request)
        .await
        .map(|it| it.into_inner()))
}
