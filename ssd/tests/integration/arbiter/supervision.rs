//! The metrics, health checks and reflection of servers and an arbiter.

use dsi_testing::{Cluster, Member, until, until_true};
use dsi_transport::tls::{self, ClientCredentials};
use rustix::process::Signal;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1alpha;

use crate::SSD;

pub(super) async fn shows(member: &Member, metrics: &[(&str, i64)]) {
    for (name, value) in metrics {
        until_true(name, async || member.metric(name).await == Some(*value)).await;
    }
}

/// Waits until the current leader shows these metrics.
async fn leader_shows(cluster: &Cluster, other: &Member, metrics: &[(&str, i64)]) {
    for (name, value) in metrics {
        until_true(name, async || {
            let is_other = cluster.is_led_by(other).await;
            let leader = if is_other { other } else { &cluster.first };
            leader.metric(name).await == Some(*value)
        })
        .await;
    }
}

/// A connection without a client certificate.
fn anonymous(cluster: &Cluster, member: &Member, is_arbiter: bool) -> Channel {
    let ca_der = cluster.profile().credentials.ca_der;
    let config = tls::client_config(&ClientCredentials { ca_der, own: None }).unwrap();
    tls::keep_connected(&member.address(), is_arbiter, config).unwrap()
}

fn about(service: &str) -> HealthCheckRequest {
    let service = service.to_owned();
    HealthCheckRequest { service }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_health_show_the_leader_the_quorum_the_store_and_the_expiries() {
    let cluster = Cluster::spawn(SSD).await;
    let b = cluster.add("b", false).await;
    let mut arbiter = cluster.add("w", true).await;
    cluster.until_votes(3).await;

    for (member, is_arbiter) in [(&cluster.first, false), (&b, false), (&arbiter, true)] {
        // The leader can change at any time.
        let leads = async || cluster.is_led_by(member).await;
        for (name, if_leader) in [("leader", 1), ("voters", 3)] {
            let expected = async || Some(if leads().await { if_leader } else { 0 });
            until_true(name, async || member.metric(name).await == expected().await).await;
        }
        let expiry = |name| {
            let pem = std::fs::read(member.directory.join(name)).unwrap();
            dsi_pki::not_after(&dsi_pki::certificate_from_pem(&pem).unwrap()).unwrap()
        };
        let expected = [
            ("has_leader", 1),
            ("root_expiry_timestamp_seconds", expiry("ca.pem")),
            ("certificate_expiry_timestamp_seconds", expiry("server.pem")),
        ];
        shows(member, &expected).await;
        until("the store's size", async || {
            let size = member
                .directory
                .join("store.redb")
                .metadata()
                .unwrap()
                .len();
            (member.metric("store_bytes").await? as u64 == size).then_some(())
        })
        .await;

        let mut health = HealthClient::new(anonymous(&cluster, member, is_arbiter));
        for service in ["", "dsi.v1.Admin", "dsi.v1.Manager"] {
            until(service, async || {
                let status = health
                    .check(about(service))
                    .await
                    .ok()?
                    .into_inner()
                    .status();
                let serves = service.is_empty() || leads().await;
                ((status == ServingStatus::Serving) == serves).then_some(())
            })
            .await;
        }
    }

    leader_shows(&cluster, &b, &[("quorum", 2), ("voters_reachable", 3)]).await;
    arbiter.kill();
    leader_shows(&cluster, &b, &[("voters_reachable", 2), ("voters", 3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_watcher_learns_of_a_shutdown() {
    let cluster = Cluster::spawn(SSD).await;
    cluster.until_votes(1).await;
    let mut health = HealthClient::new(anonymous(&cluster, &cluster.first, false));
    let unknown = health.check(about("unknown")).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);
    let mut watch = health.watch(about("")).await.unwrap().into_inner();
    let mut next = async || watch.message().await.unwrap().map(|it| it.status());
    assert_eq!(next().await, Some(ServingStatus::Serving));
    cluster.first.signal(Signal::TERM);
    assert_eq!(
        [next().await, next().await],
        [Some(ServingStatus::NotServing), None]
    );
}

async fn reflect(channel: Channel, request: MessageRequest) -> Result<MessageResponse, Status> {
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(request),
    };
    let mut client = ServerReflectionClient::new(channel);
    let mut answers = client
        .server_reflection_info(tokio_stream::once(request))
        .await?;
    Ok(answers
        .get_mut()
        .message()
        .await?
        .unwrap()
        .message_response
        .unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_describes_the_services_to_administrators_only() {
    let cluster = Cluster::spawn(SSD).await;
    let admin = cluster.leader().await;
    let list = || MessageRequest::ListServices(String::new());
    let Ok(MessageResponse::ListServicesResponse(listed)) = reflect(admin.clone(), list()).await
    else {
        panic!("no list of services");
    };
    let names: Vec<_> = listed.service.iter().map(|it| it.name.as_str()).collect();
    assert!(
        names.contains(&"dsi.v1.Admin") && !names.contains(&"dsi.v1.Relay"),
        "{names:?}"
    );
    for name in names {
        let file = reflect(
            admin.clone(),
            MessageRequest::FileContainingSymbol(name.into()),
        )
        .await;
        assert!(
            matches!(file, Ok(MessageResponse::FileDescriptorResponse(_))),
            "{name}: {file:?}"
        );
    }

    let stranger = anonymous(&cluster, &cluster.first, false);
    let refused = reflect(stranger.clone(), list()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated, "{refused}");

    for (channel, refusal) in [(admin, None), (stranger, Some(Code::Unauthenticated))] {
        let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
        let answer = client.server_reflection_info(tokio_stream::empty()).await;
        assert_eq!(answer.err().map(|status| status.code()), refusal);
    }
}
