//! Quarantines a node, and restores it.

use dsi_api::v1::{SetQuarantineProgress, SetQuarantineRequest};
use tonic::{Request, Response, Status};

use super::blocking;
use super::progress::{ResponseStream, having, report};
use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::controllers::network::store_last_addresses;
use crate::state::quarantine::{MAX_REASON, Quarantine};
use crate::state::{Command, Outcome};

impl AdminService {
    /// Quarantines or restores a node, and streams which other nodes' kernels have applied the change.
    pub(super) async fn handle_set_quarantine(
        &self,
        request: Request<SetQuarantineRequest>,
    ) -> Result<Response<ResponseStream<SetQuarantineProgress>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let SetQuarantineRequest { name, held, reason } = request.into_inner();
        let act = act
            .with_argument("name", &name)
            .with_argument("held", if held { "yes" } else { "no" })
            .with_argument("reason", &reason);
        if reason.len() > MAX_REASON {
            return Err(Status::invalid_argument(format!(
                "the reason is too long: {} bytes, and the limit is {MAX_REASON}",
                reason.len()
            )));
        }
        let rotations = self.context.store.state().rotations_before_restoring(&name);
        if !held && rotations > 0 {
            return Err(Status::failed_precondition(format!(
                "restoring `{name}` would make the label keys it had before its quarantine usable again; revoke them \
                 with `dsictl key rotate` (rotations still needed: {rotations})"
            )));
        }
        if held {
            store_last_addresses(&self.context, &name).await?;
        }
        let gaps = held.then(|| blocking::gaps(&self.context, &name, true));
        // Subscribe before the change is stored, or a fast node's answer would be missed.
        let changes = self.context.managers.changes();
        let quarantine = held.then(|| Quarantine {
            since_unix_ms: self.context.clock.unix_ms(),
            by: administrator.clone(),
            reason,
            joined_again: false,
            key_epoch: 0,
        });
        let command = act.command(Command::SetQuarantine {
            name: name.clone(),
            quarantine,
        });
        let outcome = self.context.store.propose(command, None).await;
        let Outcome::QuarantineSet {
            snid,
            node_map_version,
        } = outcome?
        else {
            return Err(Status::internal("unexpected result from the store"));
        };
        if held {
            // Disconnect only after the quarantine is stored, so that the node cannot reconnect.
            self.context.managers.disconnect(snid);
        }
        tracing::info!(
            administrator,
            node = name,
            snid,
            held,
            "node quarantine changed"
        );
        Ok(
            self.follow("the quarantine change", move |context, answers| {
                let how_far = move || {
                    let [done, waiting, away] =
                        having(&context, node_map_version, |other| other != snid);
                    let state = context.store.state();
                    let node = state.nodes().get(&snid);
                    SetQuarantineProgress {
                        node: node.map(|node| context.managers.describe(&state, node)),
                        finished: waiting.is_empty(),
                        done,
                        waiting,
                        away,
                        gaps: gaps.clone(),
                    }
                };
                report(how_far, |progress| progress.finished, changes, answers)
            }),
        )
    }
}
