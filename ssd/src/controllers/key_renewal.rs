//! Starts the rotations of the label keys that no administrator requests: one a day, and those that pools need.
//!
//! They keep the tunnel keys and never use force, so they lose no packet and cut off no node.

use std::time::Duration;

use dsi_api::journal::Act;
use dsi_api::v1::Severity;
use dsi_engine::image::{Image, ImageError};
use tokio::time::{Instant, sleep};

use super::key_rotation;
use crate::context::Context;
use crate::detection::AlarmStore;
use crate::distribution::format_check::listed;
use crate::error::StoreError;
use crate::state::{Command, Node, State, format};
use crate::store::ProposeError;

/// The time between two daily rotations, and between two alarms about one that cannot start.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const TICK: Duration = Duration::from_secs(1);
/// The longest time that an administrator's rotation waits for an automatic one.
const SETTLING: Duration = Duration::from_secs(30);
/// Managers that read this policy image version keep their tunnel key in an automatic rotation.
const FORMAT_KEEPING_TUNNEL_KEYS: u32 = 12;

/// Why an automatic rotation has not started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RenewalError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot read the active policy: {0}")]
    Image(ImageError),
    #[error("cannot generate the new keys: {0}")]
    Random(#[from] getrandom::Error),
}

/// Starts a rotation in the name of `by`. A cluster that is not [ready](is_ready) gets an ordinary one.
pub(crate) async fn rotate(context: &Context, by: String) -> Result<(), RenewalError> {
    let keeps_tunnel_keys = is_ready(context, &mut None).await?;
    let secrets = key_rotation::draw_secrets(context)?;
    let now_unix_ms = context.clock.unix_ms();
    let command = if keeps_tunnel_keys {
        Command::RenewKeys {
            secrets,
            now_unix_ms,
            skips_to: epoch_above_nodes(context),
        }
    } else {
        Command::RotateKeys {
            secrets,
            force: false,
        }
    };
    let act = Act {
        unix_ms: now_unix_ms,
        by,
        does: "RotateKeys".to_owned(),
        ..Act::default()
    };
    context
        .store
        .propose(Command::act(act, None, command), None)
        .await?;
    tracing::info!("automatic label key rotation started");
    Ok(())
}

/// Whether the cluster may use [`Command::RenewKeys`], after which no server can return to an earlier release. Its
/// administrator has chosen that by confirming a policy with the safe defaults. `cache` has the result for a version.
async fn is_ready(
    context: &Context,
    cache: &mut Option<(u64, bool)>,
) -> Result<bool, RenewalError> {
    if context.store.usable_format() < format::KEY_RENEWALS {
        return Ok(false);
    }
    let version = {
        let state = context.store.state();
        if state.key_epochs().renewal.is_some() {
            return Ok(true);
        }
        match state.pending() {
            Some(_) => state.policy_before_pending(),
            None => state.newest_policy(),
        }
    };
    if let Some((_, is_safe)) = cache.filter(|(cached, _)| *cached == version) {
        return Ok(is_safe);
    }
    let files = context.store.policy_files(version).await?;
    let read = tokio::task::spawn_blocking(move || match files {
        Some(files) => Image::validate(&files.image).map(|image| image.meta().has_safe_defaults()),
        None => Ok(false),
    });
    let is_safe = read
        .await
        .map_err(|_| StoreError::Stopped)?
        .map_err(RenewalError::Image)?;
    *cache = Some((version, is_safe));
    Ok(is_safe)
}

/// Rotates the label keys once a day. Runs on the leader.
pub(crate) async fn drive(context: &Context, alarms: &AlarmStore) {
    let mut cache = None;
    let mut delayed_since = None;
    loop {
        sleep(TICK + 100 * context.pause_between_passes()).await;
        match rotate_if_due(context, &mut cache).await {
            Ok(delaying) if delaying.is_empty() => delayed_since = None,
            Ok(delaying) => {
                let now = context.clock.elapsed();
                if now.saturating_sub(*delayed_since.get_or_insert(now)) >= INTERVAL {
                    delayed_since = None;
                    let summary = format!(
                        "the label keys cannot be rotated until these nodes are online, upgraded and up to date: {}; \
                         reconnect, quarantine or remove them",
                        listed(&delaying, "`dsictl status`")
                    );
                    alarms.raise_about("rotation-blocked", Severity::Medium, "", summary);
                }
            }
            Err(error) => tracing::warn!(%error, "failed to rotate the label keys; retrying"),
        }
    }
}

/// Returns the names of the nodes that delay a rotation which is due.
async fn rotate_if_due(
    context: &Context,
    cache: &mut Option<(u64, bool)>,
) -> Result<Vec<String>, RenewalError> {
    let is_behind = epoch_above_nodes(context).is_some();
    let is_due = is_behind || is_due(&context.store.state(), context.clock.unix_ms());
    if !is_due || !is_ready(context, cache).await? {
        return Ok(Vec::new());
    }
    let mut delaying = absent(context);
    let mut is_rotating = false;
    if !is_behind {
        let connected = context.managers.connected();
        let state = context.store.state();
        let epochs = state.key_epochs();
        is_rotating = epochs.next.is_some();
        // Reaching such a node's epoch with other keys would cut it off.
        let is_ahead = |node: &&Node| {
            connected
                .get(&node.snid)
                .is_some_and(|report| report.key_epoch > epochs.newest())
        };
        delaying.extend(
            state
                .admitted()
                .filter(is_ahead)
                .map(|node| node.name.clone()),
        );
        delaying.extend(state.lagging());
        delaying.sort_unstable();
        delaying.dedup();
    }
    if delaying.is_empty() && !is_rotating {
        rotate(context, String::new()).await?;
    }
    Ok(delaying)
}

/// If most nodes have newer keys than the servers, as after a restore, an epoch that none of them has. A few
/// nodes must not be able to cause that by a false report.
fn epoch_above_nodes(context: &Context) -> Option<u32> {
    let connected = context.managers.connected();
    let state = context.store.state();
    let reported = |node: &Node| {
        connected
            .get(&node.snid)
            .map_or(0, |report| report.key_epoch)
    };
    let mut epochs = Vec::from_iter(state.admitted().map(reported));
    epochs.sort_unstable();
    let median = *epochs.get(epochs.len().checked_sub(1)? / 2)?;
    // They may have been in the middle of a rotation.
    median
        .checked_add(2)
        .filter(|_| median > state.key_epochs().newest())
}

/// Whether the keys are a day old. A clock that was set back by as much also counts, or it would stop the rotations.
fn is_due(state: &State, now_unix_ms: i64) -> bool {
    let renewed = state.key_epochs().renewal.map(|renewal| renewal.unix_ms);
    let since = renewed.or_else(|| state.admitted().map(|node| node.joined_unix_ms).min());
    since.is_some_and(|since| Duration::from_millis(since.abs_diff(now_unix_ms)) >= INTERVAL)
}

/// The nodes that would not follow a rotation at once. One that missed it would block an administrator's next one.
fn absent(context: &Context) -> Vec<String> {
    let connected = context.managers.connected();
    let follows = |node: &Node| {
        connected
            .get(&node.snid)
            .is_some_and(|report| !report.mode.is_empty())
            && context.managers.image_format(node.snid) >= Some(FORMAT_KEEPING_TUNNEL_KEYS)
    };
    let state = context.store.state();
    let absent = state.admitted().filter(|node| !follows(node));
    absent.map(|node| node.name.clone()).collect()
}

/// Waits for an automatic rotation that is about to finish, so that it does not make another one fail.
pub(crate) async fn until_settled(context: &Context) {
    let is_finishing = || {
        let (epochs, is_lagging) = {
            let state = context.store.state();
            (state.key_epochs(), !state.lagging().is_empty())
        };
        epochs.is_renewed() && (epochs.next.is_some() || is_lagging && absent(context).is_empty())
    };
    let deadline = Instant::now() + SETTLING;
    while is_finishing() && Instant::now() < deadline {
        sleep(TICK / 10 + context.pause_between_passes()).await;
    }
}
