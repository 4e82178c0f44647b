//! Drives a rotation of the label keys. The next step follows from the state and from the managers' reports, so a
//! server that was killed midway resumes it.
//!
//! 1. Each node gets a second receive secret ([`Command::RotateKeys`] or [`Command::RenewKeys`]).
//! 2. When every connected node verifies with it, it becomes active ([`Command::ActivateKeys`]). Waiting only saves
//!    messages. What saves packets is [`Node::takes`](crate::state::Node::takes): packets are labelled only with keys
//!    that the receiver is known to have.
//! 3. A late node reports its keys ([`Command::KeysTakenBy`]), and from then on the new keys are used for it.
//! 4. The next rotation retires the old secrets. It is refused while any node still sends with them.

use std::collections::BTreeMap;
use std::time::Duration;

use dsi_api::v1::RotateKeysProgress;
use tokio::sync::{broadcast, watch};

use super::key_reports;
use crate::context::Context;
use crate::distribution::label_keys;
use crate::distribution::registry::ManagerReport;
use crate::state::{Command, NodeSecret, SnId};
use crate::store::Revision;

/// How often a rotation checks whether it still waits for managers to return to a new leader.
const RETURN_CHECK: Duration = Duration::from_secs(1);

/// A new receive secret for each node.
pub fn draw_secrets(context: &Context) -> Result<BTreeMap<SnId, NodeSecret>, getrandom::Error> {
    let nodes = Vec::from_iter(context.store.state().nodes().keys().copied());
    let drawn = nodes
        .into_iter()
        .map(|snid| Ok((snid, label_keys::draw()?)));
    drawn.collect()
}

/// The progress of the key rotation to `epoch`, and whether it waits for offline nodes because the leader has changed.
pub fn progress(context: &Context, epoch: u32) -> (RotateKeysProgress, bool) {
    let expects_returns = context.managers.expects_returns(epoch);
    let (connected, state) = (context.managers.connected(), context.store.state());
    let active = state.key_epochs().active >= epoch;
    let mut progress = RotateKeysProgress {
        epoch,
        active,
        ..RotateKeysProgress::default()
    };
    for node in state.admitted() {
        let done = |report: &ManagerReport| {
            if active {
                report.key_epoch >= epoch && report.node_map_version >= state.node_map_version()
            } else {
                node.verifies_epoch >= epoch
            }
        };
        let list = match connected.get(&node.snid) {
            // The manager is connected but the module is not loaded, so the node has no keys or packets to lose.
            Some(report) if report.mode.is_empty() => &mut progress.away,
            Some(report) if done(report) => &mut progress.done,
            Some(_) => &mut progress.waiting,
            None => &mut progress.away,
        };
        list.push(node.name.clone());
    }
    let is_held = expects_returns && connected.len() < state.admitted().count();
    progress.finished = active && progress.waiting.is_empty() && !is_held;
    (progress, is_held)
}

/// Watches the managers' reports and the state. Create it before a rotation starts, or a fast node's answer is missed.
pub struct Watch {
    changes: broadcast::Receiver<SnId>,
    revisions: watch::Receiver<Revision>,
}

impl Watch {
    /// Watches for changes of the managers' reports and of the cluster state from now on.
    pub fn new(context: &Context) -> Self {
        Self {
            changes: context.managers.changes(),
            revisions: context.store.revisions(),
        }
    }

    /// Waits for a change of a manager's report or of the cluster state, and returns false if no more can come. In a
    /// large cluster it lets changes accumulate, because the caller then looks at every node. With `is_held`, the time
    /// alone can change the [`progress`].
    pub(crate) async fn changed(&mut self, context: &Context, is_held: bool) -> bool {
        let goes_on = tokio::select! {
            () = tokio::time::sleep(RETURN_CHECK), if is_held => true,
            // Missed notifications do not matter, because the caller checks all nodes anyway.
            changed = self.changes.recv() => !matches!(changed, Err(broadcast::error::RecvError::Closed)),
            changed = self.revisions.changed() => changed.is_ok(),
        };
        tokio::time::sleep(context.pause_between_passes()).await;
        self.changes = self.changes.resubscribe();
        self.revisions.mark_unchanged();
        goes_on
    }
}

/// Stores the nodes' key reports, and activates new keys when they are due. Runs on the leader.
pub async fn drive(context: Context) {
    tokio::select! {
        () = key_reports::store(&context) => {}
        () = activate(&context) => {}
    }
}

async fn activate(context: &Context) {
    let mut watch = Watch::new(context);
    let found = context.store.state().key_epochs();
    (context.managers).expect_returns(found.next.unwrap_or(found.active));
    loop {
        let next = context.store.state().key_epochs().next;
        let progress = next.map(|epoch| progress(context, epoch));
        if let Some((progress, false)) = &progress
            && progress.waiting.is_empty()
        {
            let epoch = progress.epoch;
            match context
                .store
                .propose(Command::ActivateKeys { epoch }, None)
                .await
            {
                Ok(_) => tracing::info!(epoch, "new label keys activated"),
                Err(error) => {
                    tracing::error!(epoch, %error, "failed to activate the new label keys")
                }
            }
        }
        if !watch
            .changed(context, progress.is_some_and(|it| it.1))
            .await
        {
            return;
        }
    }
}
