//! Sends snapshots to their holders, and takes from the nodes what a restored server lacks.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::snapshots_server::Snapshots;
use dsi_api::v1::{
    HoldSnapshotRequest, Known, PolicyBundle, ReportKnownResponse, Revocations, SnapshotPart,
};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::RecoveryService;
use crate::api::authz::extension;
use crate::api::node_certificates::CallingNode;
use crate::api::status::invalid;
use crate::distribution::policy_check::SubmittedPolicy;
use crate::distribution::snapshots::{Placement, Snapshot};
use crate::state::recovery::RecoveryCommand;
use crate::state::restore::NewerState;
use crate::state::{Command, SnId, State};

/// The most bytes of a snapshot in one message.
const PART: usize = 64 << 10;

/// The size limit of a snapshot's head, which is kept in memory.
const MAX_HEAD: usize = 64 << 10;

/// How long a node may take to send a policy, and how long it waits for its turn.
const UPLOAD: Duration = Duration::from_secs(60);

#[tonic::async_trait]
impl Snapshots for RecoveryService {
    type HoldSnapshotStream = ReceiverStream<Result<SnapshotPart, Status>>;

    async fn hold_snapshot(
        &self,
        request: Request<HoldSnapshotRequest>,
    ) -> Result<Response<Self::HoldSnapshotStream>, Status> {
        let caller: CallingNode = extension(&request)?;
        self.certificates.admit(&caller).await?;
        let held = request.into_inner().held;
        if held
            .as_ref()
            .is_some_and(|head| head.encoded_len() > MAX_HEAD)
        {
            return Err(invalid("the snapshot's head is too long"));
        }
        let placement = &self.context.snapshots.placement;
        placement.send_if_modified(|placement| {
            let before = placement.held.remove(&caller.snid);
            placement
                .held
                .extend(held.clone().map(|head| (caller.snid, head)));
            before != held
        });
        let placement = placement.subscribe();
        let shutdown = self.shutdown.clone();
        let (parts, stream) = mpsc::channel(1);
        tokio::spawn(async move {
            tokio::select! {
                () = send_when_due(caller.snid, placement, &parts) => {}
                () = parts.closed() => {}
                // A stream that just ended would make the node delete its snapshot.
                () = shutdown.cancelled() => {
                    let _ = parts.send(Err(Status::unavailable("the server is shutting down"))).await;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn report_known(
        &self,
        request: Request<Streaming<Known>>,
    ) -> Result<Response<ReportKnownResponse>, Status> {
        let caller: CallingNode = extension(&request)?;
        self.certificates.admit(&caller).await?;
        let mut reports = request.into_inner();
        let known = next(&mut reports).await?;
        let store = &self.context.store;
        let newer = NewerState::new(self.verified(&caller, known.revocations), known.signers);
        let is_news = || !store.state().learn(&newer).is_empty();
        let is_wanted = || lacks_policy(&store.state(), known.policy_version);
        if is_news() {
            let _turn = self.learning.lock().await;
            if is_news() {
                let act = self.act("TakeNewerState", &caller.name, &caller.from);
                self.propose(act, RecoveryCommand::Learn(newer.clone()))
                    .await?;
                // A node that was revoked after the backup may have connected first.
                let managers = &self.context.managers;
                let mut revoked = managers.connected();
                revoked.retain(|snid, _| store.state().admitted_node(*snid).is_none());
                revoked.keys().for_each(|snid| managers.disconnect(*snid));
                tracing::warn!(
                    node = caller.name,
                    "took revocations or signers that the backup lacked"
                );
            }
        }
        let taking = async {
            if is_wanted()
                && let Ok(_turn) = timeout(UPLOAD, self.uploading.lock()).await
                && is_wanted()
            {
                let policy = next(&mut reports).await?.policy.unwrap_or_default();
                self.take_policy(&caller, policy).await?;
            }
            Ok::<_, Status>(())
        };
        // The node is served in any case, and `dsictl status` then shows that it is ahead.
        if let Err(status) = taking.await {
            tracing::warn!(
                node = caller.name,
                error = status.message(),
                "ignored a node's policy"
            );
        }
        Ok(Response::new(ReportKnownResponse {}))
    }
}

async fn next(reports: &mut Streaming<Known>) -> Result<Known, Status> {
    let report = timeout(UPLOAD, reports.message()).await;
    let report = report.map_err(|_| Status::deadline_exceeded("the report is too slow"))??;
    report.ok_or_else(|| invalid("the report is incomplete"))
}

/// Whether a node's policy is newer than the backup's, and no administrator has applied one since the restore.
fn lacks_policy(state: &State, version: u64) -> bool {
    let highest = state.highest_policy();
    let lost = state.restore().map_or(0, |restore| restore.policy_version);
    highest < version && highest < lost
}

impl RecoveryService {
    /// The revocations if a server has signed them, or else empty ones.
    fn verified(&self, caller: &CallingNode, revocations: Option<Revocations>) -> Revocations {
        let Some(revocations) = revocations else {
            return Revocations::default();
        };
        let cluster = self.context.store.state().cluster().uuid;
        let roots = &self.ca.borrow().credentials.roots_der;
        let now = self.context.clock.now();
        Revocations::verified(&revocations.encode_to_vec(), cluster, roots, now)
            .inspect_err(
                |error| tracing::warn!(node = caller.name, %error, "ignored a node's revocations"),
            )
            .unwrap_or_default()
    }

    /// Stores a policy that the lost servers have distributed. It is checked like one from an administrator.
    async fn take_policy(&self, caller: &CallingNode, policy: PolicyBundle) -> Result<(), Status> {
        let store = &self.context.store;
        let (signers, cluster) = {
            let state = store.state();
            (state.signers().clone(), state.cluster().uuid)
        };
        let checker = self.checker.clone();
        // It may be a rollback, whose image is not compiled again.
        let check =
            move || checker.check(SubmittedPolicy::Whole(policy), &signers, cluster, |_| true);
        let checked = tokio::task::spawn_blocking(check).await;
        let checked = checked.map_err(|error| Status::internal(error.to_string()))?;
        let accepted = checked.map_err(invalid)?;
        let act = self.act("TakeNewerPolicy", &caller.name, &caller.from);
        let comment = format!("taken from node {} after a restore", caller.name);
        let record = accepted.record(&comment, "", act.unix_ms);
        let version = record.version;
        let command = Command::AddPolicy {
            record,
            cluster,
            trial: None,
            // The backup may be from before the confirmation.
            confirms: store.state().pending().map(|pending| pending.version),
        };
        let command = Command::act(act.with_argument("version", version), None, command);
        store
            .propose(command, Some(accepted.into_files().into()))
            .await?;
        tracing::warn!(
            node = caller.name,
            version,
            "took a policy that the backup lacked"
        );
        Ok(())
    }
}

/// Sends the newest snapshot once the node should hold it and does not. Sends nothing once it should hold none, and
/// the holders have it.
async fn send_when_due(
    snid: SnId,
    mut placement: watch::Receiver<Placement>,
    parts: &mpsc::Sender<Result<SnapshotPart, Status>>,
) {
    let mut due: Option<Arc<Snapshot>> = None;
    let is_decided = |placement: &Placement| {
        if placement.holders.contains(&snid) {
            let lacks = placement.lacking().any(|lacking| lacking == snid);
            due = placement.newest.clone().filter(|_| lacks);
            return due.is_some();
        }
        placement.held.contains_key(&snid)
            && placement.holders.len() == dsi_api::SNAPSHOT_HOLDERS
            && placement.lacking().next().is_none()
    };
    if placement.wait_for(is_decided).await.is_err() {
        return std::future::pending().await;
    }
    let Some(snapshot) = due else { return };
    let length = snapshot.ciphertext.len();
    for start in (0..length).step_by(PART) {
        let part = SnapshotPart {
            head: (start == 0).then(|| snapshot.head.clone()),
            bytes: snapshot.ciphertext.slice(start..length.min(start + PART)),
        };
        if parts.send(Ok(part)).await.is_err() {
            return;
        }
    }
}
