//! Three servers as processes: a leader that falls silent, and a follower whose disk is reverted.

use dsi_transport::servers;
use rustix::process::Signal;
use tokio::time::timeout;

use super::supervision::{serve_metrics, shows};
use super::{Cluster, DEADLINE, until};

#[tokio::test(flavor = "multi_thread")]
async fn client_of_a_silent_leader_finds_its_successor() {
    let (mut cluster, a) = Cluster::start().await;
    let members = [
        a,
        cluster.add("b", false).await,
        cluster.add("c", false).await,
    ];
    cluster.until_votes(3).await;
    cluster.admit("amsterdam").await;
    let credentials = &cluster.profile.credentials;
    let leader = servers::connect(&cluster.known, credentials).await.unwrap();
    let old = cluster.servers().await.iter().position(|it| it.leads);

    members[old.unwrap()].signal(Signal::STOP);
    let successor = leader.successor(credentials.clone().into());
    timeout(DEADLINE, successor).await.unwrap();
    assert_eq!(cluster.nodes().await, ["amsterdam"]);
    let new = cluster.servers().await.iter().position(|it| it.leads);
    assert_ne!(new, old);
}

#[tokio::test(flavor = "multi_thread")]
async fn reverted_follower_is_reported_and_catches_up() {
    // The second of two servers has no vote, so the leader cannot change.
    let (mut cluster, mut a) = Cluster::start().await;
    let metrics = serve_metrics(&mut a);
    let mut b = cluster.add("b", false).await;
    cluster.until_votes(1).await;
    let store = b.directory.join("store.redb");
    b.kill();
    let copy = std::fs::read(&store).unwrap();
    b.start();
    cluster.admit("amsterdam").await;
    cluster.until_votes(1).await;
    shows(&metrics, &[("log_reversions_total", 0)]).await;

    b.kill();
    std::fs::write(&store, copy).unwrap();
    assert!(!b.holds(b"amsterdam"));
    b.start();
    shows(&metrics, &[("log_reversions_total", 1)]).await;
    until("b to catch up", async || {
        b.holds(b"amsterdam").then_some(())
    })
    .await;
}
