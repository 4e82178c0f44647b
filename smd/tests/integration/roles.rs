//! Authentication and authorization of clients.

use dsi_api::v1;
use dsi_api::v1::admin_client::AdminClient;
use dsi_pki::{Authority, Identity, PrivateKey, Role};
use dsi_testing::Cluster;
use dsi_transport::tls::{self, ClientCredentials, OwnCredentials};
use smd::store::directory::Directory;
use tonic::Code;
use uuid::Uuid;

use crate::support::{ClusterExt as _, assert_refused, greet};

#[tokio::test(flavor = "multi_thread")]
async fn nobody_can_do_what_another_role_may() {
    let cluster = Cluster::start().await;
    let token = cluster.token("munster").await;
    cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
    let manager = Directory::new(&cluster.node_directory("munster"))
        .credentials()
        .unwrap();
    let administrator = cluster.profile().credentials;
    let nobody = ClientCredentials {
        ca_der: administrator.ca_der.clone(),
        own: None,
    };
    let servers = cluster.profile().cluster.servers;

    let status = async |credentials: &ClientCredentials| {
        let channel = tls::connect(&servers, credentials).await.unwrap();
        AdminClient::new(channel)
            .get_status(v1::GetStatusRequest::default())
            .await
    };
    assert_eq!(
        status(&administrator)
            .await
            .unwrap()
            .into_inner()
            .cluster_name,
        "test"
    );
    assert_refused(
        status(&manager).await,
        Code::PermissionDenied,
        "is not an administrator; this service",
    );
    assert_refused(status(&nobody).await, Code::Unauthenticated, "certificate");

    assert!(greet(&servers, &manager).await.is_ok());
    assert_refused(
        greet(&servers, &administrator).await,
        Code::PermissionDenied,
        "is not a manager",
    );
    assert_refused(
        greet(&servers, &nobody).await,
        Code::Unauthenticated,
        "certificate",
    );

    // Certificates from this CA, but for a cluster or a node that does not exist.
    let key = std::fs::read(cluster.first.directory.join("ca.key")).unwrap();
    let authority = Authority::load(
        administrator.ca_der.clone(),
        PrivateKey::from_pem(&key).unwrap(),
    )
    .unwrap();
    let issue = |cluster: Uuid, role: Role| {
        let key = PrivateKey::generate().unwrap();
        let identity = Identity { cluster, role };
        let certificate_der = authority
            .issue_client(&identity, &key, std::time::SystemTime::now())
            .unwrap();
        ClientCredentials {
            own: Some(OwnCredentials {
                certificate_der,
                key,
            }),
            ..administrator.clone()
        }
    };
    let elsewhere = issue(
        Uuid::new_v4(),
        Role::Administrator {
            name: "anna".into(),
        },
    );
    assert_refused(status(&elsewhere).await, Code::Unauthenticated, "cluster");
    let no_member = issue(cluster.uuid(), Role::Manager { snid: 99 });
    assert_refused(
        greet(&servers, &no_member).await,
        Code::PermissionDenied,
        "99",
    );
    // A certificate from the CA does not make an administrator: the cluster's list of administrators does.
    let unknown = issue(
        cluster.uuid(),
        Role::Administrator {
            name: "berta".into(),
        },
    );
    assert_refused(
        status(&unknown).await,
        Code::PermissionDenied,
        "`berta` is not an administrator",
    );
    assert!(
        status(&administrator).await.is_ok(),
        "the twin: one whom it knows"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_another_authority_does_not_get_through_the_handshake() {
    let cluster = Cluster::start().await;
    let ours = cluster.profile().credentials;
    let stranger = Authority::create("test", cluster.uuid(), std::time::SystemTime::now()).unwrap();
    let key = PrivateKey::generate().unwrap();
    let identity = Identity {
        cluster: cluster.uuid(),
        role: Role::Administrator {
            name: "anna".into(),
        },
    };
    let certificate_der = stranger
        .issue_client(&identity, &key, std::time::SystemTime::now())
        .unwrap();
    let forged = ClientCredentials {
        own: Some(OwnCredentials {
            certificate_der,
            key,
        }),
        ..ours
    };
    let servers = cluster.profile().cluster.servers;
    // In TLS 1.3 the client may see the rejection only at its first request.
    let reached = match tls::connect(&servers, &forged).await {
        Ok(channel) => AdminClient::new(channel)
            .get_status(v1::GetStatusRequest::default())
            .await
            .is_ok(),
        Err(_) => false,
    };
    assert!(!reached);
}
