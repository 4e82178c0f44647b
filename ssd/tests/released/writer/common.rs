// Writes the archive of a release to the path in the first argument. ../README.md says how to build it.

#[path = "../tests/integration"]
mod integration {
    pub mod support;
}

use std::path::Path;
use std::time::SystemTime;

use dsi_api::v1::{self, from_manager, to_manager};
use dsi_bundle::signature::{Signer, generate_signer, sign_detached};
use dsi_bundle::signers::{NamedSigner, Signers};
use smd::store::directory::Directory;
use ssd::store::{GroupStore, Store as _};
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

use integration::support::{self, collect, denial, next};

/// The attributes and further elements of policies with the image formats 6, 7 and 9.
const POLICIES: [(&str, &str); 3] = [
    ("", ""),
    (r#"perimeter="closed""#, ""),
    (
        "",
        r#"<zone name="shop" ScID="30"><workload image="*"/></zone>"#,
    ),
];

/// A zone that needs image format 8.
const PINNED: &str = r#"<zone name="shop" ScID="30"><workload unit="shop.service"/>
<program sha256="9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"/></zone>"#;

fn source((attributes, elements): (&str, &str)) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny" {attributes}>
<zone name="web" ScID="10"><workload unit="web.service"/></zone>
<zone name="db" ScID="20"><workload unit="db.service"/></zone>
{elements}
<allow from="web" to="db" tcp="5432"/>
</DSP>"#
    )
}

async fn leader(cluster: &Cluster) -> Channel {
    let find = async || cluster.profile().find().await.ok();
    until("a server leads", find).await.channel
}

#[tokio::main]
async fn main() {
    let mut cluster = Cluster::start().await;
    let root = cluster.directory.path().to_owned();

    // No node has joined yet, so no manager acts on these policies.
    cluster.apply(cluster.long_policy(1)).await.unwrap();
    let request = v1::ApplyPolicyRequest {
        policy: Some(cluster.long_policy(2)),
        ..Default::default()
    };
    let delta = dsi_bundle::delta::shortened(&mut cluster.admin().await, &request).await;
    cluster.request(delta.unwrap()).await.unwrap();
    let sign = |signer, version, text| bundle(signer, cluster.uuid(), version, &source(text));
    let active = format!("{PINNED}{MORE_ACTIVE}");
    let mut version = 2;
    for &text in POLICIES
        .iter()
        .chain(MORE_POLICIES)
        .chain(&[("", &*active)])
    {
        version += 1;
        let policy = sign(&cluster.signer, version, text);
        cluster.apply(policy).await.unwrap();
    }

    let mut munster = cluster.node("munster", "192.0.2.1").await;
    let mut colby = cluster.node("colby", "192.0.2.2").await;
    let brie = v1::CreateJoinTokenRequest {
        name: "brie".into(),
        approval: true,
        ..Default::default()
    };
    cluster.token_by(brie).await;
    let socket = root.join("run/workload.sock");
    let config = &munster.config;
    config.send_modify(|config| config.identity.socket = Some(socket.clone()));
    let identity = async || support::workload::fetch(&socket, 10).await.ok();
    until("the zone has its identity", identity).await;

    change_settings(&cluster).await;
    let bert = add_signer(&cluster).await;
    let changed = format!(r#"{active}<allow from="shop" to="db" tcp="5432"/>"#);
    let trial = v1::ApplyPolicyRequest {
        policy: Some(sign(&cluster.signer, version + 1, ("", &*changed))),
        way_back: Some(sign(&bert, version + 2, ("", &*active))),
        confirm_within_ms: 3_600_000,
        wait: true,
        ..Default::default()
    };
    cluster.request(trial).await.unwrap();
    add_more(&cluster).await;

    raise_alarm(&cluster, &colby).await;
    munster.stop().await;
    colby.stop().await;
    report(&cluster, &colby.directory).await;

    // A server batches key reports only if many arrive at once, so propose the batch directly.
    stop(&mut cluster).await;
    let path = root.join("server/store.redb");
    let open = async || GroupStore::open(&path, None, None).await.ok();
    let store = until("the store opens", open).await;
    let batch = ssd::state::Command::KeysTakenBy([(1, (2, 2)), (2, (2, 2))].into());
    store.propose(batch, None).await.unwrap();
    store.close().await;
    drop(store);
    start(&mut cluster).await;

    export(&cluster, &root).await;
    stop(&mut cluster).await;
    let mut tar = std::process::Command::new("tar");
    tar.arg("-czf").arg(std::env::args().nth(1).unwrap());
    tar.args(["server", "admin", "munster", "backup", "journal.jsonl"]);
    assert!(tar.current_dir(root).status().unwrap().success());
}

/// Rotates the keys, and sets a network, an audit level, and a retention whose request has an id.
async fn change_settings(cluster: &Cluster) {
    let mut admin = cluster.admin().await;
    let rotation = admin.rotate_keys(v1::RotateKeysRequest::default()).await;
    collect(rotation.unwrap().get_mut()).await.unwrap();
    let network = v1::ChangeNetworkRequest {
        accept: vec!["198.51.100.0/24".into()],
        ..Default::default()
    };
    let progress = admin.change_network(network).await;
    collect(progress.unwrap().get_mut()).await.unwrap();
    let level = v1::AuditLevelSetting {
        node: "munster".into(),
        scid: 10,
        level: v1::AuditLevel::Connections.into(),
    };
    let mut inspection = v1::inspection_client::InspectionClient::new(leader(cluster).await);
    inspection.set_audit_level(level).await.unwrap();
    let mut retention = tonic::Request::new(v1::SetRetentionRequest { keep: 20 });
    let id = uuid::Uuid::from_u128(7).to_string().parse().unwrap();
    retention.metadata_mut().insert(dsi_api::REQUEST_ID, id);
    admin.set_retention(retention).await.unwrap();
}

async fn add_signer(cluster: &Cluster) -> Signer {
    let (mut admin, bert) = (cluster.admin().await, generate_signer("bert").unwrap());
    let both = [("anna", &cluster.signer), ("bert", &bert)].map(|(name, signer)| NamedSigner {
        name: name.into(),
        certificate_der: signer.certificate_der().to_vec(),
    });
    let active = admin.get_policy(v1::GetPolicyRequest::default()).await;
    let image = active.unwrap().into_inner().policy.unwrap().image;
    let signers = Signers::new(cluster.signer.certificate_der().to_vec());
    let set = signers.next(cluster.uuid(), 1, &both, Some(&image));
    let signature = sign_detached(&cluster.signer, &set).unwrap();
    let change = Some(v1::SignerChange { set, signature });
    let progress = admin.change_signers(v1::ChangeSignersRequest { change });
    collect(progress.await.unwrap().get_mut()).await.unwrap();
    bert
}

/// Stores a denial and the alarm `module-lost` in the history.
async fn raise_alarm(cluster: &Cluster, node: &support::Node) {
    let mut admin = cluster.admin().await;
    let tail = admin.tail_audit(v1::TailAuditRequest::default()).await;
    let mut tail = tail.unwrap().into_inner();
    node.kernel.deny(denial(1));
    while next("the denial", &mut tail).await.pid != 42 {}
    node.kernel.unload();
    let mut client = v1::alarms_client::AlarmsClient::new(leader(cluster).await);
    until("the alarm is raised", async || {
        let listed = client.list_alarms(v1::ListAlarmsRequest::default()).await;
        let mut alarms = listed.ok()?.into_inner().alarms.into_iter();
        alarms.find(|alarm| alarm.kind == "module-lost")
    })
    .await;
}

/// Stores a flow in the history, as the manager of the second node.
async fn report(cluster: &Cluster, node: &Path) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let flow = v1::Flow {
        first_unix_ms: now,
        last_unix_ms: now,
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: 6,
        port: 5432,
        verdict: v1::FlowVerdict::Allowed.into(),
        count: 3,
        ..Default::default()
    };
    let hello = from_manager::Body::Hello(v1::Hello {
        protocol: dsi_api::PROTOCOL,
        ..Default::default()
    });
    let batch = from_manager::Body::Audit(v1::AuditBatch {
        stream: 7,
        sequence: 1,
        flows: Some(v1::FlowReport {
            flows: vec![flow],
            ..Default::default()
        }),
        ..Default::default()
    });
    let sent = [hello, batch].map(|body| v1::FromManager { body: Some(body) });
    let sent = tokio_stream::iter(sent).chain(tokio_stream::pending());
    let credentials = Directory::new(node).credentials().unwrap();
    let channel =
        dsi_transport::tls::connect(&cluster.profile().cluster.servers, &credentials).await;
    let mut client = v1::manager_client::ManagerClient::new(channel.unwrap());
    let mut answers = client.sync(sent).await.unwrap().into_inner();
    while !matches!(
        next("the acknowledgement", &mut answers).await.body,
        Some(to_manager::Body::AuditTaken(_))
    ) {}
}

/// Writes a backup and the journal.
async fn export(cluster: &Cluster, root: &Path) {
    let mut admin = v1::admin_client::AdminClient::new(leader(cluster).await);
    let parts = admin.back_up(v1::BackUpRequest::default()).await;
    let parts = collect(parts.unwrap().get_mut()).await.unwrap();
    let backup: Vec<u8> = parts.into_iter().flat_map(|part| part.bytes).collect();
    dsi_storage::files::write_private(&root.join("backup"), &backup).unwrap();
    let entries = admin.read_journal(v1::ReadJournalRequest { from: 1 }).await;
    let entries = collect(entries.unwrap().get_mut()).await.unwrap();
    let lines: String = entries.into_iter().map(|it| it.line + "\n").collect();
    std::fs::write(root.join("journal.jsonl"), lines).unwrap();
}
