//! Tests that applications without a recipe go from `infer` to enforcing with one round of `learn` and no edit, and keep working.
//!
//! Each suite has five of them on one machine. `qemu-tests/guest/services/deployed` installs and uses them.

use super::services::denials;
use super::tutorial::zone_of;
use crate::support::deployment::wait_connected;
use crate::support::machines::{MUNSTER, SETTLE};
use crate::support::machines::{
    apply, apply_before_restarts, form_cluster, in_parallel, provisioning,
};
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_SERVICES;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::{Need, Suite, Test, TestResult};
use dsi_harness::{check, tests};

/// The first five applications.
pub const SUITE: Suite = Suite {
    name: "deployed",
    proves: "Caddy, DokuWiki, Isso, TiddlyWiki and ngIRCd keep working under the policy that infer and learn propose",
    nodes: &[MUNSTER],
    needs: &[Need::Packages, Need::Machine, Need::Deployed],
    setup: |c| setup(c, "isso caddy lighttpd tiddlywiki ngircd"),
    tests: TESTS,
};

/// The other five.
pub const MORE: Suite = Suite {
    name: "deployed-more",
    proves: "so do Prosody, ZNC, a container registry, Datasette and JSON Server",
    setup: |c| setup(c, "prosody znc docker-registry datasette json-server"),
    ..SUITE
};

const TESTS: &[Test] = tests! {
    "infer-and-permissive-ok" => infer,
    "learn-and-enforcing-ok" => learn,
    "renewed-certificate-ok" => |c| after(c, |it| step(it, "renew")),
    "upgrade-ok" => |c| after(c, |it| step(it, "upgrade")),
    "reboot-ok" => reboot,
    "new-month-ok" => |c| after(c, |it| run(it, r#"date -s "$(date +%Y-%m-01) +1 month""#)),
    "nothing-that-they-need-was-denied-ok" => |c| denials::only(c, &[0], &[&["/__pycache__"]]),
    "data-of-the-others-denied-own-ok" => exposure,
};

const POLICY: &str = "/root/policy.xml";
/// The file that lists the units of the machine's applications.
const UNITS: &str = "/root/units";

fn run(node: &Node, script: &str) -> TestResult {
    in_parallel(&[(node, script)])
}

fn command(step: &str, units: &str) -> String {
    format!("sh -e {GUEST_SERVICES}/deployed/run.sh {step} {units}")
}

/// Runs a step for each application.
fn step(node: &Node, name: &str) -> TestResult {
    units(node)?
        .iter()
        .try_for_each(|unit| run(node, &command(name, unit)))
}

fn units(node: &Node) -> Result<Vec<String>, Failure> {
    let listed = node.run(&["cat", UNITS])?.ok()?.stdout;
    Ok(listed.split_whitespace().map(str::to_owned).collect())
}

fn setup(cluster: &mut Cluster, units: &str) -> TestResult {
    let munster = cluster.node("munster")?;
    munster.write(UNITS, units)?;
    run(munster, &provisioning(""))?;
    form_cluster([munster], "munster")?;
    step(munster, "install")?;
    step(munster, "use")
}

/// After `event`, every application works in a zone.
fn after(cluster: &mut Cluster, event: fn(&Node) -> TestResult) -> TestResult {
    let munster = cluster.node("munster")?;
    event(munster)?;
    step(munster, "use")?;
    units(munster)?
        .iter()
        .try_for_each(|unit| zone_of(munster, unit).map(drop))
}

fn restart(node: &Node) -> TestResult {
    run(node, &format!("systemctl restart $(cat {UNITS})"))
}

fn infer(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let policy = munster.sh("dsictl policy infer")?.ok()?.stdout;
    // nginx and PostgreSQL are installed too, but neither run nor are enabled.
    check!(
        policy.matches("<zone ").count() == 5,
        "not five zones:\n{policy}"
    );
    munster.write(POLICY, policy)?;
    apply_before_restarts(munster, POLICY)?;
    after(cluster, restart)
}

fn learn(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    // A node's events arrive in order, so all are there when this one is.
    munster
        .sh("dsictl run --scid 1000 -- mkdir /srv/last-event")?
        .ok()?;
    let learn = format!("dsictl policy learn --policy {POLICY}");
    until("the last event", || {
        Ok(munster.sh(&learn)?.stdout.contains("last-event"))
    })?;
    let policy = munster.sh(&learn)?.ok()?.stdout;
    munster.write(
        POLICY,
        policy.replace(r#"mode="permissive" "#, r#"mode="enforcing" "#),
    )?;
    apply(munster, POLICY)?;
    munster.sh("dsictl status")?.says("enforcing")?;
    after(cluster, restart)
}

fn exposure(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let units = units(munster)?;
    let directories = munster.sh(&command("data", &units.join(" ")))?.ok()?.stdout;
    for unit in &units {
        let zone = zone_of(munster, unit)?;
        let number = zone.to_string();
        let command = munster.command(&["dsictl", "policy", "exposure", &number]);
        let shown = command.timeout(PATIENCE * 4).run()?.ok()?.stdout;
        for (owner, directory) in units.iter().zip(directories.lines()) {
            let listing = munster.sh(&format!(
                "dsictl run --scid {zone} -- busybox ls {directory}"
            ))?;
            if owner == unit {
                listing.ok()?;
                continue;
            }
            listing.says("Permission denied")?;
            let key = format!("/etc/letsencrypt/archive/{owner}");
            check!(
                !shown.contains(directory) && !shown.contains(&key),
                "{unit} reaches {owner}:\n{shown}"
            );
        }
    }
    Ok(())
}

fn reboot(cluster: &mut Cluster) -> TestResult {
    cluster.reboot("munster")?;
    after(cluster, |munster| {
        run(munster, SETTLE)?;
        wait_connected(munster, "munster")
    })
}
