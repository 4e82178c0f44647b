//! Managers' certificates: they are renewed without interruption, replaced or expired ones are refused, and a node without a
//! valid one can be enrolled again.

use std::time::{Duration, SystemTime};

use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{self, from_manager, to_manager};
use dsi_pki::{PrivateKey, certificate_from_pem, key_sha256};
use dsi_testing::{Cluster, until, within};
use dsi_transport::address::ServerAddress;
use dsi_transport::tls::{self, ClientCredentials};
use smd::membership::identity::renewal::{RenewalError, renew, take_up};
use smd::store::directory::Directory;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::support::{ClusterExt as _, assert_refused, bundle, collect, next, source};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A time after which a manager's certificate is due for renewal, but has not expired.
const HALF: Duration = DAY.saturating_mul(60);

/// Longer than the grace period in which using a just replaced certificate raises no alarm.
const LATE: Duration = Duration::from_secs(120);

/// Longer than a certificate's lifetime.
const WHOLE: Duration = DAY.saturating_mul(91);

fn key(credentials: &ClientCredentials) -> [u8; 32] {
    key_sha256(&credentials.own.as_ref().unwrap().certificate_der).unwrap()
}

fn servers(cluster: &Cluster) -> Vec<ServerAddress> {
    cluster.profile().cluster.servers
}

/// Presents a certificate to a server, and returns whether the server accepts it.
async fn present(cluster: &Cluster, credentials: &ClientCredentials) -> Result<(), Status> {
    let result = within(
        "the server answers",
        take_up(&servers(cluster), credentials),
    )
    .await;
    result.map_err(|error| match error {
        RenewalError::Refused(status) => *status,
        other => panic!("not refused by the server: {other}"),
    })
}

/// Joins a node. The test acts as its manager.
async fn joined(cluster: &Cluster) -> (Directory, ClientCredentials) {
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let directory = Directory::new(&cluster.node_directory("munster"));
    let credentials = directory.credentials().unwrap();
    (directory, credentials)
}

async fn connect(cluster: &Cluster, credentials: &ClientCredentials) -> ManagerClient<Channel> {
    ManagerClient::new(tls::connect(&servers(cluster), credentials).await.unwrap())
}

/// Opens a manager's stream, and returns it after the node map.
async fn stream(client: &mut ManagerClient<Channel>) -> Streaming<v1::ToManager> {
    let hello = v1::Hello {
        protocol: dsi_api::PROTOCOL,
        software_version: env!("CARGO_PKG_VERSION").into(),
        image_format: dsi_engine::image::FORMAT,
        ..v1::Hello::default()
    };
    let hello = v1::FromManager {
        body: Some(from_manager::Body::Hello(hello)),
    };
    let goes_on =
        tokio_stream::StreamExt::chain(tokio_stream::once(hello), tokio_stream::pending());
    let mut stream = client.sync(goes_on).await.unwrap().into_inner();
    let lease = next("how long others are believed", &mut stream).await;
    assert!(matches!(lease.body, Some(to_manager::Body::Lease(_))));
    while !matches!(
        next("the node map", &mut stream).await.body,
        Some(to_manager::Body::Peers(_))
    ) {}
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_renews_its_certificate_and_use_of_the_old_key_raises_an_alarm() {
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let directory = Directory::new(&node.directory);
    let former = directory.credentials().unwrap();
    assert!(present(&cluster, &former).await.is_ok());
    cluster.advance(HALF);
    let renewed = until("the certificate is renewed", async || {
        let now = directory.credentials().unwrap();
        (key(&now) != key(&former)).then_some(now)
    })
    .await;
    let ends = until("the new one counts", async || {
        let node = cluster.nodes().await.remove(0);
        let ends = SystemTime::UNIX_EPOCH
            + Duration::from_millis(node.certificate_ends_unix_ms.try_into().unwrap());
        (ends > SystemTime::now() + WHOLE).then_some(ends)
    })
    .await;
    assert!(ends < SystemTime::now() + HALF + WHOLE);

    let mut admin = cluster.admin().await;
    let mut audit = admin
        .tail_audit(v1::TailAuditRequest::default())
        .await
        .unwrap()
        .into_inner();
    let refused = async || {
        let refused = present(&cluster, &former).await;
        assert_refused(refused, Code::Unauthenticated, "a newer one has been used");
    };
    // This may be the node's own connection attempt from before the renewal, so no alarm is raised.
    refused().await;
    cluster.advance(LATE);
    let since = SystemTime::now() + HALF + LATE;
    for _ in 0..3 {
        refused().await;
    }
    let alarm = next("an alarm is raised", &mut audit).await;
    assert_eq!(
        (alarm.node_name.as_str(), alarm.reason.as_str()),
        ("munster", "replaced-certificate")
    );
    let since = since.duration_since(SystemTime::UNIX_EPOCH).unwrap();
    assert!(
        u128::from(alarm.time_unix_ns.unsigned_abs())
            >= since.as_nanos() / 1_000_000_000 * 1_000_000_000
    );
    let raised = crate::alarms::await_alarm(&cluster, "duplicate-identity").await;
    assert_eq!(raised.severity(), v1::Severity::Critical);
    let metrics = cluster.metrics().await;
    let counted = "dsi_ssd_certificates_refused_total{cause=\"replaced\"} 4";
    assert!(metrics.contains(counted), "{metrics}");
    assert!(present(&cluster, &renewed).await.is_ok());
    assert!(cluster.apply(cluster.policy(1)).await.unwrap().done);
    assert_eq!(node.kernel.state().policy_version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn use_of_a_superseded_key_quarantines_the_node_if_the_policy_says_so() {
    let cluster = Cluster::start().await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    let mut munster = cluster.node("munster", "192.0.2.1").await;
    let directory = Directory::new(&munster.directory);
    let first = directory.credentials().unwrap();
    let second = renew(&directory, &servers(&cluster), &first).await.unwrap();
    assert!(present(&cluster, &second).await.is_ok());
    let refused = async || {
        let refused = present(&cluster, &first).await;
        assert_refused(refused, Code::Unauthenticated, "a newer one has been used");
    };
    let policy = |version, word: &str| {
        let text = source("enforcing").replace("mode=", &format!("copied_key=\"{word}\" mode="));
        bundle(&cluster.signer, cluster.uuid(), version, &text)
    };

    // These uses of the replaced certificate are refused without a quarantine. A quarantine would make the later steps
    // fail.
    assert!(cluster.apply(policy(1, "quarantine")).await.unwrap().done);
    refused().await;
    cluster.advance(LATE);
    munster.stop().await;
    cluster
        .until_node("munster", "it is away", |node| !node.connected)
        .await;
    refused().await;
    munster.start().await;
    cluster
        .until_node("munster", "it is back", |node| node.connected)
        .await;
    assert!(cluster.apply(policy(2, "alarm")).await.unwrap().done);
    refused().await;
    let quiet = cluster.apply(policy(3, "quarantine")).await.unwrap();
    assert_eq!((quiet.enforcing, quiet.expected), (2, 2));
    assert!(present(&cluster, &second).await.is_ok());

    refused().await;
    let held = cluster
        .until_node("munster", "it is in quarantine", |node| {
            node.quarantine.is_some()
        })
        .await;
    let why = held.quarantine.unwrap();
    assert_eq!(
        (why.by.as_str(), why.reason.as_str()),
        (
            "policy 3",
            "a client at 127.0.0.1 used one of the node's earlier keys"
        )
    );
    let late = present(&cluster, &second).await;
    assert_refused(late, Code::PermissionDenied, "is quarantined");
    until("the other kernel knows it no more", async || {
        let known: Vec<u32> = colby.kernel.state().nodes.into_keys().collect();
        (known == [colby.description.snid]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_survives_a_renewal_and_the_expiry_of_its_own_certificate() {
    let cluster = Cluster::start().await;
    let (directory, former) = joined(&cluster).await;
    let mut stream = stream(&mut connect(&cluster, &former).await).await;
    cluster.advance(HALF);
    let renewed = renew(&directory, &servers(&cluster), &former).await;
    assert!(present(&cluster, &renewed.unwrap()).await.is_ok());
    // The stream's certificate has expired. The node's newest one has not, but is due for renewal.
    cluster.advance(DAY * 70);
    until("the server has looked", async || {
        let metrics = cluster.metrics().await;
        metrics
            .contains("dsi_ssd_certificates_overdue 1")
            .then_some(())
    })
    .await;
    let request = v1::ApplyPolicyRequest {
        policy: Some(cluster.policy(1)),
        ..v1::ApplyPolicyRequest::default()
    };
    let mut admin = cluster.admin().await;
    let mut applied = admin.apply_policy(request).await.unwrap().into_inner();
    collect(&mut applied).await.unwrap();
    while !matches!(
        next("the policy comes over the same stream", &mut stream)
            .await
            .body,
        Some(to_manager::Body::Policy(_))
    ) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_stay_valid_and_renew_after_the_clock_is_set_back_by_days() {
    let cluster = Cluster::start().await;
    cluster.advance(DAY * 6);
    let (directory, first) = joined(&cluster).await;
    cluster.set_back();
    assert!(present(&cluster, &first).await.is_ok());
    let second = renew(&directory, &servers(&cluster), &first).await;
    assert!(present(&cluster, &second.unwrap()).await.is_ok());
    let refused = present(&cluster, &first).await;
    assert_refused(refused, Code::Unauthenticated, "a newer one has been used");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_can_still_connect_after_an_interrupted_renewal() {
    let mut cluster = Cluster::start().await;
    let (directory, first) = joined(&cluster).await;
    // A new certificate is issued, and lost before it is stored.
    let lost = PrivateKey::generate().unwrap();
    let csr_der = lost.signing_request("x").unwrap();
    let request = v1::RenewRequest { csr_der };
    let mut client = connect(&cluster, &first).await;
    client.renew(request).await.unwrap();
    assert!(present(&cluster, &first).await.is_ok());

    // A new certificate is stored but not yet used: the manager finds it, and the server has not seen it in use.
    renew(&directory, &servers(&cluster), &first).await.unwrap();
    cluster.first.stop().await;
    cluster.first.start().await;
    assert!(present(&cluster, &first).await.is_ok());
    let second = directory.credentials().unwrap();
    assert_ne!(key(&second), key(&first));
    assert!(present(&cluster, &second).await.is_ok());

    // The revocation of the first certificate survives a restart of the server.
    cluster.first.stop().await;
    cluster.first.start().await;
    let refused = present(&cluster, &first).await;
    assert_refused(refused, Code::Unauthenticated, "a newer one has been used");
    assert!(present(&cluster, &second).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn server_certifies_only_new_keys_and_limits_renewals() {
    let cluster = Cluster::start().await;
    let (_, credentials) = joined(&cluster).await;
    let mut client = connect(&cluster, &credentials).await;
    let mut ask = async |csr_der| client.renew(v1::RenewRequest { csr_der }).await;
    let own = credentials.own.as_ref().unwrap();
    let same = ask(own.key.signing_request("x").unwrap()).await;
    assert_refused(same, Code::InvalidArgument, "requires a new key");
    assert_refused(ask(vec![1, 2, 3]).await, Code::InvalidArgument, "request");
    let mut made = 0;
    let refused = loop {
        let key = PrivateKey::generate().unwrap();
        match ask(key.signing_request("x").unwrap()).await {
            Ok(_) => made += 1,
            Err(status) => break status,
        }
    };
    assert_eq!((refused.code(), made), (Code::ResourceExhausted, 8));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_an_expired_certificate_is_disconnected_keeps_its_policy_and_can_rejoin() {
    let cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    let other = cluster.node("colby", "192.0.2.2").await;
    assert!(cluster.apply(cluster.policy(1)).await.unwrap().done);
    // The node's clock is stopped, so it never renews its certificate.
    node.stop().await;
    let then = SystemTime::now();
    node.clock = std::sync::Arc::new(move || then);
    node.start().await;
    let former = Directory::new(&node.directory).credentials().unwrap();
    let mut client = connect(&cluster, &former).await;
    client
        .use_certificate(v1::UseCertificateRequest {})
        .await
        .unwrap();

    // Advance the clock in two steps, so that the other node can renew before its certificate expires.
    cluster.advance(HALF);
    let directory = Directory::new(&other.directory);
    let first = directory.credentials().unwrap();
    until("the other one renews", async || {
        let nodes = cluster.nodes().await;
        let ends = |name: &str| {
            let node = nodes.iter().find(|node| node.name == name);
            node.unwrap().certificate_ends_unix_ms
        };
        (ends("colby") > ends("munster") + 1_000_000).then_some(())
    })
    .await;
    assert_ne!(key(&directory.credentials().unwrap()), key(&first));
    cluster.advance(WHOLE - HALF);
    cluster
        .until_node("munster", "it is cut off", |node| !node.connected)
        .await;
    // The expired certificate is refused both on an existing connection and on a new one.
    let refused = client.use_certificate(v1::UseCertificateRequest {}).await;
    assert_refused(refused, Code::Unauthenticated, "munster --again");
    assert!(take_up(&servers(&cluster), &former).await.is_err());
    cluster
        .until_node("colby", "the other one is there", |node| node.connected)
        .await;
    let applied = cluster.apply(cluster.policy(2)).await.unwrap();
    assert_eq!((applied.done, applied.expected), (true, 1));
    assert_eq!(node.kernel.state().policy_version, 1);

    // The token for joining again does not enrol any other node.
    let token = cluster.make_token("munster", true).await;
    let wrong = cluster.join(&token, "colby", "192.0.2.2").await;
    assert!(wrong.is_err());
    let again = cluster.join(&token, "munster", "192.0.2.9").await.unwrap();
    assert_eq!(
        (again.snid, &again.addresses),
        (node.description.snid, &node.description.addresses)
    );
    until("the kernel has what it missed", async || {
        (node.kernel.state().policy_version == 2).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_lost_its_data_rejoins_with_the_same_snid_and_its_old_key_is_refused() {
    let cluster = Cluster::start().await;
    let (_, former) = joined(&cluster).await;
    let mut old = stream(&mut connect(&cluster, &former).await).await;
    let stranger = cluster.make_token("munster", true).await;
    assert!(present(&cluster, &former).await.is_ok(), "until it is used");
    let again = cluster.join(&stranger, "new disk", "192.0.2.7").await;
    let again = again.unwrap();
    assert_eq!(
        (again.snid, again.addresses),
        (1, vec!["192.0.2.1".parse().unwrap()])
    );
    let ended = within("the former stream ends", collect(&mut old)).await;
    assert_refused(ended.map(|_| ()), Code::Unavailable, "session was closed");
    let refused = present(&cluster, &former).await;
    assert_refused(refused, Code::Unauthenticated, "a newer one has been used");
    let new = Directory::new(&cluster.node_directory("new disk"));
    assert!(present(&cluster, &new.credentials().unwrap()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_stored_by_an_earlier_release_is_read_and_renewed() {
    let cluster = Cluster::start().await;
    let (directory, credentials) = joined(&cluster).await;
    let path = directory.path().join("node.key");
    let own = credentials.own.as_ref().unwrap();
    dsi_storage::files::write_private(&path, own.key.to_pem().as_bytes()).unwrap();
    let read = directory.credentials().unwrap();
    assert_eq!(key(&read), key(&credentials));
    let renewed = renew(&directory, &servers(&cluster), &read).await.unwrap();
    // The certificate is also written for an earlier release, in case of a downgrade.
    let pem = std::fs::read(directory.path().join("node.pem")).unwrap();
    let certificate = certificate_from_pem(&pem).unwrap();
    assert_eq!(certificate, renewed.own.unwrap().certificate_der);
}
