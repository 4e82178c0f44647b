//! Canary policies: the other nodes get one only when it is promoted, and denials roll it back.

use dsi_api::v1;
use dsi_netlink::Event;
use dsi_testing::{Cluster, until};
use tonic::Code;

use crate::support::{self, ClusterExt as _, Node, assert_refused};

/// A denial under a policy version.
fn refusal(id: u64, policy_version: u64) -> Event {
    Event {
        policy_version,
        ..support::denial(id)
    }
}

/// A request that applies policy 2 to these nodes first.
fn canary(cluster: &Cluster, nodes: &[&str]) -> v1::ApplyPolicyRequest {
    v1::ApplyPolicyRequest {
        policy: Some(cluster.policy(2)),
        way_back: Some(cluster.policy(3)),
        confirm_within_ms: 60 * 60 * 1000,
        canary: nodes.iter().map(|&name| name.into()).collect(),
        abandon_after: 2,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    }
}

async fn started() -> (Cluster, Node, Node) {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    let response = cluster.request(canary(&cluster, &["munster"])).await;
    let last = response.unwrap().pop().unwrap();
    assert_eq!(
        (last.enforcing, last.expected),
        (1, 1),
        "it alone is waited for"
    );
    assert_eq!(cluster.newest_policy().await, 1);
    let (one, other) = (munster.kernel.state(), colby.kernel.state());
    assert_eq!((one.policy_version, other.policy_version), (2, 1));
    (cluster, munster, colby)
}

async fn pending(cluster: &Cluster) -> Option<v1::PendingPolicy> {
    let mut admin = cluster.admin().await;
    let status = admin.get_status(v1::GetStatusRequest::default()).await;
    status.unwrap().into_inner().pending
}

#[tokio::test(flavor = "multi_thread")]
async fn denials_roll_back_a_canary_policy_before_other_nodes_get_it() {
    let (cluster, munster, colby) = started().await;
    // Denials under another policy version do not count against the canary.
    for (id, policy) in [(1, 1), (2, 2), (3, 1)] {
        munster.kernel.deny(refusal(id, policy));
    }
    until("one refusal is counted", async || {
        let pending = pending(&cluster).await.expect("it still waits");
        (pending.refusals == 1).then_some(())
    })
    .await;
    assert_eq!(munster.kernel.state().policy_version, 2);
    munster.kernel.deny(refusal(4, 2));
    for node in [&munster, &colby] {
        until("it has the way back", async || {
            (node.kernel.state().policy_version == 3).then_some(())
        })
        .await;
    }
    assert_eq!(colby.kernel.state().installs, 2, "policies 1 and 3 alone");
    assert_eq!(pending(&cluster).await, None);
    let request = v1::GetPolicyRequest { version: 3 };
    let response = cluster.admin().await.get_policy(request).await.unwrap();
    let info = response.into_inner().info.unwrap();
    assert!(info.comment.contains("2 denials"), "{info:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn promoted_policy_is_in_force_on_all_nodes() {
    let (cluster, munster, colby) = started().await;
    let unknown = cluster.request(canary(&cluster, &["nobody"])).await;
    assert_refused(unknown, Code::NotFound, "nobody");
    let request = v1::ApplyPolicyRequest {
        policy: Some(cluster.policy(4)),
        confirms: 2,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    let last = cluster.request(request).await.unwrap().pop().unwrap();
    assert_eq!((last.enforcing, last.expected), (2, 2));
    for node in [&munster, &colby] {
        assert_eq!(node.kernel.state().policy_version, 4);
    }
}
