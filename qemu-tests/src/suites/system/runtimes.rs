//! Tests that services in Java, JavaScript and Python run in the strict zones that `infer` proposes, with no round of `learn`
//! for their files.
//!
//! munster is a full Debian machine. Its configuration is in `qemu-tests/guest/services/runtimes.sh`.

use super::services::denials;
use super::tutorial::zone_of;
use crate::support::deployment::wait_connected;
use crate::support::machines::{DEFAULT, MUNSTER, Processes, SETTLE};
use crate::support::machines::{apply, form_cluster, in_parallel, provisioning};
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "runtimes",
    proves: "Tomcat, Radicale and a Node.js application run in the strict zones that infer proposes",
    nodes: &[MUNSTER],
    needs: &[Need::Packages, Need::Machine, Need::Programs],
    setup,
    tests: tests! {
        "inferred-strict-zones-ok" => infer,
        "backup-and-dropped-program-denied-own-files-ok" => escapes,
        "reload-and-log-rotation-ok" => |c| without_denials(c, rotate),
        "upgrade-ok" => |c| without_denials(c, upgrade),
        "reboot-ok" => |c| without_denials(c, reboot),
    },
};

const POLICY: &str = "/root/policy.xml";

struct Service {
    unit: &'static str,
    /// The arguments of curl that use the service, and a part of the answer.
    request: [&'static str; 2],
    /// A directory that it writes.
    directory: &'static str,
}

const SERVICES: [Service; 3] = [
    Service {
        unit: "tomcat10",
        request: ["localhost:8080", "It works"],
        directory: "/var/log/tomcat10",
    },
    Service {
        unit: "radicale",
        request: ["-u anne:x -X PROPFIND localhost:5232/anne/", "multistatus"],
        directory: "/var/lib/radicale/collections",
    },
    Service {
        unit: "shop",
        request: ["localhost:3000", "500000 cheeses"],
        directory: "/var/log/shop",
    },
];

fn run(node: &Node, script: &str) -> TestResult {
    in_parallel(&[(node, script)])
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    run(munster, &provisioning("runtimes"))?;
    serve(munster)?;
    form_cluster([munster], "munster")
}

/// Polls each service until it answers. The deadline is that of [`run`], because Tomcat can outlast that of `Node::poll`.
fn serve(munster: &Node) -> TestResult {
    SERVICES.iter().try_for_each(|service| {
        let [arguments, answer] = service.request;
        let ask = format!("until curl -sS -m 60 {arguments} | grep '{answer}'; do sleep 5; done");
        run(munster, &ask)
    })
}

/// After `event`, every service answers from its zone, and nothing has been denied.
fn without_denials(cluster: &mut Cluster, event: fn(&mut Cluster) -> TestResult) -> TestResult {
    let marks = cluster.console_marks();
    event(cluster)?;
    let munster = cluster.node("munster")?;
    serve(munster)?;
    let processes = Processes::of(munster)?;
    for Service { unit, .. } in SERVICES {
        let zones = processes.zones(unit);
        let is_confined = !zones.is_empty() && !zones.contains(&DEFAULT);
        check!(is_confined, "{unit} has the zones {zones:?}");
    }
    denials::only(cluster, &marks, &[])
}

fn infer(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let inferred = munster.sh("dsictl policy infer")?.ok()?;
    let policy = (inferred.says_not(" files=")?.stdout)
        .replace(r#"mode="permissive""#, r#"mode="enforcing""#);
    munster.write(POLICY, policy)?;
    run(munster, "systemctl stop tomcat10 radicale shop")?;
    apply(munster, POLICY)?;
    without_denials(cluster, |cluster| {
        let start = "systemctl start tomcat10 radicale shop";
        run(cluster.node("munster")?, start)
    })
}

fn escapes(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    munster.write("/var/backups/dump", "secret")?;
    for Service {
        unit, directory, ..
    } in SERVICES
    {
        let zone = zone_of(munster, unit)?;
        let as_root = |script| munster.sh(&format!("dsictl run --scid {zone} -- sh -c '{script}'"));
        let dropped = format!("{directory}/dropped");
        as_root(format!("cp /bin/true {dropped} && cmp /bin/true {dropped}"))?.ok()?;
        for script in [dropped, "cat /var/backups/dump".to_owned()] {
            as_root(script)?.says("Permission denied")?;
        }
    }
    Ok(())
}

/// Of these units, only the application's has a reload.
fn rotate(cluster: &mut Cluster) -> TestResult {
    let script = "logrotate --force /etc/logrotate.conf; run-parts /etc/cron.daily
                  systemctl reload shop; test -s /var/log/shop/access.log.1";
    run(cluster.node("munster")?, script)
}

/// Only Tomcat's package restarts its service.
fn upgrade(cluster: &mut Cluster) -> TestResult {
    let script = "cd /var/cache/reinstall
                  DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install nodejs_* radicale_* tomcat10_*
                  systemctl restart radicale shop";
    run(cluster.node("munster")?, script)
}

fn reboot(cluster: &mut Cluster) -> TestResult {
    cluster.reboot("munster")?;
    let munster = cluster.node("munster")?;
    run(munster, SETTLE)?;
    wait_connected(munster, "munster")
}
