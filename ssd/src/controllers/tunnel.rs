//! Decides when the [tunnel is demanded](crate::distribution::tunnel_demand).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use crate::context::Context;
use crate::distribution::policy_check;
use crate::error::StoreError;

/// How often a demand that waits for a rollout is checked again, and the pause after an error.
const RETRY: Duration = Duration::from_millis(500);

/// Demands the tunnel while any node has a policy that requires encryption, or may get one. Runs on the leader.
pub(crate) async fn drive(context: &Context) {
    let demand = &context.reports.demand;
    let mut preparations = demand.preparations.subscribe();
    let mut news = context.store.news();
    let mut encrypting = BTreeMap::new();
    loop {
        news.mark_unchanged();
        // A preparation ends after its policy is stored, so read the state second.
        let is_preparing = *preparations.borrow_and_update() > 0;
        if let Err(error) = read_policies(context, &mut encrypting).await {
            tracing::error!(%error, "cannot read whether the policy requires encryption; retrying");
            sleep(RETRY).await;
            continue;
        }
        let is_needed = is_preparing || encrypting.values().any(|encrypts| *encrypts);
        let was_active = *demand.is_active.borrow();
        let is_lingering = was_active && !is_needed && !is_rolled_out(context);
        if was_active != (is_needed || is_lingering) {
            demand.is_active.send_replace(!was_active);
        }
        tokio::select! {
            changed = news.changed() => if changed.is_err() { return },
            Ok(()) = preparations.changed() => {}
            () = sleep(RETRY), if is_lingering => {}
        }
    }
}

/// Updates the versions that nodes have or may get, each with whether it requires encryption.
async fn read_policies(
    context: &Context,
    encrypting: &mut BTreeMap<u64, bool>,
) -> Result<(), StoreError> {
    let versions = {
        let state = context.store.state();
        let pending = state.pending().into_iter();
        let pending = pending.flat_map(|pending| [pending.version, pending.way_back]);
        Vec::from_iter(pending.chain([state.newest_policy()]))
    };
    let known = std::mem::take(encrypting);
    for version in versions {
        let encrypts = match known.get(&version) {
            Some(encrypts) => *encrypts,
            None => {
                let files = context.store.policy_files(version).await?;
                files.as_deref().is_some_and(policy_check::encrypts)
            }
        };
        encrypting.insert(version, encrypts);
    }
    Ok(())
}

/// Whether every connected node has answered the active policy.
fn is_rolled_out(context: &Context) -> bool {
    let state = context.store.state();
    let progress = context
        .managers
        .progress(state.newest_policy(), state.highest_policy(), None);
    progress.is_done()
}
