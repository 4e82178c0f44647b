//! Removes the pools' members that stay offline, and withdraws the token keys and frees the SnIDs of former members.

mod offline;
mod rollovers;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use dsi_api::journal::Act;
use dsi_api::v1::Severity;
use tokio::time::{Instant, sleep};

use self::offline::Offline;
use self::rollovers::Rollovers;
use super::key_renewal;
use crate::config::identity::IdentitySettings;
use crate::context::Context;
use crate::detection::AlarmStore;
use crate::state::pools::{Pool, PoolCommand, PoolRejection};
use crate::state::{Command, Rejection, SnId};
use crate::store::ProposeError;

const TICK: Duration = Duration::from_secs(1);
/// A wait of SnIDs that lasts longer raises an alarm.
const LONG_WAIT_SECONDS: i64 = 10 * 60;
/// The pause between two occurrences of an alarm.
const ALARM_PAUSE: Duration = Duration::from_secs(10 * 60);

type Failure = Box<dyn std::error::Error + Send + Sync>;

struct Controller<'a> {
    context: &'a Context,
    alarms: &'a AlarmStore,
    offline: HashMap<String, Offline>,
    raised: HashMap<(String, &'static str), Instant>,
}

/// Runs on the leader.
pub async fn drive(context: &Context, alarms: &AlarmStore, identity: &IdentitySettings) {
    let mut controller = Controller {
        context,
        alarms,
        offline: HashMap::new(),
        raised: HashMap::new(),
    };
    let mut rollovers = Rollovers::new(identity.trust_delay);
    context.presence.begin_term();
    loop {
        let pools = context.store.state().pools().by_name.clone();
        controller
            .offline
            .retain(|name, _| pools.contains_key(name));
        controller.raised.retain(|_, at| at.elapsed() < ALARM_PAUSE);
        for (name, pool) in &pools {
            let removed = controller.remove_offline(name, pool).await;
            if let Err(error) = removed.and(controller.free_snids(name, pool).await) {
                tracing::warn!(pool = name, %error, "failed to update the pool; retrying");
            }
        }
        if let Err(error) = rollovers.advance(context).await {
            tracing::warn!(%error, "failed to replace token keys that a former member has; retrying");
        }
        sleep(TICK).await;
    }
}

/// A journal entry for what a pool does by itself.
pub fn act(context: &Context, pool: &str, does: &str) -> Act {
    Act {
        unix_ms: context.clock.unix_ms(),
        by: format!("pool {pool}"),
        does: does.to_owned(),
        ..Act::default()
    }
}

/// Removes a pool's member, unless it is quarantined. `request` makes the request from the command and the member's name.
pub async fn remove(
    context: &Context,
    snid: SnId,
    request: impl FnOnce(PoolCommand, &str) -> Command,
) -> Result<(), ProposeError> {
    let holder = context.store.state().pools().holders.get(&snid).cloned();
    let holder = holder.ok_or(Rejection::Pool(PoolRejection::MustStay(snid)))?;
    let command = request(PoolCommand::Depart(snid, holder.certified), &holder.name);
    context.store.propose(command, None).await?;
    context.managers.disconnect(snid);
    tracing::info!(node = holder.name, snid, "node has left its pool");
    Ok(())
}

/// The same, by a pool and for this reason.
pub async fn remove_for(
    context: &Context,
    (pool, snid): (&str, SnId),
    reason: &str,
) -> Result<(), ProposeError> {
    let act = act(context, pool, "RemoveNode").with_argument("reason", reason);
    let request =
        |command: PoolCommand, name: &str| command.by(act.with_argument("name", name), None);
    remove(context, snid, request).await
}

/// The same, but it is no error if the member has been removed or quarantined meanwhile.
pub async fn remove_unless_changed(
    context: &Context,
    member: (&str, SnId),
    reason: &str,
) -> Result<(), ProposeError> {
    match remove_for(context, member, reason).await {
        Err(ProposeError::Rejected(_)) => Ok(()),
        removed => removed,
    }
}

impl Controller<'_> {
    fn raise(&mut self, pool: &str, kind: &'static str, predicate: String) {
        let key = (pool.to_owned(), kind);
        if let Entry::Vacant(entry) = self.raised.entry(key) {
            entry.insert(Instant::now());
            let summary = format!("pool {pool} {predicate}");
            self.alarms.raise_about(kind, Severity::High, "", summary);
        }
    }

    async fn remove_offline(&mut self, name: &str, pool: &Pool) -> Result<(), Failure> {
        let Context {
            store,
            managers,
            clock,
            ..
        } = self.context;
        let Some(limit) = pool.settings.remove_after_seconds else {
            self.offline.remove(name);
            return Ok(());
        };
        let members = {
            let state = store.state();
            let admitted = state.members_of(pool).filter(|it| it.quarantine.is_none());
            let holders = admitted.filter_map(|it| state.pools().holders.get_key_value(&it.snid));
            Vec::from_iter(holders.map(|(snid, it)| (*snid, it.certified)))
        };
        let members = members.into_iter();
        let members = Vec::from_iter(members.map(|it| (it, managers.is_connected(it.0))));
        let offline = self.offline.entry(name.to_owned()).or_default();
        match offline.due(&members, clock.elapsed(), Duration::from_secs(limit)) {
            Ok(due) => {
                for snid in due {
                    remove_unless_changed(self.context, (name, snid), "offline").await?;
                }
            }
            Err(count) => {
                let predicate = format!(
                    "has {count} members offline, which is more than half, so their removal is delayed: check the network, or \
                     run `dsictl pool prune {name}`"
                );
                self.raise(name, "pool-offline", predicate);
            }
        }
        Ok(())
    }

    async fn free_snids(&mut self, name: &str, pool: &Pool) -> Result<(), Failure> {
        let (context, store) = (self.context, &self.context.store);
        let propose = |does, command: PoolCommand| {
            store.propose(command.by(act(context, name, does), None), None)
        };
        // A request that was cancelled after it had removed a member may have left that one's stream open.
        let waiting = Vec::from_iter(store.state().waiting_snids(pool));
        waiting
            .into_iter()
            .for_each(|snid| context.managers.disconnect(snid));
        let Some(retired) = &pool.retired else {
            if store.state().should_retire(pool) {
                propose("RetireSnIds", PoolCommand::Retire(name.to_owned())).await?;
            }
            return Ok(());
        };
        let now = context.clock.unix_ms();
        let (can_release, needs_rotation, delaying) = {
            let state = store.state();
            let delaying = state.delaying(retired);
            (
                state.can_release(retired, now),
                state.needs_rotation(retired),
                delaying,
            )
        };
        if can_release {
            propose("ReleaseSnIds", PoolCommand::Release(name.to_owned())).await?;
        } else if needs_rotation && delaying.is_empty() {
            key_renewal::rotate(context, format!("pool {name}")).await?;
        } else if !delaying.is_empty() && now / 1000 > retired.since + LONG_WAIT_SECONDS {
            let predicate = format!(
                "cannot reuse its SnIDs until {} nodes have the new keys, such as {}: reconnect, quarantine or remove them",
                delaying.len(),
                delaying[..delaying.len().min(5)].join(", ")
            );
            self.raise(name, "pool-blocked", predicate);
        }
        Ok(())
    }
}
