//! Recovery from restarts, full or damaged disks, offline periods and module reloads.

use dsi_testing::{Cluster, until};
use smd::store::directory::Directory;

use crate::support::kernel::FakeKernel;
use crate::support::{ClusterExt as _, until_in_force};

#[tokio::test(flavor = "multi_thread")]
async fn node_that_restarts_without_a_server_enforces_from_its_disk() {
    let mut cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    let _peer = cluster.node("colby", "192.0.2.2").await;
    for name in ["munster", "colby"] {
        cluster
            .until_node(name, "it is connected", |node| node.connected)
            .await;
    }
    assert!(cluster.apply(cluster.policy(7)).await.unwrap().done);
    until("the keys are there", async || {
        let state = node.kernel.state();
        (state.active_epoch == 1
            && state
                .nodes
                .get(&2)
                .is_some_and(|node| !node.keys.is_empty()))
        .then_some(())
    })
    .await;
    let before = node.kernel.state();
    node.stop().await;
    cluster.first.stop().await;
    assert_eq!(
        node.kernel.state().policy_version,
        7,
        "without its manager the kernel goes on"
    );

    // The machine reboots.
    node.kernel = FakeKernel::new();
    node.start().await;
    let after = until("the stored policy is in force", async || {
        let state = node.kernel.state();
        (state.policy_version == 7).then_some(state)
    })
    .await;
    assert_eq!(after.image, before.image);
    assert_eq!(
        (after.secrets, after.active_epoch, after.snid),
        (before.secrets, 1, before.snid)
    );
    assert_eq!(after.nodes[&2].keys, before.nodes[&2].keys);

    cluster.first.start().await;
    cluster
        .until_node("munster", "it is back", |node| {
            node.connected && node.policy_version == 7
        })
        .await;
    assert!(cluster.apply(cluster.policy(8)).await.unwrap().done);
    assert_eq!(node.kernel.state().policy_version, 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_policy_write_is_retried_and_the_policy_survives_a_restart() {
    let mut cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    // A directory in the file's place makes the write fail.
    let file = node.directory.join("policy.bin");
    std::fs::create_dir(&file).unwrap();
    assert!(cluster.apply(cluster.policy(7)).await.unwrap().done);
    cluster
        .until_node("munster", "the error is reported", |node| {
            node.policy_version == 7 && node.last_error.contains("the policy could not be stored")
        })
        .await;
    std::fs::remove_dir(&file).unwrap();
    cluster
        .until_node("munster", "it is over", |node| node.last_error.is_empty())
        .await;
    node.stop().await;
    cluster.first.stop().await;
    node.kernel = FakeKernel::new();
    node.start().await;
    until_in_force(&[&node], 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_policy_on_the_disk_is_not_installed_and_the_server_replaces_it() {
    let mut cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    cluster
        .until_node("munster", "it is connected", |node| node.connected)
        .await;
    assert!(cluster.apply(cluster.policy(7)).await.unwrap().done);
    node.stop().await;
    cluster.first.stop().await;
    let directory = Directory::new(&node.directory);
    let mut stored = directory.policy().unwrap().unwrap();
    stored.image[200] ^= 1;
    directory.save_policy(&stored).unwrap();
    node.kernel = FakeKernel::new();
    node.start().await;
    until("the node's kernel is configured", async || {
        (node.kernel.state().snid == 1).then_some(())
    })
    .await;
    assert_eq!(node.kernel.state().policy_version, 0);
    cluster.first.start().await;
    until("the server has sent it again", async || {
        (node.kernel.state().policy_version == 7).then_some(())
    })
    .await;
    until("it is stored again", async || {
        directory
            .policy()
            .unwrap()
            .filter(|policy| policy.image == cluster.policy(7).image)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_node_catches_up_when_the_server_is_back() {
    let mut cluster = Cluster::start().await;
    let mut away = cluster.node("munster", "192.0.2.1").await;
    cluster
        .until_node("munster", "it is connected", |node| node.connected)
        .await;
    away.stop().await;
    cluster
        .until_node("munster", "it is gone", |node| !node.connected)
        .await;
    let last = cluster.apply(cluster.policy(2)).await.unwrap();
    assert_eq!(
        (last.enforcing, last.expected, last.done),
        (0, 0, true),
        "nobody is waited for in vain"
    );
    cluster.first.stop().await;
    cluster.first.start().await;
    assert_eq!(
        cluster.newest_policy().await,
        2,
        "what was acknowledged survives"
    );
    away.start().await;
    until("it has caught up", async || {
        (away.kernel.state().policy_version == 2).then_some(())
    })
    .await;
    let present = cluster.node("colby", "192.0.2.2").await;
    until("both know both", async || {
        (away.kernel.state().nodes.len() == 2 && present.kernel.state().nodes.len() == 2)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reloaded_module_is_reconfigured_and_gets_the_policy_it_had_refused() {
    let cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    cluster
        .until_node("munster", "it is connected", |node| node.connected)
        .await;
    assert!(cluster.apply(cluster.policy(2)).await.unwrap().done);
    node.kernel.refuse_policies(Some("out of memory"));
    assert!(cluster.apply(cluster.policy(3)).await.unwrap().done);
    cluster
        .until_node("munster", "the refusal is reported", |node| {
            node.last_error.contains("out of memory") && node.policy_version == 2
        })
        .await;
    // The module is reloaded between two polls.
    node.kernel.refuse_policies(None);
    node.kernel.load();
    cluster
        .until_node("munster", "it enforces the newest", |node| {
            node.policy_version == 3 && node.last_error.is_empty()
        })
        .await;
    let state = node.kernel.state();
    assert_eq!((state.snid, state.scid, state.nodes.len()), (1, 1, 1));
    assert_eq!(state.active_epoch, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn module_is_set_up_each_time_it_is_loaded() {
    let cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    cluster
        .until_node("munster", "it is connected", |node| node.connected)
        .await;
    assert!(cluster.apply(cluster.policy(2)).await.unwrap().done);
    node.kernel.unload();
    let reported = cluster
        .until_node("munster", "the absence is reported", |node| {
            !node.last_error.is_empty()
        })
        .await;
    assert!(
        reported.last_error.contains("insmod dsm.ko"),
        "{}",
        reported.last_error
    );
    assert_eq!(reported.policy_version, 0);
    let last = cluster.apply(cluster.policy(3)).await.unwrap();
    assert_eq!((last.enforcing, last.expected, last.done), (0, 1, true));

    node.kernel.load();
    cluster
        .until_node("munster", "it enforces again", |node| {
            node.policy_version == 3
        })
        .await;
    assert_eq!(node.kernel.state().nodes.len(), 1);
    // The module is reloaded between two polls.
    node.kernel.load();
    until("it enforces again", async || {
        (node.kernel.state().policy_version == 3).then_some(())
    })
    .await;
    cluster
        .until_node("munster", "nothing is amiss", |node| {
            node.policy_version == 3 && node.last_error.is_empty()
        })
        .await;
    node.stop().await;
}
