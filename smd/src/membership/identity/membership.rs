//! A node's questions to the leader about its own membership.

use dsi_api::v1::membership_client::MembershipClient;
use dsi_api::v1::{CheckMembershipRequest, CheckMembershipResponse, DepartRequest};
use dsi_node::files::PersistError;
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use dsi_transport::tls::ConnectError;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::membership::identity::status::describe;
use crate::store::directory::Directory;

/// Why a server has given no answer.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The node's files are missing or damaged.
    #[error(transparent)]
    Directory(#[from] PersistError),
    /// No server can be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The node is in no pool whose members may leave, or the machine is a copy.
    #[error("{0}")]
    MustStay(String),
    /// The server has refused the request, or the connection was lost.
    #[error("{}", describe(.0))]
    Refused(Box<Status>),
}

impl From<Status> for MembershipError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition => Self::MustStay(status.message().to_owned()),
            _ => Self::Refused(Box::new(status)),
        }
    }
}

async fn client(
    directory: &Directory,
    servers: &[ServerAddress],
) -> Result<MembershipClient<Channel>, MembershipError> {
    let leader = servers::connect(servers, &directory.credentials()?).await?;
    Ok(MembershipClient::new(leader.channel))
}

/// Asks whether this machine can still connect as its node. Its manager must be stopped.
///
/// # Errors
/// See [`MembershipError`].
pub async fn check(
    directory: &Directory,
    servers: &[ServerAddress],
) -> Result<CheckMembershipResponse, MembershipError> {
    let mut client = client(directory, servers).await?;
    let answer = client
        .check_membership(CheckMembershipRequest::default())
        .await;
    Ok(answer?.into_inner())
}

/// Has this node removed from the cluster. It keeps its policy.
///
/// # Errors
/// See [`MembershipError`].
pub async fn depart(
    directory: &Directory,
    servers: &[ServerAddress],
) -> Result<(), MembershipError> {
    if directory.is_copy() {
        let message = "this machine is a copy of another node, which would be removed instead";
        return Err(MembershipError::MustStay(message.to_owned()));
    }
    let mut client = client(directory, servers).await?;
    client.depart(DepartRequest::default()).await?;
    Ok(())
}
