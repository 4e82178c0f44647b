//! Policies and node maps are sent to managers as deltas, and in full to managers that cannot apply the delta.

use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{self, ToManager, from_manager, to_manager};
use dsi_bundle::{delta, signature};
use dsi_testing::{Cluster, DEADLINE, until};
use dsi_transport::tls;
use smd::store::directory::Directory;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::support::{
    self, ClusterExt as _, Node, assert_refused, bundle, long_source, next, source,
};

/// How many policies the server has sent whole, and how many as deltas.
async fn sent(cluster: &Cluster) -> (u32, u32) {
    by_form(cluster, "sent").await
}

async fn by_form(cluster: &Cluster, what: &str) -> (u32, u32) {
    let metrics = cluster.metrics().await;
    let count = |form: &str| {
        let name = format!("dsi_ssd_policies_{what}_total{{form=\"{form}\"}} ");
        let line = metrics.lines().find_map(|line| line.strip_prefix(&name));
        line.map_or(0, |count| count.parse().unwrap())
    };
    (count("whole"), count("delta"))
}

/// A node with policy 1.
async fn started() -> (Cluster, Node) {
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    cluster
        .until_node("munster", "it is connected", |node| node.connected)
        .await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    assert_eq!(sent(&cluster).await, (1, 0), "there is nothing to change");
    (cluster, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn next_policy_comes_as_a_delta_and_is_in_the_kernel_and_on_the_disk_whole() {
    let (cluster, node) = started().await;
    let text = source("permissive");
    let next = bundle(&cluster.signer, cluster.uuid(), 2, &text);
    cluster.apply(next.clone()).await.unwrap();
    assert_eq!(node.kernel.state().image, next.image);
    until("it is on the disk", async || {
        let stored = Directory::new(&node.directory).policy().unwrap();
        (stored.as_ref() == Some(&next)).then_some(())
    })
    .await;
    assert_eq!(sent(&cluster).await, (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_has_lost_the_base_gets_the_full_policy() {
    let (cluster, mut node) = started().await;
    node.stop().await;
    std::fs::remove_file(node.directory.join("policy.bin")).unwrap();
    node.start().await;
    cluster
        .until_node("munster", "it is connected", |node| {
            node.connected && node.policy_version == 1
        })
        .await;
    let last = cluster.apply(cluster.policy(2)).await.unwrap();
    assert_eq!(
        (last.enforcing, last.expected),
        (1, 1),
        "it has not refused"
    );
    assert_eq!(sent(&cluster).await, (2, 1));
    cluster.apply(cluster.policy(3)).await.unwrap();
    assert_eq!(node.kernel.state().policy_version, 3);
    assert_eq!(sent(&cluster).await, (2, 2), "from then on it has a base");
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_policy_its_rollback_policy_and_later_ones_are_deltas() {
    let (cluster, node) = started().await;
    let request = v1::ApplyPolicyRequest {
        policy: Some(cluster.policy(2)),
        way_back: Some(cluster.policy(3)),
        confirm_within_ms: 60 * 60 * 1000,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(request).await.unwrap();
    assert_eq!(node.kernel.state().policy_version, 2);
    assert_eq!(sent(&cluster).await, (1, 2));
    let request = v1::TakePolicyBackRequest {
        version: 2,
        wait: true,
        ..v1::TakePolicyBackRequest::default()
    };
    let mut admin = cluster.admin().await;
    let mut progress = admin.take_policy_back(request).await.unwrap().into_inner();
    support::collect(&mut progress).await.unwrap();
    assert_eq!(node.kernel.state().policy_version, 3);
    cluster.apply(cluster.policy(4)).await.unwrap();
    assert_eq!(node.kernel.state().policy_version, 4);
    assert_eq!(sent(&cluster).await, (1, 4));
}

/// A request as `dsictl` sends it.
async fn shortened(
    cluster: &Cluster,
    policy: v1::PolicyBundle,
    way_back: Option<v1::PolicyBundle>,
) -> Option<v1::ApplyPolicyRequest> {
    let request = v1::ApplyPolicyRequest {
        policy: Some(policy),
        confirm_within_ms: way_back.as_ref().map_or(0, |_| 60 * 60 * 1000),
        way_back,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    delta::shortened_within(&mut cluster.admin().await, &request, DEADLINE).await
}

#[tokio::test(flavor = "multi_thread")]
async fn change_to_a_large_policy_is_sent_as_a_delta_and_parsed_incrementally() {
    let (mut cluster, node) = started().await;
    assert_eq!(shortened(&cluster, cluster.policy(2), None).await, None);
    cluster.apply(cluster.long_policy(2)).await.unwrap();
    assert_eq!(by_form(&cluster, "read").await, (2, 0));

    let next = cluster.long_policy(3);
    let request = shortened(&cluster, next.clone(), None).await.unwrap();
    assert!(prost::Message::encoded_len(&request) < 2048);
    cluster.request(request).await.unwrap();
    assert_eq!(node.kernel.state().image, next.image);
    assert_eq!(by_form(&cluster, "read").await, (2, 1));

    let way_back = bundle(&cluster.signer, cluster.uuid(), 5, &long_source(3));
    let trial = shortened(&cluster, cluster.long_policy(4), Some(way_back.clone())).await;
    cluster.request(trial.unwrap()).await.unwrap();
    assert_eq!(node.kernel.state().policy_version, 4);
    assert_eq!(by_form(&cluster, "read").await, (2, 3));
    let back = v1::TakePolicyBackRequest {
        version: 4,
        ..v1::TakePolicyBackRequest::default()
    };
    cluster.admin().await.take_policy_back(back).await.unwrap();

    // The next delta's base is not the policy that the server parsed last.
    let request = shortened(&cluster, cluster.long_policy(6), None).await;
    cluster.request(request.unwrap()).await.unwrap();
    assert_eq!(by_form(&cluster, "read").await, (3, 3));

    // After a restart, the server serves a new node from the policies on its disk.
    cluster.first.stop().await;
    cluster.first.start().await;
    let new = cluster.node("colby", "192.0.2.2").await;
    let has_it = |node: &v1::Node| node.policy_version == 6;
    cluster.until_node("colby", "it has it", has_it).await;
    assert_eq!(new.kernel.state().image, cluster.long_policy(6).image);
    let asked = v1::GetPolicyRequest { version: 5 };
    let found = cluster.admin().await.get_policy(asked).await.unwrap();
    assert!(found.into_inner().policy == Some(way_back));
}

#[tokio::test(flavor = "multi_thread")]
async fn delta_from_an_administrator_is_verified_like_a_whole_policy() {
    let (cluster, node) = started().await;
    cluster.apply(cluster.long_policy(2)).await.unwrap();
    let good = shortened(&cluster, cluster.long_policy(3), None).await;
    let good = good.unwrap();

    // An unsigned policy is not parsed, so the server still has the last parsed policy as a base.
    let mut unsigned = good.clone();
    unsigned.deltas[0].signature = vec![0].into();
    assert_refused(cluster.request(unsigned).await, Code::Aborted, "signature");
    cluster.request(good).await.unwrap();
    assert_eq!(by_form(&cluster, "read").await, (2, 1));
    let good = shortened(&cluster, cluster.long_policy(4), None).await;
    let good = good.unwrap();

    // A signer submits one source with the signed image of a different source.
    let mut lie = bundle(&cluster.signer, cluster.uuid(), 4, &long_source(22));
    lie.source = long_source(4).into();
    let shown = dsp_schema::Policy::parse("shown.xml", &lie.source).unwrap();
    lie.image[dsi_engine::image::header::SOURCE..][..32].copy_from_slice(&shown.source_sha256);
    lie.signature = signature::sign_detached(&cluster.signer, &lie.image).unwrap();
    let lie = shortened(&cluster, lie, None).await.unwrap();
    let refused = cluster.request(lie).await;
    assert_refused(
        refused,
        Code::InvalidArgument,
        "does not match its compiled source",
    );

    type Spoil = fn(&mut v1::PolicyDelta);
    let spoilt: [(Spoil, &str); 5] = [
        (|it| it.base_version = 9, "base policy 9 not found"),
        (|it| it.base_version = 1, "malformed"),
        (|it| it.source.push(1), "three numbers"),
        (|it| it.added_source = vec![b'7'].into(), "SHA-256"),
        (|it| it.version = 5, "image has version 4"),
    ];
    for (spoil, why) in spoilt {
        let mut request = good.clone();
        spoil(&mut request.deltas[0]);
        assert_refused(cluster.request(request).await, Code::Aborted, why);
    }
    let both = v1::ApplyPolicyRequest {
        policy: Some(cluster.long_policy(4)),
        ..good.clone()
    };
    assert_refused(
        cluster.request(both).await,
        Code::InvalidArgument,
        "both be sent in full",
    );
    assert_eq!(cluster.newest_policy().await, 3);

    cluster.request(good).await.unwrap();
    assert_eq!(node.kernel.state().image, cluster.long_policy(4).image);
}

/// A manager that the test drives directly, for a node that has joined.
struct ByHand {
    to_server: mpsc::Sender<v1::FromManager>,
    from_server: Streaming<ToManager>,
}

impl ByHand {
    async fn connect(cluster: &Cluster, hello: v1::Hello) -> Self {
        let directory = Directory::new(&cluster.node_directory("munster"));
        let servers = cluster.profile().cluster.servers;
        let credentials = directory.credentials().unwrap();
        let channel = tls::connect(&servers, &credentials).await.unwrap();
        let (to_server, outgoing) = mpsc::channel(4);
        let body = Some(from_manager::Body::Hello(hello));
        to_server.send(v1::FromManager { body }).await.unwrap();
        let mut client = ManagerClient::new(channel);
        let incoming = client.sync(ReceiverStream::new(outgoing)).await;
        Self {
            to_server,
            from_server: incoming.unwrap().into_inner(),
        }
    }

    /// The next policy: its version, and the version that it is a delta from.
    async fn policy(&mut self) -> (u64, Option<u64>) {
        loop {
            match next("a policy", &mut self.from_server).await.body {
                Some(to_manager::Body::Policy(whole)) => return (whole.version, None),
                Some(to_manager::Body::PolicyDelta(delta)) => {
                    return (delta.version, Some(delta.base_version));
                }
                _ => {}
            }
        }
    }

    /// The next update of the node map: the SnIDs that it lists, and the whole message.
    async fn peers(&mut self) -> (Vec<u32>, v1::Peers) {
        loop {
            if let Some(to_manager::Body::Peers(peers)) =
                next("the nodes", &mut self.from_server).await.body
            {
                let nodes = peers.map().unwrap().nodes;
                return (nodes.iter().map(|node| node.snid).collect(), peers);
            }
        }
    }

    async fn complain(&self, version: u64) {
        let unusable = v1::DeltaUnusable {
            version,
            why: "a test".into(),
        };
        let body = Some(from_manager::Body::DeltaUnusable(unusable));
        self.to_server.send(v1::FromManager { body }).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_delta_is_replaced_once() {
    let cluster = Cluster::start().await;
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let apply = async |version| {
        let request = v1::ApplyPolicyRequest {
            policy: Some(cluster.policy(version)),
            ..v1::ApplyPolicyRequest::default()
        };
        cluster.request(request).await.unwrap();
    };
    apply(1).await;
    apply(2).await;
    let hello = v1::Hello {
        protocol: 4,
        software_version: env!("CARGO_PKG_VERSION").into(),
        policy_version: 1,
        image_format: dsi_engine::image::FORMAT,
        ..v1::Hello::default()
    };
    let mut manager = ByHand::connect(&cluster, hello.clone()).await;
    assert_eq!(manager.policy().await, (2, Some(1)));
    manager.complain(2).await;
    assert_eq!(manager.policy().await, (2, None));
    manager.complain(2).await;
    manager.complain(1).await;
    apply(3).await;
    assert_eq!(manager.policy().await, (3, Some(2)));

    // A manager without a policy has no base for a delta.
    let hello = v1::Hello {
        policy_version: 0,
        ..hello
    };
    drop(manager);
    let mut manager = ByHand::connect(&cluster, hello).await;
    assert_eq!(manager.policy().await, (3, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_manager_older_than_the_previous_release_is_refused() {
    let cluster = Cluster::start().await;
    let credentials = crate::history::enrol(&cluster).await;
    let mut client = ManagerClient::new(cluster.leader_for(&credentials).await);
    let mut greet = async |release: &str| {
        let hello = v1::Hello {
            protocol: 4,
            software_version: release.into(),
            ..v1::Hello::default()
        };
        let body = Some(from_manager::Body::Hello(hello));
        client
            .sync(tokio_stream::once(v1::FromManager { body }))
            .await
            .map(drop)
    };
    for release in ["0.1.0", "1.0.0", ""] {
        let refusal = greet(release).await.unwrap_err();
        assert!(
            refusal.message().contains("to release 1.1.0 first"),
            "{refusal}"
        );
    }
    greet("1.1.0").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnecting_node_receives_the_node_map_changes_it_missed() {
    let mut cluster = Cluster::start().await;
    let join = async |cluster: &Cluster, name, address| {
        let token = cluster.token(name).await;
        cluster.join(&token, name, address).await.unwrap();
    };
    let having = |tag: &[u8]| v1::Hello {
        protocol: dsi_api::PROTOCOL,
        software_version: env!("CARGO_PKG_VERSION").into(),
        peers: Some(tag.to_vec()),
        ..v1::Hello::default()
    };
    join(&cluster, "munster", "192.0.2.1").await;
    join(&cluster, "colby", "192.0.2.2").await;
    let mut manager = ByHand::connect(&cluster, having(&[])).await;
    let (nodes, first) = manager.peers().await;
    assert_eq!((nodes, first.base.len()), (vec![1, 2], 0));
    join(&cluster, "gouda", "192.0.2.3").await;
    let (nodes, second) = manager.peers().await;
    assert_eq!((nodes, &second.base), (vec![3], &first.tag));

    drop(manager);
    let mut manager = ByHand::connect(&cluster, having(&first.tag)).await;
    let (nodes, missed) = manager.peers().await;
    assert_eq!((nodes, &missed.base), (vec![3], &first.tag));
    assert_eq!(missed.tag, second.tag);

    cluster.first.stop().await;
    cluster.first.start().await;
    let mut manager = ByHand::connect(&cluster, having(&second.tag)).await;
    let (nodes, nothing) = manager.peers().await;
    assert_eq!((nodes, &nothing.base), (vec![], &second.tag));
    // The restarted server does not know older tags, so it sends the whole map.
    drop(manager);
    let mut manager = ByHand::connect(&cluster, having(&first.tag)).await;
    let (nodes, all) = manager.peers().await;
    assert_eq!((nodes, all.base.len()), (vec![1, 2, 3], 0));
}
