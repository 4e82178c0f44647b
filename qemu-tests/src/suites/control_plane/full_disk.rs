//! Fills the disks of a leader and a follower.

use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

use super::failover::add_server;
use crate::support::deployment::{Control, Families, start_ssd};
use crate::support::policies::until;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "full-disk",
    proves: "doctor, status and alarms name a server's full disk",
    nodes: &[
        NodeSpec::new("munster"),
        NodeSpec::new("colby"),
        NodeSpec::new("cork"),
    ],
    needs: &[Need::Servers, Need::Timers],
    setup: |_| Ok(()),
    tests: tests! {
        "follower-and-leader-are-named-until-they-have-room" => named,
    },
};

const MOUNT: &str = "mkdir -p /var/lib/dsi && mount -t tmpfs -o size=48M,mode=755 dsi /var/lib/dsi";
const FILL: &str = "cd /var/lib/dsi && fallocate -l $(($(stat -fc '%a*%S' .))) full";

fn named(cluster: &mut Cluster) -> TestResult {
    for it in SUITE.nodes {
        cluster.node(it.name)?.sh(MOUNT)?.ok()?;
    }
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let _control = Control::start(cluster, "munster", &[], Families::Found)?;
    let mut others = Vec::new();
    for name in ["colby", "cork"] {
        add_server(munster, cluster.node(name)?, name)?;
        others.push(start_ssd(cluster.node(name)?)?);
    }
    let doctor = || munster.run(&["dsictl", "doctor"]);
    until("three voters", || {
        let ran = doctor()?;
        Ok(ran.stdout.contains("problems: 0") && !ran.stdout.contains("no-failover"))
    })?;
    doctor()?.says_not("disk-full")?;
    for (node, name) in [
        (colby, "colby".to_owned()),
        (munster, format!("s-{}", munster.ip)),
    ] {
        node.sh(FILL)?.ok()?;
        let message = format!("server {name} has a full disk");
        munster.poll(&["dsictl", "alarms"], &message)?;
        munster.poll(&["dsictl", "status"], &message)?;
        doctor()?.says(&format!("problem[disk-full]: server {name}: "))?;
        let local = node.run(&["dsictl", "doctor", "--local"])?;
        local.says("problem[disk-full]: this server: ")?;
        node.remove("/var/lib/dsi/full")?;
        munster.poll(&["dsictl", "doctor"], "problems: 0")?;
    }
    Ok(())
}
