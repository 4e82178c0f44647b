//! Confirmation of a policy, and rollback by the nodes and by the server.

use std::time::Duration;

use dsi_api::v1;
use dsi_testing::{Cluster, until, within};
use smd::store::directory::Directory;
use tonic::{Code, Status};

use crate::support::kernel::FakeKernel;
use crate::support::{ClusterExt as _, assert_refused, bundle, collect, source, until_in_force};

/// Applies a permissive policy that requires confirmation. Its rollback policy is [`Cluster::policy`] of the next
/// version.
async fn apply_unconfirmed(
    cluster: &Cluster,
    version: u64,
    within: Duration,
) -> Result<(), Status> {
    let request = v1::ApplyPolicyRequest {
        policy: Some(bundle(
            &cluster.signer,
            cluster.uuid(),
            version,
            &source("permissive"),
        )),
        wait: true,
        way_back: Some(cluster.policy(version + 1)),
        confirm_within_ms: within.as_millis().try_into().unwrap(),
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(request).await.map(drop)
}

/// Confirms a policy of [`apply_unconfirmed`].
async fn confirm(cluster: &Cluster, version: u64, confirms: u64) -> Result<(), Status> {
    let request = v1::ApplyPolicyRequest {
        policy: Some(bundle(
            &cluster.signer,
            cluster.uuid(),
            version,
            &source("permissive"),
        )),
        wait: true,
        confirms,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_a_server_roll_back_an_unconfirmed_policy() {
    let mut cluster = Cluster::start().await;
    let (munster, mut colby) = (
        cluster.node("munster", "192.0.2.1").await,
        cluster.node("colby", "192.0.2.2").await,
    );
    for name in ["munster", "colby"] {
        cluster
            .until_node(name, "it is connected", |node| node.connected)
            .await;
    }
    assert!(cluster.apply(cluster.policy(3)).await.unwrap().done);
    let hour = Duration::from_secs(3600);
    apply_unconfirmed(&cluster, 5, hour).await.unwrap();
    cluster.first.stop().await;
    for node in [&munster, &colby] {
        let state = node.kernel.state();
        assert_eq!((state.policy_version, state.enforcing), (5, false));
    }
    // One manager keeps running, and the other restarts.
    colby.stop().await;
    colby.start().await;
    munster.advance(hour);
    colby.advance(hour);
    cluster.advance(hour);
    until_in_force(&[&munster, &colby], 6).await;
    for node in [&munster, &colby] {
        let state = node.kernel.state();
        assert_eq!((state.enforcing, state.installs), (true, 3));
        until("it is on the disk, and its way back is not", async || {
            let directory = Directory::new(&node.directory);
            let policy = directory.policy().unwrap().unwrap();
            (policy.version == 6 && directory.rollback().unwrap().is_none()).then_some(())
        })
        .await;
    }
    // A server that was offline at the deadline rolls back too.
    cluster.first.start().await;
    until("the server has gone back", async || {
        (cluster.newest_policy().await == 6).then_some(())
    })
    .await;
    let late = confirm(&cluster, 7, 5).await;
    assert_refused(late, Code::FailedPrecondition, "`dsictl policy rollback 5`");
    assert!(cluster.apply(cluster.policy(7)).await.unwrap().done);
    until_in_force(&[&munster, &colby], 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_policy_stays_and_reaches_nodes_that_were_offline() {
    let mut cluster = Cluster::start().await;
    let (munster, mut colby) = (
        cluster.node("munster", "192.0.2.1").await,
        cluster.node("colby", "192.0.2.2").await,
    );
    for name in ["munster", "colby"] {
        cluster
            .until_node(name, "it is connected", |node| node.connected)
            .await;
    }
    assert!(cluster.apply(cluster.policy(3)).await.unwrap().done);
    let hour = Duration::from_secs(3600);
    for (bad, code, word) in [
        (0, Code::InvalidArgument, "needs both a rollback policy"),
        (25 * 3600, Code::InvalidArgument, "86400 seconds"),
    ] {
        let refused = apply_unconfirmed(&cluster, 5, Duration::from_secs(bad)).await;
        assert_refused(refused, code, word);
    }
    apply_unconfirmed(&cluster, 5, hour).await.unwrap();
    until_in_force(&[&munster, &colby], 5).await;
    // The node reboots and rolls back, because it cannot know how long it was down.
    colby.stop().await;
    let directory = Directory::new(&colby.directory);
    let mut trial = directory.rollback().unwrap().unwrap();
    trial.boot = "another".into();
    directory.save_rollback(&trial).unwrap();
    colby.kernel = FakeKernel::new();
    colby.start().await;
    until_in_force(&[&colby], 6).await;
    assert_eq!(colby.kernel.state().installs, 1, "5 was not in force again");
    // A server that restarts meanwhile still awaits the confirmation.
    cluster.first.stop().await;
    cluster.first.start().await;
    let refused = cluster.apply(cluster.policy(7)).await;
    assert_refused(refused, Code::FailedPrecondition, "policy 5 is awaiting");
    assert_refused(
        confirm(&cluster, 7, 3).await,
        Code::FailedPrecondition,
        "policy 3 is not awaiting",
    );
    confirm(&cluster, 7, 5).await.unwrap();
    until_in_force(&[&munster, &colby], 7).await;
    // The kernel has the policy a moment before the rollback policy is deleted from disk.
    until("the way back is forgotten", async || {
        let trial = Directory::new(&munster.directory).rollback();
        trial.ok()?.is_none().then_some(())
    })
    .await;
    cluster.advance(2 * hour);
    munster.advance(2 * hour);
    colby.advance(2 * hour);
    let mut admin = cluster.admin().await;
    let status = admin
        .get_status(v1::GetStatusRequest::default())
        .await
        .unwrap();
    let status = status.into_inner();
    assert_eq!((status.policy_version, status.pending), (7, None));
    // The managers have passed the deadline when they take the next policy, and have installed nothing else.
    let installs = || [&munster, &colby].map(|node| node.kernel.state().installs);
    let before = installs();
    until_in_force(&[&munster, &colby], 7).await;
    assert!(cluster.apply(cluster.policy(8)).await.unwrap().done);
    until_in_force(&[&munster, &colby], 8).await;
    assert_eq!(installs(), before.map(|count| count + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn server_rolls_back_a_policy_that_is_not_confirmed_in_time() {
    let mut cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    cluster
        .until_node("munster", "it is connected", |node| node.connected)
        .await;
    assert!(cluster.apply(cluster.policy(3)).await.unwrap().done);
    let hour = Duration::from_secs(3600);
    // The deadline passes once while the server runs and once while it is stopped. The nodes get the rollback in both
    // cases.
    for (version, runs) in [(5, true), (7, false)] {
        apply_unconfirmed(&cluster, version, hour).await.unwrap();
        until_in_force(&[&munster], version).await;
        if !runs {
            cluster.first.stop().await;
        }
        cluster.advance(2 * hour);
        if !runs {
            cluster.first.start().await;
        }
        until_in_force(&[&munster], version + 1).await;
        assert!(munster.kernel.state().enforcing);
        assert_eq!(cluster.newest_policy().await, version + 1);
    }
    // An administrator can roll back immediately, but only once.
    apply_unconfirmed(&cluster, 9, hour).await.unwrap();
    let take_back = async || {
        let request = v1::TakePolicyBackRequest {
            version: 9,
            comment: String::new(),
            wait: true,
        };
        let answers = cluster.admin().await.take_policy_back(request).await?;
        within(
            "every node has answered",
            collect(&mut answers.into_inner()),
        )
        .await
    };
    let last = take_back().await.unwrap().pop().unwrap();
    assert_eq!((last.version, last.enforcing, last.done), (10, 1, true));
    assert_refused(
        take_back().await,
        Code::FailedPrecondition,
        "was rolled back",
    );
}
