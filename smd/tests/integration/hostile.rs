//! Hostile input to a server is refused and counted, and the cluster keeps working.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;

use dsi_api::v1::enrolment_client::EnrolmentClient;
use dsi_api::v1::from_manager::Body;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{self, FromManager, ToManager};
use dsi_testing::{Cluster, figure, until, within};
use dsi_transport::tls::callers::{MAX_OF_MANAGER, MAX_UNAUTHENTICATED, MAX_UNAUTHENTICATED_BYTES};
use dsi_transport::tls::{self, ClientCredentials};
use rustix::process::{Resource, getrlimit, setrlimit};
use smd::store::directory::Directory;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http;
use tonic::transport::Channel;
use tonic::{Code, Streaming};
use tower::ServiceExt as _;

use crate::support::{self, ClusterExt as _, assert_refused, bundle, collect, source};

async fn count(cluster: &Cluster, cause: &str) -> usize {
    figure(
        cluster.first.metrics,
        &format!("dsi_ssd_bad_input_total{{cause=\"{cause}\"}}"),
    )
    .await
}

async fn counted(cluster: &Cluster, cause: &str, least: usize) {
    until(cause, async || {
        (count(cluster, cause).await >= least).then_some(())
    })
    .await;
}

/// The credentials of a node that has joined and is then compromised.
async fn compromised(cluster: &Cluster) -> ClientCredentials {
    let token = cluster.token("rooted").await;
    cluster.join(&token, "rooted", "192.0.2.66").await.unwrap();
    Directory::new(&cluster.node_directory("rooted"))
        .credentials()
        .unwrap()
}

fn anonymous(cluster: &Cluster) -> ClientCredentials {
    ClientCredentials {
        own: None,
        ..cluster.profile().credentials
    }
}

async fn connect(cluster: &Cluster, who: &ClientCredentials) -> Channel {
    tls::connect(&cluster.profile().cluster.servers, who)
        .await
        .unwrap()
}

fn hello() -> Body {
    Body::Hello(v1::Hello {
        protocol: dsi_api::PROTOCOL,
        software_version: env!("CARGO_PKG_VERSION").into(),
        image_format: dsi_engine::image::FORMAT,
        ..v1::Hello::default()
    })
}

/// Opens a manager's stream, and sends `body` after the Hello.
async fn say(channel: Channel, body: Body) -> (mpsc::Sender<FromManager>, Streaming<ToManager>) {
    let (say, said) = mpsc::channel(1);
    say.try_send(FromManager {
        body: Some(hello()),
    })
    .unwrap();
    let heard = ManagerClient::new(channel)
        .sync(ReceiverStream::new(said))
        .await;
    let mut heard = heard.unwrap().into_inner();
    while !matches!(
        support::next("keys", &mut heard).await.body,
        Some(v1::to_manager::Body::Peers(_))
    ) {}
    say.send(FromManager { body: Some(body) }).await.unwrap();
    (say, heard)
}

#[tokio::test(flavor = "multi_thread")]
async fn flood_of_silent_connections_keeps_nobody_out() {
    // Both ends of the flood are in this process, and share its descriptors with the other tests.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    let cluster = Cluster::start().await;
    let _munster = cluster.node("munster", "192.0.2.1").await;
    let mut flood = Vec::new();
    for _ in 0..MAX_UNAUTHENTICATED + 20 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 66], 0))).unwrap();
        flood.push(socket.connect(cluster.first.address).await.unwrap());
    }
    counted(&cluster, "too-many-strangers", 20).await;
    let _colby = cluster.node("colby", "192.0.2.2").await;
    // The server has closed one of the flood's connections to make room.
    counted(&cluster, "too-many-strangers", 21).await;
    assert_eq!(cluster.apply(cluster.policy(1)).await.unwrap().enforcing, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_machine_connects_again_when_a_full_server_closes_its_connection() {
    let cluster = Cluster::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (front, server) = (listener.local_addr().unwrap(), cluster.first.address);
    tokio::spawn(async move {
        drop(listener.accept().await);
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(server).await.unwrap();
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    });
    let front = front.to_string().parse().unwrap();
    tls::connect(&[front], &anonymous(&cluster)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_peers_and_managers_are_held_to_their_limits() {
    let cluster = Cluster::start().await;
    let (compromised, mut held) = (compromised(&cluster).await, Vec::new());
    for _ in 0..MAX_OF_MANAGER + 3 {
        held.push(connect(&cluster, &compromised).await);
    }
    counted(&cluster, "too-many-of-a-manager", 3).await;

    let mut client = EnrolmentClient::new(connect(&cluster, &anonymous(&cluster)).await);
    for _ in 0..9 {
        let csr_der = vec![0; MAX_UNAUTHENTICATED_BYTES / 8];
        client
            .join(v1::JoinRequest {
                csr_der,
                ..Default::default()
            })
            .await
            .unwrap_err();
    }
    counted(&cluster, "stranger-sends-too-much", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gigabyte_is_refused_by_its_first_five_bytes() {
    let cluster = Cluster::start().await;
    for (who, method) in [
        (anonymous(&cluster), "Enrolment/Join"),
        (compromised(&cluster).await, "Manager/Sync"),
        (cluster.profile().credentials, "Admin/ApplyPolicy"),
    ] {
        let request = http::Request::post(format!("/dsi.v1.{method}"))
            .header("content-type", "application/grpc")
            .body(tonic::body::Body::new("\0\x40\0\0\0".to_owned()));
        let answer = connect(&cluster, &who)
            .await
            .oneshot(request.unwrap())
            .await
            .unwrap();
        let status = tonic::Status::from_header_map(answer.headers()).unwrap();
        assert_refused::<()>(Err(status), Code::OutOfRange, "1073741824");
    }
    assert_eq!(count(&cluster, "too-long").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_that_breaks_the_protocol_gets_an_error_and_one_that_lies_is_not_counted() {
    let cluster = Cluster::start().await;
    let channel = connect(&cluster, &compromised(&cluster).await).await;
    let long = v1::State {
        error: "x".repeat(1 << 19),
        ..v1::State::default()
    };
    for (body, code, word) in [
        (hello(), Code::InvalidArgument, "second Hello"),
        (
            Body::Audit(v1::AuditBatch::default()),
            Code::InvalidArgument,
            "no sequence number",
        ),
        (Body::State(long), Code::OutOfRange, "too large"),
    ] {
        let (_open, mut heard) = say(channel.clone(), body).await;
        assert_refused(within(word, collect(&mut heard)).await, code, word);
    }
    assert_eq!(count(&cluster, "protocol").await, 2);

    let lie = v1::State {
        policy_version: u64::MAX,
        ..v1::State::default()
    };
    let _open = say(channel, Body::State(lie)).await;
    counted(&cluster, "policy-never-sent", 1).await;
    let _munster = cluster.node("munster", "192.0.2.1").await;
    let last = cluster.apply(cluster.policy(1)).await.unwrap();
    assert_eq!((last.enforcing, last.expected), (1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_that_never_reads_is_sent_no_more_and_holds_nobody_up() {
    let cluster = Cluster::start().await;
    let _munster = cluster.node("munster", "192.0.2.1").await;
    let channel = connect(&cluster, &compromised(&cluster).await).await;
    let _deaf = say(channel, Body::State(v1::State::default())).await;
    for version in 1..=16 {
        // The comments have nothing in common, so that a delta is long too.
        let words = (0..1_u64 << 16).map(|index| {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((version, index));
            format!("{hash:016x}")
        });
        let long = format!(
            "{}<!-- {} -->",
            source("enforcing"),
            String::from_iter(words)
        );
        let policy = Some(bundle(&cluster.signer, cluster.uuid(), version, &long));
        cluster
            .request(v1::ApplyPolicyRequest {
                policy,
                ..Default::default()
            })
            .await
            .unwrap();
        cluster
            .until_node("munster", "it has the policy", |node| {
                node.policy_version == version
            })
            .await;
    }
    counted(&cluster, "not-reading", 1).await;
    let mut sent = 0;
    for form in ["whole", "delta"] {
        let name = format!("dsi_ssd_policies_sent_total{{form=\"{form}\"}}");
        sent += figure(cluster.first.metrics, &name).await;
    }
    assert!(sent < 2 * 16, "{sent}");
}
