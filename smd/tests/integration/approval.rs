//! Joins that require an administrator's approval.

use dsi_api::v1;
use dsi_enrolment::token::JoinToken;
use dsi_node::files::NodeDescription;
use dsi_testing::{Cluster, until, within};
use smd::membership::identity::join::{JoinError, JoinOptions};
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::support::ClusterExt as _;

/// A node's join that is running in a task.
type JoinTask = JoinHandle<Result<NodeDescription, JoinError>>;

fn spawn_join(cluster: &Cluster, token: &JoinToken, directory: &str) -> JoinTask {
    let directory = smd::store::directory::Directory::new(&cluster.node_directory(directory));
    let token = token.clone();
    tokio::spawn(async move {
        smd::membership::identity::join::join(
            &directory,
            &token,
            &JoinOptions::at(&["192.0.2.1".parse().unwrap()]),
        )
        .await
    })
}

/// The key fingerprint of a node that awaits approval, other than `other`.
async fn key(cluster: &Cluster, other: &str) -> String {
    until("a node waits", async || {
        let nodes = cluster
            .admin()
            .await
            .list_nodes(v1::ListNodesRequest::default())
            .await;
        let newcomers = nodes.unwrap().into_inner().newcomers;
        newcomers
            .into_iter()
            .map(|newcomer| newcomer.key)
            .find(|key| key != other)
    })
    .await
}

async fn approve(cluster: &Cluster, key: &str) -> Result<u32, Status> {
    let request = v1::ApproveNodeRequest {
        name: "munster".into(),
        key: key.into(),
    };
    let answer = cluster.admin().await.approve_node(request).await;
    answer.map(|answer| answer.into_inner().snid)
}

/// A token for a node that an administrator has to approve.
async fn token_with_approval(cluster: &Cluster) -> JoinToken {
    let request = v1::CreateJoinTokenRequest {
        name: "munster".into(),
        approval: true,
        ..Default::default()
    };
    cluster.token_by(request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_waits_for_approval_of_its_key_even_across_a_server_restart() {
    let mut cluster = Cluster::start().await;
    let token = token_with_approval(&cluster).await;
    assert_eq!(
        approve(&cluster, &"0".repeat(64)).await.unwrap_err().code(),
        Code::NotFound
    );
    let node = spawn_join(&cluster, &token, "munster");
    let key = key(&cluster, "").await;
    for wrong in [&"0".repeat(64), &key[..15]] {
        let refused = approve(&cluster, wrong).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
        assert!(refused.message().contains(&key), "{refused:?}");
    }
    assert!(cluster.nodes().await.is_empty() && !node.is_finished());

    cluster.first.stop().await;
    cluster.first.start().await;
    let snid = approve(&cluster, &key[..16].to_uppercase()).await.unwrap();
    let joined = within("it joins", node).await.unwrap().unwrap();
    assert_eq!((joined.snid, cluster.nodes().await.len()), (snid, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn approving_one_key_does_not_enrol_another_machine_with_a_copied_token() {
    let cluster = Cluster::start().await;
    let token = token_with_approval(&cluster).await;
    let node = spawn_join(&cluster, &token, "munster");
    let honest = key(&cluster, "").await;
    let thief = spawn_join(&cluster, &token, "thief");
    let stolen = key(&cluster, &honest).await;
    // The administrator has seen the node's own key.
    let refused = approve(&cluster, &honest).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    let result = within("the join to end", node).await.unwrap();
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("another machine has since presented")
    );
    assert!(cluster.nodes().await.is_empty() && !thief.is_finished());
    // Only the key decides which of the two machines is approved.
    approve(&cluster, &stolen).await.unwrap();
    assert!(within("it joins", thief).await.unwrap().is_ok());
}
