//! Starts a key rotation, and reports its progress.

use dsi_api::v1::{self, RotateKeysProgress};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use super::progress::ResponseStream;
use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::api::status::unexpected;
use crate::context::Context;
use crate::controllers::key_renewal;
use crate::controllers::key_rotation::{self, Watch, progress};
use crate::state::{Command, Outcome, Rejection};
use crate::store::ProposeError;

/// The number of attempts to start a key rotation. A retry generates new secrets, because a node has joined meanwhile.
const ATTEMPTS: usize = 16;

impl AdminService {
    pub(super) async fn handle_rotate_keys(
        &self,
        request: Request<v1::RotateKeysRequest>,
    ) -> Result<Response<ResponseStream<v1::RotateKeysProgress>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::RotateKeysRequest { force } = request.into_inner();
        let act = act.with_argument("forced", force);
        let watch = Watch::new(&self.context);
        let epoch = begin(&self.context, &act, force).await?;
        tracing::info!(administrator, epoch, force, "label key rotation started");
        Ok(self.follow("the key rotation", |context, answers| {
            report_rotation(context, epoch, watch, answers)
        }))
    }
}

/// Starts a key rotation, or with `force` completes the one in progress. Returns the epoch of the new keys.
///
/// # Errors
/// See [`Rejection::RotationUnderWay`] and [`Rejection::KeysInUse`].
async fn begin(context: &Context, act: &AdminAction, force: bool) -> Result<u32, Status> {
    let mut attempts = 0..ATTEMPTS;
    loop {
        attempts.next();
        key_renewal::until_settled(context).await;
        let secrets = key_rotation::draw_secrets(context)
            .map_err(|error| Status::internal(format!("cannot generate the new keys: {error}")))?;
        let command = act.command(Command::RotateKeys { secrets, force });
        return match context.store.propose(command, None).await {
            Err(ProposeError::Rejected(Rejection::NodesChanged)) if !attempts.is_empty() => {
                continue;
            }
            // `force` has only completed an automatic rotation, which keeps the tunnel keys.
            Ok(Outcome::Rotating { epoch }) if is_automatic(context, epoch) => {
                continue;
            }
            Ok(Outcome::Rotating { epoch }) => Ok(epoch),
            Ok(other) => Err(unexpected(&other)),
            Err(error) => Err(error.into()),
        };
    }
}

fn is_automatic(context: &Context, epoch: u32) -> bool {
    let renewal = context.store.state().key_epochs().renewal;
    renewal.is_some_and(|renewal| renewal.epoch == epoch)
}

/// Streams each step of a key rotation until all connected nodes send with the new label keys.
pub async fn report_rotation(
    context: Context,
    epoch: u32,
    mut watch: Watch,
    answers: mpsc::Sender<Result<RotateKeysProgress, Status>>,
) {
    let mut last_sent = None;
    loop {
        let (progress, is_held) = progress(&context, epoch);
        let finished = progress.finished;
        if last_sent.as_ref() != Some(&progress) {
            last_sent = Some(progress.clone());
            if answers.send(Ok(progress)).await.is_err() {
                return;
            }
        }
        if finished {
            return;
        }
        tokio::select! {
            goes_on = watch.changed(&context, is_held) => if !goes_on { return },
            () = answers.closed() => return,
        }
    }
}
