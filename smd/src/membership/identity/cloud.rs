//! Joins a pool with this machine's cloud identity.

use dsi_api::v1::sign_in_client::SignInClient;
use dsi_api::v1::{FinishCloudJoinRequest, JoinRequest, JoinResponse, PoolName};
use dsi_signin::challenge::binding;
use dsi_signin::cloud::Metadata;
use dsi_transport::servers::Leader;

use crate::membership::identity::join::{JoinError, MAX_RESPONSE};

/// Answers a new challenge.
pub(super) async fn join(
    leader: &Leader,
    pool: &str,
    metadata: &Metadata,
    join: JoinRequest,
) -> Result<JoinResponse, JoinError> {
    let mut client =
        SignInClient::new(leader.channel.clone()).max_decoding_message_size(MAX_RESPONSE);
    let mut named = PoolName::default();
    pool.clone_into(&mut named.name);
    let offer = client.begin_cloud_join(named).await?.into_inner();
    let bound = binding(&offer.challenge, &join.csr_der);
    let evidence = metadata
        .evidence(&offer.identity.unwrap_or_default(), &bound)
        .await?;
    let mut request = FinishCloudJoinRequest::default();
    (request.pool, request.challenge) = (pool.to_owned(), offer.challenge);
    (request.join, request.evidence) = (Some(join), Some(evidence));
    Ok(client.finish_cloud_join(request).await?.into_inner())
}
