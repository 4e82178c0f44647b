//! Stores the key epochs that managers report. These decide which keys other nodes use to send to a node.
//!
//! A rotation makes every node report twice, so the reports that arrive together share commands.

use tokio::task::JoinSet;

use crate::context::Context;
use crate::state::{Command, NODES_AT_ONCE};

/// Stores the managers' reports of key epochs while this server is the leader. If a commit fails, the manager's next
/// report repeats it.
pub(super) async fn store(context: &Context) {
    loop {
        let mut reports = context.managers.take_key_epochs().await;
        {
            let state = context.store.state();
            reports.retain(|snid, (verifies, sends)| {
                let node = state.nodes().get(snid);
                node.is_some_and(|it| *verifies > it.verifies_epoch || *sends > it.sends_epoch)
            });
        }
        let mut commits = JoinSet::new();
        for part in Vec::from_iter(reports).chunks(NODES_AT_ONCE) {
            let command = Command::KeysTakenBy(part.iter().copied().collect());
            let (store, limits) = (context.store.clone(), context.limits.clone());
            commits.spawn(async move {
                let _permit = limits.store.acquire().await;
                store.propose(command, None).await.err()
            });
        }
        if let Some(error) = commits.join_all().await.into_iter().flatten().next() {
            tracing::error!(%error, "failed to store the nodes' key epochs");
        }
        tokio::time::sleep(context.pause_between_passes()).await;
    }
}
