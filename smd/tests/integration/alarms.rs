//! Alarms about real managers, their metrics, and the shipped Prometheus rules and Grafana dashboard.

use std::path::Path;
use std::process::Command;

use dsi_api::v1::{self, alarms_client::AlarmsClient};
use dsi_testing::{Cluster, until};
use smd::store::directory::Directory;

use crate::support::ClusterExt as _;

/// Waits for an open alarm of this kind.
pub async fn await_alarm(cluster: &Cluster, kind: &str) -> v1::Alarm {
    until(kind, async || {
        let mut alarms = open_alarms(cluster).await.into_iter();
        alarms.find(|alarm| alarm.kind == kind)
    })
    .await
}

async fn client(cluster: &Cluster) -> AlarmsClient<tonic::transport::Channel> {
    let find = async || cluster.profile().find().await.ok();
    AlarmsClient::new(until("a server leads", find).await.channel)
}

async fn open_alarms(cluster: &Cluster) -> Vec<v1::Alarm> {
    until("the alarms are listed", async || {
        let request = v1::ListAlarmsRequest::default();
        let listed = client(cluster).await.list_alarms(request).await;
        Some(listed.ok()?.into_inner().alarms)
    })
    .await
}

async fn await_metric(cluster: &Cluster, line: &str) {
    let is_shown = async || cluster.metrics().await.contains(line).then_some(());
    until(line, is_shown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_module_raises_an_alarm_that_prometheus_sees_until_it_is_acknowledged() {
    const OPEN: &str = r#"dsi_ssd_alarms_open{kind="module-lost",severity="critical"}"#;
    let cluster = Cluster::start().await;
    let mut node = cluster.node("munster", "192.0.2.1").await;
    node.stop().await;
    node.start().await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    assert_eq!(open_alarms(&cluster).await, []);

    node.kernel.unload();
    let alarm = await_alarm(&cluster, "module-lost").await;
    assert_eq!(alarm.snid, node.description.snid);
    await_metric(&cluster, &format!("{OPEN} 1")).await;
    let request = v1::AcknowledgeAlarmsRequest {
        ids: vec![alarm.id],
        comment: String::new(),
    };
    let mut client = client(&cluster).await;
    client.acknowledge_alarms(request).await.unwrap();
    await_metric(&cluster, &format!("{OPEN} 0")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_table_raises_an_alarm_that_names_the_node_and_the_fix() {
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    cluster.apply(cluster.policy(1)).await.unwrap();
    node.kernel.count("resealed");
    for (kind, fix) in [
        ("flows-evicted", "/sys/module/dsm/parameters/flows"),
        ("sockets-full", "parameter `sockets`"),
    ] {
        node.kernel.count(kind);
        let alarm = await_alarm(&cluster, kind).await;
        let summary = &alarm.summary;
        assert!(
            summary.starts_with("node munster ") && summary.contains(fix),
            "{summary}"
        );
        assert_eq!(open_alarms(&cluster).await.len(), 1);
        let request = v1::AcknowledgeAlarmsRequest {
            ids: vec![alarm.id],
            comment: String::new(),
        };
        let mut client = client(&cluster).await;
        client.acknowledge_alarms(request).await.unwrap();
    }
    assert_eq!(open_alarms(&cluster).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_managers_with_one_certificate_raise_an_alarm_and_no_quarantine() {
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let copy = Directory::new(&node.directory).credentials().unwrap();
    let servers = cluster.profile().cluster.servers;
    let alarm = until("the copy is detected", async || {
        crate::support::greet(&servers, &copy).await.err()?;
        open_alarms(&cluster).await.pop()
    })
    .await;
    assert_eq!(alarm.kind, "duplicate-identity");
    assert_eq!(cluster.nodes().await[0].quarantine, None);
}

#[test]
fn promtool_accepts_the_rules_and_they_fire_as_described() {
    let found = Command::new("../scripts/tools/prometheus")
        .output()
        .unwrap();
    assert!(found.status.success(), "{found:?}");
    let prometheus = String::from_utf8(found.stdout).unwrap();
    let promtool = Path::new(prometheus.trim()).with_file_name("promtool");
    for arguments in [
        ["check", "rules", "../monitoring/alerts.yml"],
        ["test", "rules", "../monitoring/alerts.test.yml"],
    ] {
        let run = Command::new(&promtool).args(arguments).output().unwrap();
        assert!(run.status.success(), "{run:?}");
    }

    // The dashboard's queries are valid too.
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let rules = targets.enumerate().map(|(number, target)| {
        let query = target["expr"].as_str().unwrap();
        let query = query.replace("$__rate_interval", "5m");
        serde_json::json!({"record": format!("panel_{number}"), "expr": query})
    });
    let rules = serde_json::json!({"groups": [{"name": "panels", "rules": Vec::from_iter(rules)}]});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, rules.to_string()).unwrap();
    let mut check = Command::new(&promtool);
    let run = check.args(["check", "rules"]).arg(file.path()).output();
    assert!(run.as_ref().unwrap().status.success(), "{run:?}");
}

const RULES: &str = include_str!("../../../monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../monitoring/dashboard.json");

/// This test reads the code that registers the metrics, because a scrape omits those without a value.
#[test]
fn rules_and_dashboard_name_only_metrics_that_exist() {
    let manager = [
        include_str!("../../src/runtime/metrics.rs"),
        include_str!("../../src/runtime/metrics/containers.rs"),
        include_str!("../../src/runtime/metrics/hosts.rs"),
        include_str!("../../src/runtime/metrics/mesh.rs"),
        include_str!("../../src/runtime/metrics/identity.rs"),
    ];
    let reference = [
        dsi_reference::metrics(include_str!("../../../ssd/src/metrics.rs"), "dsi_ssd"),
        dsi_reference::metrics(&manager.concat().replace("//!", "//"), "dsi_smd"),
    ]
    .concat();
    for text in [RULES, DASHBOARD] {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let names = Vec::from_iter(words.filter(|word| word.starts_with("dsi_")));
        assert!(names.len() > 10, "{names:?}");
        for name in names {
            assert!(reference.contains(&format!("| `{name}` |")), "{name}");
        }
    }
}
