//! Automatic rollback: activates the rollback policy when a policy is not confirmed in time, or causes too many denials
//! on its canary.
//!
//! The nodes roll back by themselves. The server rolls back too, for offline nodes and for the history. A server that
//! was down at the deadline rolls back as soon as it runs again.

use std::time::Duration;

use dsi_api::journal::Act;

use crate::context::Context;
use crate::state::{Command, Outcome, Pending, Rejection};
use crate::store::ProposeError;

/// How often to poll the clock. Timers stop while the machine sleeps, but the deadline keeps running.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Rolls back a pending policy that times out or causes too many denials. Runs on the leader.
pub async fn drive(context: Context) {
    let mut revisions = context.store.revisions();
    loop {
        revisions.mark_unchanged();
        let pending = context.store.state().pending().cloned();
        let Some(pending) = pending else {
            if revisions.changed().await.is_err() {
                return;
            }
            continue;
        };
        let mut pause = context.clock.left(&pending.deadline).min(POLL_INTERVAL);
        let refused = too_many_refusals(&context, &pending);
        if pause.is_zero() || refused.is_some() {
            roll_back(&context, pending.version, refused).await;
            // If the rollback could not be stored, the next round tries again.
            pause = POLL_INTERVAL;
        }
        tokio::select! {
            changed = revisions.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// The reason to abandon a pending policy, if its canary nodes have reported too many denials.
fn too_many_refusals(context: &Context, pending: &Pending) -> Option<String> {
    let canary = pending.canary.as_ref()?;
    let most = canary.abandon_after;
    // Query the number of denials even if the canary has no limit on them, because the first query starts the count.
    let refusals = context.audit.refusals(pending.version, &canary.nodes);
    (most > 0 && refusals >= most).then(|| format!("{refusals} denials"))
}

/// Rolls a policy back for `reason`, or, without a reason, because it was not confirmed in time.
async fn roll_back(context: &Context, version: u64, reason: Option<String>) {
    let why = reason
        .clone()
        .unwrap_or_else(|| "not confirmed in time".into());
    let now_unix_ms = context.clock.unix_ms();
    let act = Act {
        unix_ms: now_unix_ms,
        does: "TakePolicyBack".to_owned(),
        ..Act::default()
    };
    let act = act
        .with_argument("version", version)
        .with_argument("comment", &why);
    let command = Command::act(
        act,
        None,
        Command::TakePolicyBack {
            version,
            by: None,
            comment: reason.unwrap_or_default(),
            now_unix_ms,
        },
    );
    match context.store.propose(command, None).await {
        Ok(Outcome::PolicyTakenBack { way_back }) => {
            tracing::warn!(
                version,
                rollback_policy = way_back,
                why,
                "unconfirmed policy rolled back"
            );
        }
        // An administrator has already confirmed the policy or rolled it back.
        Ok(_)
        | Err(ProposeError::Rejected(Rejection::TakenBack { .. } | Rejection::NotPending { .. })) =>
            {}
        Err(error) => tracing::error!(version, %error, "failed to roll back the policy"),
    }
}
