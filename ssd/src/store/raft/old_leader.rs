//! Stops a server whose leader is older than the previous release. A leader's messages do not show its release, so the
//! follower asks it once in each term.

use std::time::Duration;

use dsi_transport::servers::is_too_old;
use openraft::async_runtime::WatchReceiver as _;
use tonic::transport::Channel;

use super::network::Network;
use crate::state::servers::Server;
use crate::store::log::types::{Metrics, Raft, Vote};

/// How often to look for a new leader.
const POLL: Duration = Duration::from_secs(1);

/// Checks each new leader, until the task is aborted.
pub(crate) async fn watch(raft: Raft, network: Network) {
    let mut checked = None;
    loop {
        let leader = other_leader(&raft.metrics().borrow_watched());
        if let Some((vote, server)) = leader
            && checked != Some(vote)
            && let Ok(channel) = network.connect(&server)
            && check(&raft, &server.name, channel).await
        {
            checked = Some(vote);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The leader and its vote, unless it is this server or an arbiter, which has no service to ask.
fn other_leader(metrics: &Metrics) -> Option<(Vote, Server)> {
    let id = metrics.current_leader.filter(|id| *id != metrics.id)?;
    let server = metrics
        .membership_config
        .membership()
        .get_node(&id)?
        .clone()?;
    (!server.arbiter).then_some((metrics.vote, server))
}

/// Stops Raft if the leader is too old, which makes the server exit. Returns whether the leader has answered.
pub(crate) async fn check(raft: &Raft, name: &str, leader: Channel) -> bool {
    let answer = is_too_old(leader).await;
    if answer == Some(true) {
        tracing::error!(
            "stopping: {}",
            dsi_api::too_old(&format!("the leader `{name}`"))
        );
        let _ = raft.shutdown().await;
    }
    answer.is_some()
}
