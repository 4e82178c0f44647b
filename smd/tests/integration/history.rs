//! The history of flows and events on real servers, as managers fill it and administrators query it.

use std::time::SystemTime;

use dsi_api::v1::flows_client::FlowsClient;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{self, FromManager, from_manager, to_manager};
use dsi_testing::{Cluster, figure, until};
use dsi_transport::tls::ClientCredentials;
use smd::store::directory::Directory;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::support::{ClusterExt as _, assert_refused, next};

/// A manager's stream.
struct Manager(mpsc::Sender<FromManager>, Streaming<v1::ToManager>);

impl Manager {
    async fn connect(cluster: &Cluster, credentials: &ClientCredentials) -> Option<Self> {
        let (outgoing, sent) = mpsc::channel(4);
        let body = Some(from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: env!("CARGO_PKG_VERSION").into(),
            image_format: dsi_engine::image::FORMAT,
            ..v1::Hello::default()
        }));
        outgoing.send(FromManager { body }).await.ok()?;
        let mut client = ManagerClient::new(cluster.leader_for(credentials).await);
        let incoming = client.sync(ReceiverStream::new(sent)).await.ok()?;
        Some(Self(outgoing, incoming.into_inner()))
    }

    /// Sends a batch, and waits for its acknowledgement.
    async fn report(&mut self, batch: &v1::AuditBatch) -> Option<()> {
        let body = Some(from_manager::Body::Audit(batch.clone()));
        self.0.send(FromManager { body }).await.ok()?;
        loop {
            if let Some(to_manager::Body::AuditTaken(_)) = self.1.message().await.ok()??.body {
                return Some(());
            }
        }
    }
}

/// Sends a batch until a leader acknowledges it, as a manager does.
pub async fn report(cluster: &Cluster, credentials: &ClientCredentials, batch: &v1::AuditBatch) {
    until("the batch is acknowledged", async || {
        let mut manager = Manager::connect(cluster, credentials).await?;
        manager.report(batch).await
    })
    .await;
}

/// Enrols the cluster's first node, whose SnID is 1.
pub async fn enrol(cluster: &Cluster) -> ClientCredentials {
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let directory = Directory::new(&cluster.node_directory("munster"));
    directory.credentials().unwrap()
}

pub fn flow(tsnid: u32, port: u32, count: u64) -> v1::Flow {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    v1::Flow {
        first_unix_ms: now,
        last_unix_ms: now,
        sscid: 10,
        ssnid: 5,
        tscid: 20,
        tsnid,
        protocol: 6,
        port,
        verdict: v1::FlowVerdict::Allowed.into(),
        count,
        ..v1::Flow::default()
    }
}

pub fn batch(sequence: u64, flows: Vec<v1::Flow>, lost: u64) -> v1::AuditBatch {
    v1::AuditBatch {
        stream: 7,
        sequence,
        flows: Some(v1::FlowReport {
            flows,
            lost,
            ..v1::FlowReport::default()
        }),
        ..v1::AuditBatch::default()
    }
}

/// The leader's counts by port, and its count of lost flows.
async fn counts(cluster: &Cluster) -> Option<(Vec<(u32, u64)>, u64)> {
    let mut client = FlowsClient::new(cluster.leader().await);
    let answer = client.query_flows(v1::QueryFlowsRequest::default()).await;
    let answer = answer.ok()?.into_inner();
    let counts = answer.flows.iter().map(|flow| (flow.port, flow.count));
    let lost = answer.losses.iter().map(|loss| loss.flows);
    Some((counts.collect(), lost.sum()))
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_are_followed_and_queried_and_what_is_not_stored_is_counted() {
    let cluster = Cluster::start().await;
    let node = enrol(&cluster).await;
    let mut client = FlowsClient::new(cluster.leader().await);
    let ports = |ports| v1::FlowFilter {
        ports,
        ..v1::FlowFilter::default()
    };
    let refused = client.follow_flows(ports(vec![70_000])).await;
    assert_refused(refused, Code::InvalidArgument, "`ports` has 70000");
    let following = client.follow_flows(ports(vec![443])).await;
    let mut following = following.unwrap().into_inner();

    // The server must discard a flow between two other nodes, a flow with an invalid port, and the two flows that
    // exceed a batch's limit.
    let mut flows = vec![flow(2, 22, 100), flow(1, 70_000, 1000), flow(1, 443, 3)];
    flows[2].node_snid = 2;
    flows.extend(vec![flow(1, 80, 1); 4097]);
    report(&cluster, &node, &batch(1, flows, 10_000)).await;
    let expected = (vec![(80, 4095), (443, 3)], 11_102);
    assert_eq!(counts(&cluster).await.unwrap(), expected);
    assert_eq!(
        figure(cluster.first.metrics, "dsi_ssd_flows_lost_total").await,
        11_102
    );
    let followed = next("a flow", &mut following).await.flows;
    let followed = followed.iter().map(|it| (it.node_snid, it.port, it.count));
    assert_eq!(followed.collect::<Vec<_>>(), [(1, 443, 3)]);

    let mut as_node = FlowsClient::new(cluster.leader_for(&node).await);
    let refused = as_node.query_flows(v1::QueryFlowsRequest::default()).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_survives_a_change_of_leader_and_a_resent_batch_counts_once() {
    let mut cluster = Cluster::start().await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    let node = enrol(&cluster).await;
    let mut first = batch(1, vec![flow(1, 80, 5)], 2);
    first.events.push(v1::AuditEvent {
        id: "1-0badcafe-1".into(),
        ..v1::AuditEvent::default()
    });
    // Of these reported rule uses, only the first names a rule that exists.
    let rules =
        [(1, 1), (1, 0), (1, 1_000_000), (99, 1)].map(|(policy_version, rule)| v1::RuleUse {
            policy_version,
            rule,
            last_unix_ms: 1000,
        });
    first.flows.as_mut().unwrap().rules = rules.to_vec();
    report(&cluster, &node, &first).await;
    let others = cluster.grow().await;
    let second = batch(2, vec![flow(1, 443, 3)], 1);
    report(&cluster, &node, &second).await;
    // Wait for the copy: the leader may acknowledge a batch before an overloaded follower has stored it.
    until("one of the others has a copy", async || {
        let mut sizes = Vec::new();
        for member in [&cluster.first, &others[0], &others[1]] {
            sizes.push(member.metric("history_bytes").await?);
        }
        (sizes[1..].iter().max() >= sizes.first()).then_some(())
    })
    .await;

    cluster.first.stop().await;
    report(&cluster, &node, &second).await;
    report(&cluster, &node, &batch(3, vec![flow(1, 443, 1)], 0)).await;
    let expected = (vec![(80, 5), (443, 4)], 3);
    until("the new leader has each flow once", async || {
        (counts(&cluster).await? == expected).then_some(())
    })
    .await;
    until("it has the event and the rule's use", async || {
        let request = v1::ReadAuditRequest {
            id: first.events[0].id.clone(),
            ..v1::ReadAuditRequest::default()
        };
        let found = cluster.admin().await.read_audit(request).await;
        let event = found.ok()?.into_inner().message().await.ok()??;
        let mut client = FlowsClient::new(cluster.leader().await);
        let uses = client.list_rule_uses(v1::ListRuleUsesRequest::default());
        let uses = uses.await.ok()?.into_inner().uses;
        (event.node_name == "munster" && uses == rules[..1]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_with_a_damaged_history_serves_policy_and_records_again() {
    let mut cluster = Cluster::start().await;
    let node = enrol(&cluster).await;
    cluster.first.stop().await;
    let file = cluster.first.directory.join(ssd::history::FILE);
    std::fs::write(file, vec![7; 100_000]).unwrap();
    cluster.first.start().await;
    assert!(cluster.apply(cluster.policy(1)).await.is_ok());
    report(&cluster, &node, &batch(1, vec![flow(1, 80, 5)], 0)).await;
    assert_eq!(counts(&cluster).await, Some((vec![(80, 5)], 0)));
    assert_eq!(
        figure(cluster.first.metrics, "dsi_ssd_history_failures_total").await,
        1
    );
}
