//! Key rotation under traffic.

use std::time::Duration;

use dsi_api::v1;
use dsi_api::v1::alarms_client::AlarmsClient;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_testing::{Cluster, until, within};
use dsi_transport::tls;
use smd::store::directory::Directory;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::support::kernel::FakeKernel;
use crate::support::{ClusterExt as _, Node, assert_refused, collect, next};

/// Labels packets between all nodes until it is stopped, and counts those that the receiver rejects.
struct Traffic {
    stop: CancellationToken,
    task: JoinHandle<(u64, Vec<String>)>,
}

/// Stops the task when a test fails, because a runtime waits for its blocking tasks before it ends.
impl Drop for Traffic {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Traffic {
    fn start(kernels: Vec<(u32, FakeKernel)>) -> Self {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::task::spawn_blocking(move || {
            let (mut sent, mut lost) = (0, Vec::new());
            while sent == 0 || !stopped.is_cancelled() {
                // Leaves the processor to the rotation.
                std::thread::sleep(Duration::from_micros(100));
                for (from, sender) in &kernels {
                    for (to, receiver) in kernels.iter().filter(|(to, _)| to != from) {
                        let label = sender.state().label_to(*to);
                        sent += 1;
                        let taken =
                            label.is_some_and(|label| receiver.state().verifies(*from, label));
                        // This thread may stall for two key rotations, which no real packet does. So a rejection counts
                        // only if the label is still current.
                        if !taken && sender.state().label_to(*to) == label {
                            let epoch = label.map(|(epoch, _)| epoch);
                            lost.push(format!("{from} to {to}, epoch {epoch:?}"));
                        }
                    }
                }
            }
            (sent, lost)
        });
        Self { stop, task }
    }

    async fn lost_nothing(mut self) {
        self.stop.cancel();
        let (sent, lost) = within("the traffic ends", &mut self.task).await.unwrap();
        assert!(sent > 0 && lost.is_empty(), "of {sent} packets: {lost:?}");
    }
}

/// Three nodes that know each other, and their traffic.
async fn talking(cluster: &Cluster) -> ([Node; 3], Traffic) {
    let nodes = [
        cluster.node("munster", "192.0.2.1").await,
        cluster.node("colby", "192.0.2.2").await,
        cluster.node("limerick", "192.0.2.3").await,
    ];
    until("all can send to all", async || {
        let kernels = nodes.iter().map(|node| node.kernel.state());
        kernels
            .clone()
            .all(|state| state.active_epoch == 1 && state.nodes.len() == 3)
            .then_some(())?;
        kernels
            .zip(1..)
            .all(|(state, own)| (1..=3).all(|to| to == own || state.label_to(to).is_some()))
            .then_some(())
    })
    .await;
    let kernels = nodes
        .iter()
        .map(|node| (node.description.snid, node.kernel.clone()));
    let traffic = Traffic::start(kernels.collect());
    (nodes, traffic)
}

/// Rotates the keys, and returns the last progress message.
async fn rotate(cluster: &Cluster, force: bool) -> Result<v1::RotateKeysProgress, tonic::Status> {
    let request = v1::RotateKeysRequest { force };
    let mut progress = cluster
        .admin()
        .await
        .rotate_keys(request)
        .await?
        .into_inner();
    let messages = within("the keys are changed", collect(&mut progress)).await?;
    Ok(messages.last().expect("there is a last message").clone())
}

/// Rotates the keys as soon as the nodes have completed the previous rotation.
async fn rotate_when_settled(cluster: &Cluster) -> v1::RotateKeysProgress {
    until("the nodes have come through the last change", async || {
        rotate(cluster, false).await.ok()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_rotate_under_traffic_and_those_of_two_rotations_ago_are_rejected() {
    let cluster = Cluster::start().await;
    let (nodes, traffic) = talking(&cluster).await;
    let [munster, colby, _] = &nodes;
    let first = munster.kernel.state().label_to(2).unwrap();
    assert_eq!(first.0, 1);
    let done = rotate_when_settled(&cluster).await;
    assert!(done.finished && done.active && done.epoch == 2);
    assert_eq!(done.done, ["munster", "colby", "limerick"]);
    assert!(
        colby.kernel.state().verifies(1, first),
        "valid for one change"
    );
    rotate_when_settled(&cluster).await;
    for node in &nodes {
        let state = node.kernel.state();
        assert_eq!(state.active_epoch, 3);
        assert_eq!(state.secrets.keys().copied().collect::<Vec<_>>(), [2, 3]);
    }
    assert!(!colby.kernel.state().verifies(1, first));
    let now = munster.kernel.state().label_to(2).unwrap();
    assert!(now.0 >= 2 && colby.kernel.state().verifies(1, now));
    traffic.lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_is_offline_during_a_rotation_loses_nothing_and_delays_the_next() {
    let cluster = Cluster::start().await;
    let (mut nodes, traffic) = talking(&cluster).await;
    nodes[2].stop().await;
    cluster
        .until_node("limerick", "it is gone", |node| !node.connected)
        .await;
    let done = rotate_when_settled(&cluster).await;
    assert!(done.finished);
    assert_eq!(
        (done.done.len(), done.away.as_slice()),
        (2, ["limerick".to_owned()].as_slice())
    );
    let refused = rotate(&cluster, false).await;
    assert_refused(refused, Code::FailedPrecondition, "limerick");
    // The offline node's kernel keeps its old keys, and the others keep using the old epoch towards it.
    assert_eq!(nodes[2].kernel.state().active_epoch, 1);
    assert_eq!(nodes[0].kernel.state().label_to(3).unwrap().0, 1);
    assert_eq!(nodes[0].kernel.state().label_to(2).unwrap().0, 2);
    nodes[2].start().await;
    until("all use the new keys", async || {
        let [a, b, c] = [0, 1, 2].map(|at: usize| nodes[at].kernel.state());
        let epochs = [a.label_to(3)?.0, b.label_to(3)?.0, c.label_to(1)?.0];
        (epochs == [2, 2, 2]).then_some(())
    })
    .await;
    assert_eq!(rotate_when_settled(&cluster).await.epoch, 3);
    traffic.lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_stops_during_a_rotation_resumes_it() {
    let mut cluster = Cluster::start().await;
    let (mut nodes, traffic) = talking(&cluster).await;
    // Stop the node's manager, so that its kernel gets no new keys.
    nodes[2].stop().await;
    cluster
        .until_node("limerick", "it is gone", |node| !node.connected)
        .await;
    // The test impersonates the node: it is connected, but never loads the keys.
    let credentials = Directory::new(&nodes[2].directory).credentials().unwrap();
    let servers = cluster.profile().cluster.servers;
    let channel = tls::connect(&servers, &credentials).await.unwrap();
    let (out, queue) = tokio::sync::mpsc::channel(4);
    let bodies = [
        v1::from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: env!("CARGO_PKG_VERSION").into(),
            ..v1::Hello::default()
        }),
        v1::from_manager::Body::State(v1::State {
            mode: "enforcing".into(),
            ..v1::State::default()
        }),
    ];
    for body in bodies {
        let message = v1::FromManager { body: Some(body) };
        out.send(message).await.unwrap();
    }
    let stream = tokio_stream::wrappers::ReceiverStream::new(queue);
    let silent = ManagerClient::new(channel).sync(stream).await.unwrap();
    cluster
        .until_node("limerick", "it is there", |node| {
            node.connected && node.mode == "enforcing"
        })
        .await;
    let mut admin = cluster.admin().await;
    let request = v1::RotateKeysRequest { force: false };
    let mut progress = until("the change begins", async || {
        admin.rotate_keys(request).await.ok()
    })
    .await
    .into_inner();
    until("only the silent one is waited for", async || {
        let message = next("a step of the change", &mut progress).await;
        assert!(!message.active);
        (message.waiting == ["limerick"]).then_some(())
    })
    .await;
    let under_way = rotate(&cluster, false).await;
    assert_refused(under_way, Code::FailedPrecondition, "limerick");
    drop(progress);
    cluster.first.stop().await;
    drop((silent, out));
    cluster.first.start().await;
    let mut admin = cluster.admin().await;
    let status = admin.get_status(v1::GetStatusRequest::default()).await;
    let status = status.unwrap().into_inner();
    assert_eq!((status.key_epoch, status.next_key_epoch), (1, 2));
    nodes[2].start().await;
    until("all use the new keys", async || {
        nodes
            .iter()
            .all(|node| node.kernel.state().active_epoch == 2)
            .then_some(())
    })
    .await;
    assert_eq!(rotate_when_settled(&cluster).await.epoch, 3);
    traffic.lost_nothing().await;
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Waits until every node has stored `epoch` as the active one, with this epoch for its tunnel key.
async fn until_epochs(nodes: &[Node], epoch: u32, tunnel_epoch: u32) {
    for node in nodes {
        let stored = until("the node has the new keys", async || {
            let peers = Directory::new(&node.directory).peers().unwrap()?;
            let active = peers
                .keys
                .iter()
                .find(|keys| keys.active && keys.epoch >= epoch)?;
            Some((active.epoch, active.tunnel_epoch))
        });
        assert_eq!(stored.await, (epoch, tunnel_epoch));
        until("its kernel has them", async || {
            (node.kernel.state().active_epoch == epoch).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_rotate_daily_and_only_a_manual_rotation_replaces_tunnel_keys() {
    let cluster = Cluster::start().await;
    let (nodes, traffic) = talking(&cluster).await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    let first = nodes[0].kernel.state().label_to(2).unwrap();
    for epoch in [2, 3] {
        cluster.advance(DAY);
        until_epochs(&nodes, epoch, 1).await;
    }
    // The automatic rotation may not have finished.
    assert_eq!(rotate(&cluster, false).await.unwrap().epoch, 4);
    until_epochs(&nodes, 4, 4).await;
    assert!(!nodes[1].kernel.state().verifies(1, first));
    cluster.advance(DAY);
    until_epochs(&nodes, 5, 4).await;
    traffic.lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn daily_rotation_waits_for_an_offline_node_and_raises_an_alarm() {
    let cluster = Cluster::start().await;
    let (mut nodes, traffic) = talking(&cluster).await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    nodes[2].stop().await;
    cluster
        .until_node("limerick", "it is gone", |node| !node.connected)
        .await;
    let alarm = until("the alarm", async || {
        cluster.advance(DAY);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut client = AlarmsClient::new(cluster.leader().await);
        let listed = client.list_alarms(v1::ListAlarmsRequest::default()).await;
        let mut alarms = listed.ok()?.into_inner().alarms.into_iter();
        alarms.find(|alarm| alarm.kind == "rotation-blocked")
    });
    assert!(alarm.await.summary.contains(": limerick;"));
    until_epochs(&nodes, 1, 1).await;
    nodes[2].start().await;
    until_epochs(&nodes, 2, 1).await;
    traffic.lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_server_overtakes_the_epochs_that_its_nodes_have_reached() {
    let mut cluster = Cluster::start().await;
    let (nodes, _) = talking(&cluster).await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    let store = cluster.first.directory.join(ssd::config::STORE);
    cluster.first.stop().await;
    let backup = std::fs::read(&store).unwrap();
    cluster.first.start().await;
    for epoch in 2..=4 {
        cluster.advance(DAY);
        until_epochs(&nodes, epoch, 1).await;
    }
    cluster.first.stop().await;
    std::fs::write(&store, backup).unwrap();
    cluster.first.start().await;
    until_epochs(&nodes, 6, 1).await;
    let joined = cluster.node("cork", "192.0.2.4").await;
    until("an old node accepts the new one's labels", async || {
        let label = joined.kernel.state().label_to(1)?;
        nodes[0].kernel.state().verifies(4, label).then_some(())
    })
    .await;
}
