//! Automatic rollback: activates the rollback policy when a policy is not confirmed in time, or causes too many denials
//! on its canary.
//!
//! The nodes roll back by themselves. The server does it for offline nodes, and for the history. A server that was down
//! at the deadline does it as soon as it runs again.

use std::time::Duration;

use crate::distribution::context::Context;
use crate::state::journal::Act;
use crate::state::{Command, Outcome, Pending, Rejection};
use crate::store::ProposeError;

/// How often the clock is looked at: a timer stands still while the machine sleeps, and the deadline does not.
const LOOK: Duration = Duration::from_secs(1);

/// Takes back what is not confirmed in time, as long as the server runs.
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
        let mut pause = context.clock.left(&pending.deadline).min(LOOK);
        let refused = too_many_refusals(&context, &pending);
        if pause.is_zero() || refused.is_some() {
            take_back(&context, pending.version, refused).await;
            // If it could not be stored, it is tried again.
            pause = LOOK;
        }
        tokio::select! {
            changed = revisions.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Why a policy is abandoned, if its canary was refused too much under it.
fn too_many_refusals(context: &Context, pending: &Pending) -> Option<String> {
    let canary = pending.canary.as_ref()?;
    let most = canary.abandon_after;
    // Asked also if no number is too many: from then on they are counted.
    let refusals = context.audit.refusals(pending.version, &canary.nodes);
    (most > 0 && refusals >= most).then(|| format!("{refusals} denials"))
}

/// Takes a policy back, since the time is out or for this reason.
async fn take_back(context: &Context, version: u64, reason: Option<String>) {
    let why = reason
        .clone()
        .unwrap_or_else(|| "not confirmed in time".into());
    let now_unix_ms = context.clock.unix_ms();
    let act = Act {
        unix_ms: now_unix_ms,
        does: "TakePolicyBack".to_owned(),
        ..Act::default()
    };
    let act = act.saying("version", version).saying("comment", &why);
    let command = act.command(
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
            tracing::warn!(version, way_back, why, "unconfirmed policy rolled back");
        }
        // An administrator was faster.
        Ok(_)
        | Err(ProposeError::Rejected(Rejection::TakenBack { .. } | Rejection::NotPending { .. })) =>
            {}
        Err(error) => tracing::error!(version, %error, "failed to roll back the policy"),
    }
}
