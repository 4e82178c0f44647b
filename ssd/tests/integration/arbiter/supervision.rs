//! The metrics, health checks and reflection of servers and an arbiter.

use std::net::SocketAddr;
use std::process::Command;

use dsi_transport::tls::{self, ClientCredentials};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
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

use super::{Cluster, Member, until};

/// Restarts a member with its metrics on a known port. The result reserves that port.
pub(super) fn serve_metrics(member: &mut Member) -> Member {
    let port = Member::new(member.directory.clone());
    member.kill();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ssd"));
    command.args(["--metrics", &port.address.to_string()]);
    command.args(["--listen", &member.address.to_string(), "--dir"]);
    member.process = Some(command.arg(&member.directory).spawn().unwrap());
    port
}

async fn metric(address: SocketAddr, name: &str) -> Option<i64> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    stream
        .write_all(b"GET /metrics HTTP/1.0\r\n\r\n")
        .await
        .ok()?;
    let (mut text, name) = (String::new(), format!("dsi_ssd_{name} "));
    stream.read_to_string(&mut text).await.ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

pub(super) async fn shows(port: &Member, metrics: &[(&str, i64)]) {
    for (name, value) in metrics {
        until(name, async || {
            metric(port.address, name)
                .await
                .filter(|shown| shown == value)
        })
        .await;
    }
}

/// A connection without a client certificate.
fn anonymous(cluster: &Cluster, member: &Member, is_arbiter: bool) -> Channel {
    let ca_der = cluster.profile.credentials.ca_der.clone();
    let config = tls::client_config(&ClientCredentials { ca_der, own: None }).unwrap();
    tls::keep_connected(&member.address(), is_arbiter, config).unwrap()
}

fn about(service: &str) -> HealthCheckRequest {
    let service = service.to_owned();
    HealthCheckRequest { service }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_health_show_the_leader_the_quorum_the_store_and_the_expiries() {
    let (mut cluster, mut a) = Cluster::start().await;
    let of_a = serve_metrics(&mut a);
    let mut b = cluster.add("b", false).await;
    let of_b = serve_metrics(&mut b);
    let mut arbiter = cluster.add("w", true).await;
    let of_arbiter = serve_metrics(&mut arbiter);
    cluster.until_votes(3).await;
    let mut members = [(&a, &of_a), (&b, &of_b), (&arbiter, &of_arbiter)];
    if cluster.servers().await[1].leads {
        members.swap(0, 1);
    }

    for (place, (member, port)) in members.into_iter().enumerate() {
        let (leads, is_arbiter) = (place == 0, place == 2);
        let expiry = |name| {
            let pem = std::fs::read(member.directory.join(name)).unwrap();
            dsi_pki::not_after(&dsi_pki::certificate_from_pem(&pem).unwrap()).unwrap()
        };
        let expected = [
            ("has_leader", 1),
            ("leader", leads.into()),
            ("voters", if leads { 3 } else { 0 }),
            ("root_expiry_timestamp_seconds", expiry("ca.pem")),
            ("certificate_expiry_timestamp_seconds", expiry("server.pem")),
        ];
        shows(port, &expected).await;
        until("the store's size", async || {
            let size = member
                .directory
                .join("store.redb")
                .metadata()
                .unwrap()
                .len();
            (metric(port.address, "store_bytes").await? as u64 == size).then_some(())
        })
        .await;

        let mut health = HealthClient::new(anonymous(&cluster, member, is_arbiter));
        for (service, serves) in [
            ("", true),
            ("dsi.v1.Admin", leads),
            ("dsi.v1.Manager", leads),
        ] {
            until(service, async || {
                let status = health
                    .check(about(service))
                    .await
                    .ok()?
                    .into_inner()
                    .status();
                ((status == ServingStatus::Serving) == serves).then_some(())
            })
            .await;
        }
    }

    let leader = members[0].1;
    shows(leader, &[("quorum", 2), ("voters_reachable", 3)]).await;
    arbiter.kill();
    shows(leader, &[("voters_reachable", 2), ("voters", 3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_watcher_learns_of_a_shutdown() {
    let (cluster, a) = Cluster::start().await;
    cluster.until_votes(1).await;
    let mut health = HealthClient::new(anonymous(&cluster, &a, false));
    let unknown = health.check(about("unknown")).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);
    let mut watch = health.watch(about("")).await.unwrap().into_inner();
    let mut next = async || watch.message().await.unwrap().map(|it| it.status());
    assert_eq!(next().await, Some(ServingStatus::Serving));
    a.signal(Signal::TERM);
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
    let (cluster, a) = Cluster::start().await;
    let admin = until("a leader", async || cluster.leader().await).await;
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

    let stranger = anonymous(&cluster, &a, false);
    let refused = reflect(stranger.clone(), list()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated, "{refused}");

    for (channel, refusal) in [(admin, None), (stranger, Some(Code::Unauthenticated))] {
        let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
        let answer = client.server_reflection_info(tokio_stream::empty()).await;
        assert_eq!(answer.err().map(|status| status.code()), refusal);
    }
}
