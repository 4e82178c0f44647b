//! The `Inspection` service from the server to the managers: audit levels, long lists, and the limits of a capture.

use dsi_api::inspection::{MAX_CAPTURE_BYTES, MAX_REQUESTS};
use dsi_api::v1::inspection_client::InspectionClient;
use dsi_api::v1::{self, AuditLevel};
use dsi_netlink::{CapturedPacket, Level, SocketEntry};
use dsi_testing::{Cluster, until, within};
use tonic::Code;
use tonic::transport::Channel;

use crate::support::{ClusterExt as _, Node, assert_refused, collect, next};

async fn client(cluster: &Cluster) -> InspectionClient<Channel> {
    InspectionClient::new(cluster.profile().connect().await.unwrap())
}

pub fn setting(node: &str, scid: u32, level: AuditLevel) -> v1::AuditLevelSetting {
    let (node, level) = (node.into(), level.into());
    v1::AuditLevelSetting { node, scid, level }
}

/// Sets an audit level, and retries until the leader knows that every server supports audit levels.
async fn set(cluster: &Cluster, setting: v1::AuditLevelSetting) {
    until("the level is set", async || {
        match client(cluster).await.set_audit_level(setting.clone()).await {
            Err(status) if status.message().contains("every server") => None,
            result => Some(result.unwrap()),
        }
    })
    .await;
}

fn levels(node: &Node) -> Option<(Level, Vec<(u32, Level)>)> {
    node.kernel.inspection.lock().levels.clone()
}

pub async fn until_levels(node: &Node, level: Level, zones: &[(u32, Level)]) {
    let has_them = async || (levels(node)? == (level, zones.to_vec())).then_some(());
    until("the module has the levels", has_them).await;
}

fn capture(nodes: &[&str]) -> v1::CaptureRequest {
    v1::CaptureRequest {
        scid: 10,
        nodes: nodes.iter().map(|name| (*name).to_owned()).collect(),
        duration_ms: 3_600_000,
        max_bytes: MAX_CAPTURE_BYTES,
        snap_length: 0,
        reason: "a test".into(),
    }
}

fn send(node: &Node, count: usize, length: u32) {
    let packet = CapturedPacket {
        time_ns: 1,
        outgoing: true,
        length,
        data: vec![7; length as usize],
    };
    let mut module = node.kernel.inspection.lock();
    module.packets.extend(std::iter::repeat_n(packet, count));
}

async fn until_stopped(node: &Node) {
    let stopped = async || {
        node.kernel
            .inspection
            .lock()
            .capture
            .is_none()
            .then_some(())
    };
    until("the capture has stopped", stopped).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn levels_reach_the_modules_and_survive_reloads_and_restarts() {
    let mut cluster = Cluster::start().await;
    let mut munster = cluster.node("munster", "192.0.2.1").await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    set(&cluster, setting("colby", 10, AuditLevel::Off)).await;
    set(&cluster, setting("colby", 0, AuditLevel::Flows)).await;
    set(&cluster, setting("", 10, AuditLevel::Connections)).await;
    set(&cluster, setting("", 0, AuditLevel::Denied)).await;
    let zones = vec![(10, Level::Connections)];
    assert_eq!(levels(&munster), Some((Level::Denied, zones.clone())));
    assert_eq!(levels(&colby), Some((Level::Flows, vec![(10, Level::Off)])));
    set(&cluster, setting("colby", 10, AuditLevel::Unspecified)).await;
    assert_eq!(levels(&colby), Some((Level::Flows, zones.clone())));
    let unknown = setting("gouda", 0, AuditLevel::Off);
    let unknown = client(&cluster).await.set_audit_level(unknown).await;
    assert_refused(unknown, Code::NotFound, "gouda");

    cluster.first.stop().await;
    munster.kernel.load();
    until_levels(&munster, Level::Denied, &zones).await;
    munster.stop().await;
    munster.kernel.load();
    cluster.first.start().await;
    munster.start().await;
    until_levels(&munster, Level::Denied, &zones).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn module_that_refuses_is_reported_and_stops_a_capture_on_the_other_nodes() {
    let cluster = Cluster::start().await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    munster.kernel.inspection.lock().refuses = true;
    let mut client = client(&cluster).await;
    let refused = client.capture(capture(&["colby", "munster"])).await;
    let why = "node `munster`: inspection: the module refused";
    assert_refused(refused, Code::FailedPrecondition, why);
    until_stopped(&colby).await;

    set(&cluster, setting("", 0, AuditLevel::Off)).await;
    let complains = |node: &v1::Node| node.last_error.contains("cannot apply the audit levels");
    cluster
        .until_node("munster", "it complains", complains)
        .await;
    munster.kernel.inspection.lock().refuses = false;
    set(&cluster, setting("", 0, AuditLevel::Unspecified)).await;
    let is_content = |node: &v1::Node| node.last_error.is_empty();
    cluster
        .until_node("munster", "it is content", is_content)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_that_is_longer_than_the_window_arrives_whole() {
    let cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    let socket = |port| SocketEntry {
        protocol: 6,
        state: 1,
        local: ([192, 0, 2, 1], port).into(),
        peer: Some(([192, 0, 2, 2], 5432).into()),
        inode: 0,
        scid: 10,
        peer_scid: 20,
        peer_snid: 2,
    };
    node.kernel.inspection.lock().sockets = (1..=20_000).map(socket).collect();
    let mut client = client(&cluster).await;
    let request = v1::InspectRequest {
        node: "munster".into(),
    };
    let list = client.list_sockets(request.clone()).await.unwrap();
    let ports = list.get_ref().sockets.iter().map(|it| it.local_port);
    assert!(ports.eq(1..=20_000));
    // Finished requests no longer count against the limit of open requests.
    for _ in 0..3 * MAX_REQUESTS {
        client.list_processes(request.clone()).await.unwrap();
    }

    node.stop().await;
    let is_offline = async || {
        let status = client.list_processes(request.clone()).await.unwrap_err();
        status.message().contains("offline").then_some(())
    };
    until("the node is offline", is_offline).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_capture_delays_no_policy_and_counts_every_lost_packet() {
    const SENT: u64 = 4000;
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let started = client(&cluster).await.capture(capture(&["munster"])).await;
    let mut parts = started.unwrap().into_inner();
    send(&node, SENT as usize, 8000);
    node.kernel.inspection.lock().lost = 5;
    let is_read = async || {
        node.kernel
            .inspection
            .lock()
            .packets
            .is_empty()
            .then_some(())
    };
    until("the manager has read the packets", is_read).await;

    // Nobody reads the capture. Applying a policy needs both directions of the manager's stream.
    assert!(cluster.apply(cluster.policy(1)).await.unwrap().done);
    let second = client(&cluster).await.capture(capture(&["munster"])).await;
    assert_refused(second, Code::FailedPrecondition, "another capture");

    let (mut packets, mut lost) = (0, 0);
    while packets + lost < SENT + 5 {
        let part = next("more packets", &mut parts).await;
        assert_eq!(part.node, "munster");
        packets += part.packets.len() as u64;
        lost += part.lost;
    }
    assert_eq!(packets + lost, SENT + 5);
    assert!(packets > 0 && lost > 5, "{packets} packets, {lost} lost");
    drop(parts);
    until_stopped(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn capture_ends_at_its_limits_and_with_its_server() {
    let mut cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    let mut client = client(&cluster).await;
    let mut start = async |change: fn(&mut v1::CaptureRequest)| {
        let mut request = capture(&["munster", "colby"]);
        change(&mut request);
        client.capture(request).await.map(|it| it.into_inner())
    };
    let invalid = Code::InvalidArgument;
    assert_refused(start(|it| it.duration_ms += 1).await, invalid, "1h");
    assert_refused(start(|it| it.max_bytes += 1).await, invalid, "4GiB");
    assert_refused(start(|it| it.scid = 1).await, invalid, "reserved");
    assert_refused(start(|it| it.nodes.clear()).await, invalid, "nodes");
    assert_refused(start(|it| it.reason.clear()).await, invalid, "reason");

    // Each packet counts as 1000 bytes. Neither node alone reaches the capture's size limit.
    let mut parts = start(|it| it.max_bytes = 10_000).await.unwrap();
    send(&munster, 8, 956);
    send(&colby, 8, 956);
    let parts = within("it ends", collect(&mut parts)).await.unwrap();
    assert_eq!(parts.iter().map(|it| it.packets.len()).sum::<usize>(), 10);
    assert!(parts.last().unwrap().size_reached);
    until_stopped(&munster).await;
    until_stopped(&colby).await;

    let mut parts = start(|it| it.duration_ms = 200).await.unwrap();
    let parts = within("it ends", collect(&mut parts)).await.unwrap();
    assert!(parts.iter().all(|part| !part.size_reached));
    assert_eq!(munster.kernel.inspection.lock().capture, None);

    let mut parts = start(|it| it.snap_length = 96).await.unwrap();
    assert_eq!(munster.kernel.inspection.lock().capture, Some((10, 96)));
    cluster.first.stop().await;
    within("it ends", collect(&mut parts)).await.unwrap_err();
    until_stopped(&munster).await;
}
