//! Takes a cluster of the last release, whose policy sets no attribute, to the new defaults and back, under traffic.

use super::failover::{link, replace_module};
use crate::support::deployment::{Control, Families, start_smd, start_ssd};
use crate::support::policies::{kept, until};
use crate::support::traffic::{self, Traffic};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_FORMER_MODULE;
use dsi_harness::node::{Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check_eq, tests};

/// The suite. Each test continues from the one before.
pub const SUITE: Suite = Suite {
    name: "new-defaults",
    proves: "an upgrade changes no verdict until the administrator accepts the new defaults, and a rollback restores the old ones",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module, Need::Servers, Need::Former],
    setup,
    tests: tests! {
        "new-dsictl-with-an-old-server-ok" => old_server,
        "half-upgraded-cluster-goes-permissive-and-back-ok" => half_upgraded,
        "new-defaults-without-consent-refused-with-it-and-back-ok" => accepted,
    },
};

const FILE: &str = "/root/policy.xml";
const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="web" ScID="10"/>
  <allow from="default" to="default"/>
</DSP>"#;
const PAUSE_MS: u32 = 500;

struct Kept {
    control: Control,
    _servers: [Process; 2],
}

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        node.run(&["insmod", GUEST_FORMER_MODULE])?.ok()?;
    }
    let members = [("munster", 1), ("colby", 2)];
    let control = Control::start(cluster, "munster", &members, Families::Both)?;
    control.ensure_policy(cluster, FILE, POLICY)?;
    let _servers = traffic::serve(cluster.node("colby")?)?;
    cluster.kept = Some(Box::new(Kept { control, _servers }));
    Ok(())
}

fn control(cluster: &mut Cluster) -> Result<&mut Control, Failure> {
    let kept = cluster
        .kept
        .as_mut()
        .and_then(|kept| kept.downcast_mut::<Kept>());
    let kept = kept.ok_or_else(|| Failure::new("the setup has left nothing"))?;
    Ok(&mut kept.control)
}

fn dsictl(cluster: &Cluster, line: &str) -> Result<Output, Failure> {
    kept::<Kept>(cluster)?
        .control
        .dsictl(cluster, &traffic::words(line))
}

/// Checks on every node whether root in a zone can add a cron job.
fn check_cron_job(cluster: &Cluster, is_allowed: bool) -> TestResult {
    for node in cluster.nodes() {
        let script = "mkdir -p /etc/cron.d && rm -f /etc/cron.d/job && dsictl run --scid 10 -- touch /etc/cron.d/job";
        let output = node.sh(script)?;
        check_eq!(output.code == Some(0), is_allowed, "{}", output.describe());
    }
    Ok(())
}

fn upgrade_node(cluster: &mut Cluster, name: &str) -> TestResult {
    let managers = &mut control(cluster)?.smd;
    let position = managers.iter().position(|(node, _)| node == name);
    let (_, old) = managers.remove(position.ok_or_else(|| Failure::new("no manager runs"))?);
    old.end_by(15)?;
    let node = cluster.node(name)?;
    link(node, &["smd"])?;
    let new = start_smd(node)?;
    replace_module(node)?;
    control(cluster)?.smd.push((name.to_owned(), new));
    until("the server to learn of the new module", || {
        let list = dsictl(cluster, "--json node list")?;
        let list: serde_json::Value = serde_json::from_str(&list.stdout).unwrap_or_default();
        let mut nodes = list["nodes"].as_array().into_iter().flatten();
        Ok(nodes.any(|node| node["name"] == name && node["image_format"].as_u64() >= Some(12)))
    })
}

/// The emergency measures: a change with a deadline, its confirmation, and a rollback.
fn go_permissive_and_back(cluster: &Cluster) -> TestResult {
    let permissive = POLICY.replace("enforcing", "permissive");
    cluster
        .node("munster")?
        .write("/root/permissive.xml", permissive)?;
    dsictl(
        cluster,
        "policy apply /root/permissive.xml --confirm-within 1h --timeout 170s",
    )?
    .ok()?
    .says("former-defaults")?;
    dsictl(cluster, "policy confirm --timeout 170s")?.ok()?;
    dsictl(cluster, "policy rollback --timeout 170s")?.ok()?;
    dsictl(cluster, "status")?.ok()?.says("enforcing")?;
    check_cron_job(cluster, true)
}

fn old_server(cluster: &mut Cluster) -> TestResult {
    link(cluster.node("munster")?, &["dsictl"])?;
    go_permissive_and_back(cluster)?;
    dsictl(
        cluster,
        &format!("policy apply {FILE} --accept-new-defaults"),
    )?
    .exits_with(1)?
    .says("upgrade the servers")
    .map(drop)
}

fn half_upgraded(cluster: &mut Cluster) -> TestResult {
    let traffic = Traffic::start(cluster, "munster", "colby", PAUSE_MS)?;
    control(cluster)?.ssd.end_by(15)?;
    let munster = cluster.node("munster")?;
    link(munster, &["ssd"])?;
    control(cluster)?.ssd = start_ssd(munster)?;
    kept::<Kept>(cluster)?
        .control
        .wait_reconnected(cluster, &["munster", "colby"])?;
    upgrade_node(cluster, "munster")?;
    traffic.lost_nothing(cluster)?;
    go_permissive_and_back(cluster)
}

fn accepted(cluster: &mut Cluster) -> TestResult {
    let mut traffic = Traffic::start(cluster, "munster", "colby", PAUSE_MS)?;
    upgrade_node(cluster, "colby")?;
    check_cron_job(cluster, true)?;
    dsictl(cluster, "doctor")?.says("former-defaults")?;
    let apply = format!("policy apply {FILE} --timeout 170s --confirm-within 1h");
    dsictl(cluster, &apply)?
        .exits_with(1)?
        .says(r#"files="open""#)?;

    dsictl(cluster, &format!("{apply} --accept-new-defaults"))?.ok()?;
    check_cron_job(cluster, false)?;
    let colby = cluster.node("colby")?.ip.to_string();
    let route = ["ip", "route", "get", &colby];
    cluster.node("munster")?.run(&route)?.says("dev dsi0")?;
    let received = || {
        cluster
            .node("colby")?
            .read("/sys/class/net/dsi0/statistics/rx_packets")
    };
    let count = || {
        Ok::<u64, Failure>(
            String::from_utf8_lossy(&received()?)
                .trim()
                .parse()
                .unwrap_or(0),
        )
    };
    let before = count()?;
    until("requests to pass the tunnel", || Ok(count()? > before + 50))?;
    traffic.is_tunnelled = true;

    dsictl(cluster, "policy rollback --timeout 170s")?.ok()?;
    check_cron_job(cluster, true)?;
    traffic.lost_nothing(cluster)
}
