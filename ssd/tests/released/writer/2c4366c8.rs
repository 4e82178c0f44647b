// The part of the writer that is specific to 2c4366c8.

use dsi_enrolment::token::{JoinToken, Joining};
use dsi_testing::{Cluster, until};
use support::ClusterExt as _;

/// Policies with the image formats 8 and 10.
const MORE_POLICIES: &[(&str, &str)] = &[
    ("", PINNED),
    (
        r#"resolvers="192.0.2.53""#,
        r#"<allow from="web" to="192.0.2.53" udp="53" tcp="53"/>
<allow from="web" to="outside" names="api.example.com *.cdn.example.net" tcp="443"/>
<allow from="web" to="web outside" protocols="vrrp"/>"#,
    ),
];

/// A permissive zone with file rules.
const MORE_ACTIVE: &str = r#"<zone name="blog" ScID="40" mode="permissive"><workload unit="blog.service"/>
<files private="/var/lib/blog" write="/var/log/blog"/></zone>"#;

/// Compiles and signs a policy. The parser that `support::bundle` uses refuses this release's additions.
fn bundle(signer: &Signer, cluster: uuid::Uuid, version: u64, source: &str) -> v1::PolicyBundle {
    let document = dsp_schema::Document::parse("policy.xml", source.as_bytes()).unwrap();
    let input = dsp_schema::CompileInput {
        cluster_uuid: *cluster.as_bytes(),
        version,
    };
    let image = document.compile(&input).unwrap();
    v1::PolicyBundle {
        version,
        signature: sign_detached(signer, &image).unwrap(),
        image,
        source: source.into(),
    }
}

/// Adds a pool with a token and a member.
async fn add_more(cluster: &Cluster) {
    let mut pools = v1::pools_client::PoolsClient::new(leader(cluster).await);
    let mut settings = v1::PoolSettings::default();
    (settings.name, settings.first_snid, settings.last_snid) = ("web".into(), 100, 109);
    pools.create_pool(settings).await.unwrap();
    let mut request = v1::CreatePoolTokenRequest::default();
    (request.pool, request.ttl_seconds) = ("web".into(), 3600);
    let made = pools.create_pool_token(request).await.unwrap().into_inner();
    let token = JoinToken {
        joining: Joining::Node,
        servers: cluster.known(),
        name: "web-1".into(),
        secret: made.token.parse().unwrap(),
        ca_der: made.ca_der,
        anchor_der: cluster.signer.certificate_der().to_vec(),
    };
    cluster.join(&token, "web-1", "192.0.2.3").await.unwrap();
}

async fn start(cluster: &mut Cluster) {
    cluster.first.start().await;
}

async fn stop(cluster: &mut Cluster) {
    cluster.first.stop().await;
}
