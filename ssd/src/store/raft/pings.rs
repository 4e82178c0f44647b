//! The leader's pings, by which the voters notice its loss quickly.
//!
//! They have their own thread and connections. So they wait neither for the disk, nor behind a snapshot, nor for
//! thousands of managers that connect at once, and a busy leader is not mistaken for a lost one.

use std::io;
use std::time::Duration;

use dsi_api::peers::peers_client::PeersClient;
use dsi_api::peers::{PingRequest, Vitals};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use prost::Message as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::network::Network;
use crate::state::servers::Server;
use crate::store::log::types::{Metrics, Raft, Types};
use crate::store::log::wire;
use crate::vitals::AllVitals;

/// How many pings the leader sends each voter in one heartbeat interval.
pub const PINGS: u32 = 5;

/// Starts the thread that sends the leader's pings. It ends when Raft stops.
pub fn start(raft: &Raft, network: Network, heartbeat: Duration) -> io::Result<()> {
    let metrics = raft.metrics();
    let (started, result) = std::sync::mpsc::channel();
    let run = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        match builder.enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(()));
                runtime.block_on(ping_voters(metrics, network, heartbeat));
            }
            Err(error) => drop(started.send(Err(error))),
        }
    };
    std::thread::Builder::new()
        .name("pings".into())
        .spawn(run)?;
    result.recv().map_err(io::Error::other)?
}

async fn ping_voters(
    mut metrics: WatchReceiverOf<Types, Metrics>,
    network: Network,
    heartbeat: Duration,
) {
    let (mut current, mut tasks) = (None, JoinSet::new());
    loop {
        let leadership = {
            let now = metrics.borrow_and_update();
            let leads = now.state == ServerState::Leader && now.running_state.is_ok();
            leads.then(|| (now.vote, now.membership_config.clone()))
        };
        if leadership != current {
            tasks.shutdown().await;
            current = leadership;
            if let Some((vote, config)) = &current {
                for to in config
                    .voter_ids()
                    .filter(|id| *id != vote.leader_id.node_id)
                {
                    if let Some(Some(server)) = config.membership().get_node(&to) {
                        let ballot = Some(wire::ballot(vote));
                        let request = PingRequest { to, ballot };
                        tasks.spawn(ping(network.clone(), server.clone(), request, heartbeat));
                    }
                }
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

async fn ping(network: Network, server: Server, request: PingRequest, heartbeat: Duration) {
    while let Ok(channel) = network.connect(&server) {
        let mut client = PeersClient::new(channel);
        loop {
            let next = Instant::now() + heartbeat / PINGS;
            // Keep the connection after a ping times out, because it may still be in its handshake.
            match timeout(heartbeat, client.ping(request)).await {
                Ok(Ok(response)) => {
                    let bytes = response.metadata().get_bin(AllVitals::METADATA);
                    let vitals = bytes.and_then(|it| Vitals::decode(it.to_bytes().ok()?).ok());
                    network.vitals().set(request.to, vitals.unwrap_or_default());
                }
                Ok(Err(_)) => break,
                Err(_) => {}
            }
            sleep_until(next).await;
        }
        // The server is down. The next connection uses the current credentials.
        sleep(heartbeat / 2).await;
    }
}
