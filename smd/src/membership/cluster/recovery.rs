//! A node's part in a recovery: it holds a snapshot if the leader has chosen it, and gives a restored server what the
//! backup lacked (docs/internals/recovery.md).

use std::time::Duration;

use dsi_api::v1::snapshots_client::SnapshotsClient;
use dsi_api::v1::{HoldSnapshotRequest, Known, Revocations, SnapshotDescription, SnapshotHead};
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tonic::Status;
use tonic::transport::Channel;

use crate::store::directory::Directory;

/// The pause after a snapshot could not be received or stored.
const RETRY: Duration = Duration::from_secs(30);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A connection to the leader that presents the node's newest certificate. The session's own outlives a renewal, and a
/// further call on it would count as the use of a copied key.
pub(super) struct Link {
    pub(super) servers: Vec<ServerAddress>,
    /// As for [`servers::connect_since`].
    pub(super) restored: u64,
    pub(super) channel: Channel,
    /// The certificate that `channel` has presented.
    pub(super) certificate: Option<Vec<u8>>,
}

impl Link {
    async fn client(&mut self, directory: &Directory) -> Result<SnapshotsClient<Channel>, Failure> {
        let credentials = directory.credentials()?;
        let newest = credentials.own.as_ref().map(|own| &own.certificate_der);
        if newest != self.certificate.as_ref() {
            let leader = servers::connect_since(&self.servers, &credentials, self.restored).await?;
            (self.channel, self.certificate) = (leader.channel, newest.cloned());
        }
        Ok(SnapshotsClient::new(self.channel.clone()))
    }
}

/// Keeps this node's snapshot as the leader wants it, from when the node has one or is a holder. Never returns.
pub(super) async fn hold(
    mut link: Link,
    directory: Directory,
    mut is_holder: watch::Receiver<bool>,
) {
    if directory.snapshot().is_none() && is_holder.wait_for(|is_holder| *is_holder).await.is_err() {
        return;
    }
    loop {
        if let Err(error) = update(&mut link, &directory).await {
            tracing::warn!(%error, "cannot update this node's snapshot for the recovery code; retrying");
            link.certificate = None;
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Reports the snapshot, waits for the leader's answer, and then replaces or deletes the snapshot.
async fn update(link: &mut Link, directory: &Directory) -> Result<(), Failure> {
    let held = directory.snapshot().map(|(head, _)| head);
    let former = held
        .as_ref()
        .and_then(SnapshotHead::unverified)
        .unwrap_or_default();
    let mut client = link.client(directory).await?;
    let answer = client.hold_snapshot(HoldSnapshotRequest { held }).await?;
    let mut parts = answer.into_inner();
    let Some(first) = parts.message().await? else {
        return Ok(directory.remove_snapshot()?);
    };
    let head = first.head.unwrap_or_default();
    let offered = head.unverified().unwrap_or_default();
    let state = |of: &SnapshotDescription| (of.node_map_version, of.journal_entry);
    if offered.code_id == former.code_id && state(&offered) < state(&former) {
        return Err(
            "it is newer than the server's data, so the server's disk may have been reverted"
                .into(),
        );
    }
    let mut file = directory.begin_snapshot(&head)?;
    let mut length = first.bytes.len() as u64;
    file.write(&first.bytes)?;
    while let Some(part) = parts.message().await? {
        length += part.bytes.len() as u64;
        file.write(&part.bytes)?;
    }
    if offered.length != length {
        return Err("the snapshot is incomplete".into());
    }
    Ok(spawn_blocking(|| file.finish()).await??)
}

/// Sends this node's revocations, signers and policy to a server that has not served it since its restore.
///
/// It must precede the session, in which the server replaces the revocations and may send a node that is revoked.
pub(super) async fn report_known(
    channel: Channel,
    directory: &Directory,
    revocations: Option<Revocations>,
) -> Result<(), Status> {
    let signers = directory.signers().ok().flatten().unwrap_or_default();
    // A policy that awaits confirmation must not become permanent.
    let is_confirmed = matches!(directory.rollback(), Ok(None));
    let policy = directory.policy().ok().flatten().filter(|_| is_confirmed);
    let known = Known {
        revocations,
        signers: signers.changes,
        policy_version: policy.as_ref().map_or(0, |policy| policy.version),
        policy: None,
    };
    let policy = Known {
        policy,
        ..Known::default()
    };
    let reports = tokio_stream::iter([known, policy]);
    SnapshotsClient::new(channel).report_known(reports).await?;
    Ok(())
}
