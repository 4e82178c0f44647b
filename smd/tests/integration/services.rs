//! A manager's services: they restart after a crash without a gap, relay policies, and certify programs.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1;
use dsi_api::v1::relay_client::RelayClient;
use dsi_node::config::Upstream;
use dsi_testing::{Cluster, Killed, figure, get, reserve, until};
use dsi_transport::tls;
use rustix::process::Signal;
use smd::membership::identity::secondary;
use smd::store::directory::Directory;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http;

use crate::support::{self, ClusterExt as _, Node, assert_refused, bundle, collect, source};

async fn listens(address: SocketAddr) {
    until("it listens", async || {
        TcpStream::connect(address).await.ok()
    })
    .await;
}

/// Makes a running manager serve its metrics.
async fn show(node: &Node) -> (TcpSocket, SocketAddr) {
    let (port, address) = reserve();
    node.config
        .send_modify(|config| config.metrics = Some(address));
    listens(address).await;
    (port, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_services_restart_and_reconfigured_services_are_replaced() {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let (_port, first) = show(&munster).await;
    let (_port, shown) = show(&munster).await;
    until("the former service is gone", async || {
        TcpStream::connect(first).await.err()
    })
    .await;
    for service in ["access-control", "audit", "authentication", "session"] {
        assert_eq!(
            figure(
                shown,
                &format!("dsi_smd_service_up{{service=\"{service}\"}}")
            )
            .await,
            1
        );
    }

    munster.kernel.cause_panics();
    cluster.apply(cluster.policy(1)).await.unwrap();
    for service in ["access-control", "audit"] {
        let deaths = format!("dsi_smd_service_deaths_total{{service=\"{service}\"}}");
        until(&deaths, async || {
            (figure(shown, &deaths).await == 1).then_some(())
        })
        .await;
    }
    cluster
        .until_node("munster", "it has the policy", |node| {
            node.policy_version == 1
        })
        .await;
    munster.kernel.deny(support::denial(1));
    until("the refusal is heard", async || {
        munster.kernel.is_heard().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_falls_back_to_its_known_servers_when_the_servers_setting_is_removed() {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let (_port, nobody) = reserve();
    for servers in [Some(vec![nobody.to_string().parse().unwrap()]), None] {
        let connected = servers.is_none();
        munster
            .config
            .send_modify(|config| config.servers = servers);
        cluster
            .until_node("munster", "it goes by the settings", |node| {
                node.connected == connected
            })
            .await;
    }
}

/// Makes one manager the relay of another.
async fn relay(cluster: &Cluster, from: &Node, to: &mut Node) -> (TcpSocket, SocketAddr) {
    let ((port, address), snid) = (reserve(), from.description.snid);
    from.config
        .send_modify(|config| config.relay_listen = Some(address));
    listens(address).await;
    fetch_from(cluster, Upstream { snid, address }, to).await;
    (port, address)
}

async fn fetch_from(cluster: &Cluster, relay: Upstream, to: &mut Node) {
    to.stop().await;
    let name = to.description.name.clone();
    cluster
        .until_node(&name, "it is away", |node| !node.connected)
        .await;
    to.config.send_modify(|config| config.relay = Some(relay));
    to.start().await;
    cluster
        .until_node(&name, "it is back", |node| node.connected)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_is_distributed_through_relays_and_bypasses_an_offline_relay() {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let mut colby = cluster.node("colby", "192.0.2.2").await;
    let mut limerick = cluster.node("limerick", "192.0.2.3").await;
    let (_port, address) = relay(&cluster, &munster, &mut colby).await;
    let (_port, between) = relay(&cluster, &colby, &mut limerick).await;
    let long = format!("{}<!-- {} -->", source("enforcing"), "x".repeat(100_000));
    let policy = bundle(&cluster.signer, cluster.uuid(), 1, &long);
    assert_eq!(cluster.apply(policy.clone()).await.unwrap().enforcing, 3);
    assert_eq!(limerick.kernel.state().image, policy.image);
    let whole = || {
        figure(
            cluster.first.metrics,
            "dsi_ssd_policies_sent_total{form=\"whole\"}",
        )
    };
    assert_eq!(whole().await, 1);

    colby.stop().await;
    until("the relay is gone", async || {
        TcpStream::connect(between).await.err()
    })
    .await;
    limerick.stop().await;
    std::fs::remove_file(limerick.directory.join("policy.bin")).unwrap();
    limerick.kernel.load();
    limerick.start().await;
    until("it has the policy again", async || {
        (limerick.kernel.state().policy_version == 1).then_some(())
    })
    .await;
    assert_eq!(whole().await, 2);

    let fetch = async |who: &tls::ClientCredentials| {
        let name = dsi_pki::program_name(cluster.uuid(), 1, 1)
            .try_into()
            .unwrap();
        let at = address.to_string().parse().unwrap();
        let channel = tls::connect_as(at, name, tls::client_config(who).unwrap())
            .await
            .unwrap();
        RelayClient::new(channel)
            .fetch_policy(v1::FetchPolicyRequest { version: 1 })
            .await
    };
    let mut who = Directory::new(&colby.directory).credentials().unwrap();
    fetch(&who).await.unwrap();
    let request = v1::RemoveNodeRequest {
        name: "colby".into(),
        released: false,
    };
    let removing = cluster.admin().await.remove_node(request).await;
    collect(removing.unwrap().get_mut()).await.unwrap();
    assert_refused(fetch(&who).await, Code::PermissionDenied, "node map");
    who.own = None;
    assert_refused(fetch(&who).await, Code::Unauthenticated, "certificate");
}

struct Unobserved;

impl tls::AcceptObserver for Unobserved {
    fn accepted(&self) {}

    fn refused(&self, _: &std::io::Error) {}
}

/// tonic panics on a status that is not valid Base64.
#[tokio::test(flavor = "multi_thread")]
async fn relay_status_with_invalid_base64_does_not_block_policy_delivery() {
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    let mut colby = cluster.node("colby", "192.0.2.2").await;
    let (directory, clock) = (Directory::new(&munster.directory), cluster.clock());
    let (servers, life) = (&munster.description.servers, Duration::from_secs(3600));
    let own = secondary::certify(&directory, servers, 1, (clock(), life)).await;
    let roots = directory.credentials().unwrap().ca_der;
    let config = tls::server_config(&roots, &[own.unwrap()], move || clock()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (snid, address) = (munster.description.snid, listener.local_addr().unwrap());
    let (_config, config) = watch::channel(config);
    let incoming = tls::accept(listener, config, Arc::new(Unobserved));
    let (ask, asked) = mpsc::unbounded_channel();
    let hostile = tower::service_fn(move |_: http::Request<Body>| {
        ask.send(()).unwrap();
        let answer = http::Response::builder()
            .header("content-type", "application/grpc")
            .header("grpc-status", "5")
            .header("grpc-status-details-bin", "!");
        std::future::ready(answer.body(Body::empty()))
    });
    tokio::spawn(tls::server_builder().serve_with_incoming(hostile, incoming));

    fetch_from(&cluster, Upstream { snid, address }, &mut colby).await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    until("it has the policy", async || {
        (colby.kernel.state().policy_version == 1).then_some(())
    })
    .await;
    assert!(!asked.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn secondary_ca_issues_program_certificates_but_cannot_impersonate_an_administrator() {
    let mut cluster = Cluster::start().await;
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let directory = Directory::new(&cluster.node_directory("munster"));
    let run = |program: &str, words: &str| {
        Command::new(program)
            .current_dir(directory.path())
            .args(words.split_whitespace())
            .output()
            .unwrap()
    };
    let made = run(
        env!("CARGO_BIN_EXE_smd"),
        "certify --dir . --scid 10 --out it.pem",
    );
    assert!(made.status.success(), "{made:?}");
    let verify = |name: &str| {
        run(
            "openssl",
            &format!(
                "verify -x509_strict -CAfile ca.pem -untrusted it.pem -verify_hostname {name} it.pem"
            ),
        )
    };
    let verified = verify(&String::from_utf8_lossy(&made.stdout));
    assert!(verified.status.success(), "{verified:?}");
    assert!(
        !verify(&dsi_pki::program_name(cluster.uuid(), 1, 20))
            .status
            .success()
    );

    // Root on the node uses its secondary CA to certify the administrator's key. The server must refuse that
    // certificate.
    let (mut profile, clock) = (cluster.profile(), cluster.clock());
    let anna = profile.credentials.own.as_mut().unwrap();
    let identity = dsi_pki::Identity::of_certificate(&anna.certificate_der).unwrap();
    let first = directory.secondary().unwrap();
    anna.certificate_der = first.issue_client(&identity, &anna.key, clock()).unwrap();
    assert!(profile.connect().await.is_err());

    let day = Duration::from_secs(24 * 60 * 60);
    let certify = || secondary::certify(&directory, &token.servers, 10, (clock(), day));
    // A server whose clock is far ahead issues a CA that is not valid yet.
    let later = (clock() + 20 * day, day);
    cluster.advance(40 * day);
    secondary::certify(&directory, &token.servers, 10, later)
        .await
        .unwrap();
    assert_eq!(
        directory.secondary().unwrap().certificate_der(),
        first.certificate_der()
    );
    cluster.set_back();
    cluster.advance(20 * day);
    certify().await.unwrap();
    assert_ne!(
        directory.secondary().unwrap().certificate_der(),
        first.certificate_der()
    );
    cluster.first.stop().await;
    cluster.advance(29 * day);
    certify().await.unwrap();
    cluster.advance(2 * day);
    certify().await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn secondary_cas_are_rate_limited_and_shared_between_programs() {
    let cluster = Cluster::start().await;
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let directory = Directory::new(&cluster.node_directory("munster"));
    let (clock, day) = (cluster.clock(), Duration::from_secs(24 * 60 * 60));
    let certify = || {
        let (directory, servers, now) = (directory.clone(), token.servers.clone(), clock());
        async move { secondary::certify(&directory, &servers, 10, (now, day)).await }
    };
    for made in JoinSet::from_iter((0..20).map(|_| certify()))
        .join_all()
        .await
    {
        made.unwrap();
    }
    let forget = || std::fs::remove_file(directory.path().join("secondary.key")).unwrap();
    for _ in 1..10 {
        forget();
        certify().await.unwrap();
    }
    forget();
    let refusal = certify().await.unwrap_err().to_string();
    assert!(refusal.contains("10 certificates recently"), "{refusal}");
    let credentials = directory.credentials().unwrap();
    smd::membership::identity::renewal::renew(&directory, &token.servers, &credentials)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_scrapes_server_and_manager() {
    let found = Command::new("../scripts/tools/prometheus")
        .output()
        .unwrap();
    assert!(found.status.success(), "{found:?}");
    let cluster = Cluster::start().await;
    let munster = cluster.node("munster", "192.0.2.1").await;
    cluster.apply(cluster.policy(7)).await.unwrap();
    let ((_shown, manager), (_port, address)) = (show(&munster).await, reserve());
    let settings = serde_json::json!({"scrape_configs": [
        {"job_name": "dsi", "scrape_interval": "2s", "static_configs": [{"targets": [cluster.first.metrics, manager]}]}
    ]});
    std::fs::write(
        cluster.directory.path().join("prometheus.yml"),
        settings.to_string(),
    )
    .unwrap();
    let prometheus = Command::new(String::from_utf8_lossy(&found.stdout).trim())
        .current_dir(cluster.directory.path())
        .args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--log.level=error",
        ])
        .arg(format!("--web.listen-address={address}"))
        .spawn();
    let _prometheus = Killed(prometheus.unwrap());
    listens(address).await;
    for name in ["dsi_ssd_policy_version", "dsi_smd_policy_version"] {
        let query = format!("/api/v1/query?query={name}");
        until(name, async || {
            get(address, &query)
                .await
                .ok()?
                .contains(",\"7\"]")
                .then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_reloads_the_config_and_an_invalid_file_changes_nothing() {
    let cluster = Cluster::start().await;
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let directory = cluster.node_directory("munster");
    let (file, log) = (directory.join("smd.toml"), directory.join("log"));
    std::fs::write(&file, "metrics = false").unwrap();
    let smd = Command::new(env!("CARGO_BIN_EXE_smd"))
        .args(["run", "--dir"])
        .arg(&directory)
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn();
    let smd = Killed(smd.unwrap());
    cluster
        .until_node("munster", "it runs", |node| node.connected)
        .await;
    let reload = |text: &str| {
        std::fs::write(&file, text).unwrap();
        smd.signal(Signal::HUP);
    };

    let (_port, address) = reserve();
    let upstream = r#"relay = { snid = 5, address = "192.0.2.5:7434" }"#;
    reload(&format!(
        "metrics = false\nrelay_listen = \"{address}\"\n{upstream}"
    ));
    listens(address).await;
    reload("metrics = false\nrelay_listen = 7");
    let is_named = || std::fs::read_to_string(&log).unwrap().contains("line 2");
    until("the line is named", async || is_named().then_some(())).await;
    TcpStream::connect(address).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_answers_the_heartbeats_of_its_server() {
    let cluster = Cluster::start().await;
    let _node = cluster.node("munster", "192.0.2.1").await;
    until("a heartbeat is answered", async || {
        cluster
            .first
            .metric("heartbeats_total")
            .await
            .filter(|answered| *answered > 0)
    })
    .await;
}
