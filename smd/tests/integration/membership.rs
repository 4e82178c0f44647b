//! Removing and quarantining nodes, their phases, and the lease.

use std::time::Duration;

use dsi_api::v1;
use dsi_netlink::Phase;
use dsi_testing::{Cluster, until, within};
use smd::store::directory::Directory;
use tonic::Code;

use crate::support::kernel::FakeKernel;
use crate::support::{ClusterExt as _, Node, assert_refused, collect, greet, next};

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_is_gone_from_every_kernel_and_cannot_return() {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let others = [
        cluster.node("colby", "192.0.2.2").await,
        cluster.node("limerick", "192.0.2.3").await,
    ];
    for name in ["munster", "colby", "limerick"] {
        cluster
            .until_node(name, "it has its keys", |node| node.key_epoch == 1)
            .await;
    }
    let mut admin = cluster.admin().await;
    let mut remove = async |name: &str| {
        let request = v1::RemoveNodeRequest {
            name: name.into(),
            released: false,
        };
        let mut progress = admin.remove_node(request).await?.into_inner();
        let messages = within("the others refuse it", collect(&mut progress)).await?;
        Ok(messages.last().expect("there is a last message").clone())
    };
    assert_refused(
        remove("cork").await,
        Code::NotFound,
        "node `cork` not found",
    );
    let done = remove("munster").await.unwrap();
    assert!(done.done);
    assert_eq!(done.node.unwrap().snid, 1);
    assert_eq!(done.refusing, ["colby", "limerick"]);
    assert_eq!((done.waiting.len(), done.away.len()), (0, 0));
    for node in &others {
        let known: Vec<u32> = node.kernel.state().nodes.into_keys().collect();
        assert_eq!(known, [2, 3], "when the command is answered");
    }
    assert_refused(remove("munster").await, Code::NotFound, "munster");

    // The removed node's certificate is refused although the cluster's CA issued it. Another node's is accepted,
    // and is recognised as a copy.
    let servers = cluster.profile().cluster.servers;
    let sync = async |name: &str| {
        let directory = Directory::new(&cluster.node_directory(name));
        greet(&servers, &directory.credentials().unwrap()).await
    };
    assert_refused(sync("munster").await, Code::PermissionDenied, "node 1");
    assert_refused(sync("colby").await, Code::AlreadyExists, "is a copy");

    // A later policy does not reach the removed node.
    cluster
        .until_node("colby", "it is back", |node| node.connected)
        .await;
    let last = cluster.apply(cluster.policy(1)).await.unwrap();
    assert_eq!((last.enforcing, last.expected), (2, 2));
    assert_eq!(munster.kernel.state().policy_version, 0);

    // The removed node's name and address can be reused by a new node.
    let token = cluster.token("munster").await;
    let again = cluster.join(&token, "munster-2", "192.0.2.1").await;
    assert_eq!(again.unwrap().snid, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_in_quarantine_is_gone_from_every_kernel_until_it_is_restored() {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    for name in ["munster", "colby"] {
        cluster
            .until_node(name, "it has its keys", |node| node.key_epoch == 1)
            .await;
    }
    let mut admin = cluster.admin().await;
    let mut set = async |name: &str, held: bool| {
        let request = v1::SetQuarantineRequest {
            name: name.into(),
            held,
            reason: "it scans".into(),
        };
        let mut progress = admin.set_quarantine(request).await?.into_inner();
        let messages = within("the others know", collect(&mut progress)).await?;
        Ok(messages.last().expect("there is a last message").clone())
    };
    let known = || -> Vec<u32> { colby.kernel.state().nodes.into_keys().collect() };
    assert_refused(
        set("cork", true).await,
        Code::NotFound,
        "node `cork` not found",
    );
    assert_eq!(known(), [1, 2]);

    let held = set("munster", true).await.unwrap();
    assert_eq!((held.done, held.finished), (vec!["colby".into()], true));
    let why = held.node.unwrap().quarantine.unwrap();
    assert_eq!((&*why.by, &*why.reason), ("anna", "it scans"));
    assert_eq!(known(), [2], "when the command is answered");

    // The quarantined node cannot open a stream, and a later policy does not reach it.
    let servers = cluster.profile().cluster.servers;
    let directory = Directory::new(&cluster.node_directory("munster"));
    let greeted = greet(&servers, &directory.credentials().unwrap()).await;
    assert_refused(greeted, Code::PermissionDenied, "`munster` is quarantined");
    let last = cluster.apply(cluster.policy(1)).await.unwrap();
    assert_eq!((last.enforcing, last.expected), (1, 1));
    assert_eq!(munster.kernel.state().policy_version, 0);

    let restored = set("munster", false).await.unwrap();
    assert_eq!(restored.node.unwrap().quarantine, None);
    assert_eq!(known(), [1, 2]);
    cluster
        .until_node("munster", "it is back by itself", |node| {
            node.connected && node.policy_version == 1
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn phase_is_in_the_kernel_when_acknowledged_and_survives_a_reboot_without_a_server() {
    let mut cluster = Cluster::start().await;
    let mut munster = cluster.node("munster", "192.0.2.1").await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    for name in ["munster", "colby"] {
        cluster
            .until_node(name, "it has its keys", |node| node.key_epoch == 1)
            .await;
    }
    let mut admin = cluster.admin().await;
    let mut set = async |phase: &str, names: &[&str]| {
        let request = v1::SetPhaseRequest {
            phase: phase.into(),
            names: names.iter().map(ToString::to_string).collect(),
        };
        let mut progress = admin.set_phase(request).await?.into_inner();
        let messages = within("the kernels know", collect(&mut progress)).await?;
        Ok(messages.last().expect("there is a last message").clone())
    };
    let running = set("running", &[]).await;
    assert_refused(running, Code::InvalidArgument, "installation, activation");
    let cork = set("installation", &["munster", "cork"]).await;
    assert_refused(cork, Code::NotFound, "node `cork` not found");
    assert_eq!(munster.kernel.state().phase, None, "nothing is half done");

    let done = set("installation", &["munster"]).await.unwrap();
    assert_eq!((done.done, done.finished), (vec!["munster".into()], true));
    let installation = Some(Phase::Installation);
    assert_eq!(munster.kernel.state().phase, installation);
    assert_eq!(colby.kernel.state().phase, None, "that of a fresh module");
    let all = set("configuration", &[]).await.unwrap();
    assert_eq!(all.done, ["munster", "colby"]);
    assert_eq!(colby.kernel.state().phase, Some(Phase::Configuration));
    set("installation", &["munster"]).await.unwrap();

    // The machine reboots while no server is running.
    munster.stop().await;
    cluster.first.stop().await;
    munster.kernel = FakeKernel::new();
    munster.start().await;
    until("it is in its phase", async || {
        (munster.kernel.state().phase == installation).then_some(())
    })
    .await;
    cluster.first.start().await;
    let back = |node: &v1::Node| node.connected && node.phase == "installation";
    cluster.until_node("munster", "it is back", back).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_node_refuses_a_removed_one_after_it_reconnects() {
    let cluster = Cluster::start().await;
    let mut colby = cluster.node("colby", "192.0.2.1").await;
    let _munster = cluster.node("munster", "192.0.2.2").await;
    until("colby's kernel knows both", async || {
        (colby.kernel.state().nodes.len() == 2).then_some(())
    })
    .await;
    colby.stop().await;
    cluster
        .until_node("colby", "it is gone", |node| !node.connected)
        .await;
    let mut admin = cluster.admin().await;
    let request = v1::RemoveNodeRequest {
        name: "munster".into(),
        released: false,
    };
    let mut progress = admin.remove_node(request).await.unwrap().into_inner();
    let answer = next("the answer", &mut progress).await;
    assert!(answer.done, "nobody is waited for in vain");
    assert_eq!(answer.away, ["colby"]);
    colby.start().await;
    until("colby's kernel has forgotten it", async || {
        (colby.kernel.state().nodes.len() == 1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_a_server_stops_trusting_its_peers_when_the_key_lease_expires() {
    let mut cluster = Cluster::create();
    cluster.first.configure = |config| {
        config.fail_safe_ports.clear();
        config.key_lease = Duration::from_secs(1);
    };
    cluster.first.start().await;
    let mut colby = cluster.node("colby", "192.0.2.1").await;
    let _munster = cluster.node("munster", "192.0.2.2").await;
    let knows = async |colby: &Node, what: &str, nodes: &[u32]| {
        until(what, async || {
            let known = colby.kernel.state().nodes;
            known.keys().eq(nodes).then_some(())
        })
        .await;
    };
    knows(&colby, "colby's kernel knows both", &[1, 2]).await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    // From here on colby reaches no server, and could not learn of a removal.
    cluster.first.stop().await;
    knows(&colby, "it believes itself only", &[1]).await;
    assert!(colby.kernel.state().enforcing, "the policy is in force");
    colby.stop().await;
    colby.kernel = FakeKernel::new();
    colby.start().await;
    until("its policy is in force", async || {
        colby.kernel.state().enforcing.then_some(())
    })
    .await;
    knows(&colby, "it still believes itself only", &[1]).await;
    cluster.first.start().await;
    knows(&colby, "a server has sent it the other node", &[1, 2]).await;
}
