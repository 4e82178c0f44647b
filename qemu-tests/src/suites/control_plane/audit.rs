//! Tests the auditing service with a real server, real managers, and a machine outside the cluster.
//!
//! The tests share [`POLICY`] and its servers. A test that applies another policy applies [`POLICY_FILE`] again at its end.

mod alarms;
mod contexts;
mod flows;
mod inspection;
mod outage;
mod policy;
mod sctp;

use serde_json::Value;

use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{CommandOn, Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};

use crate::support::deployment::{Control, Families};
use crate::support::enrol::load;
use crate::support::policies;
use crate::support::traffic::{ALLOWED_MS, blocked};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "audit",
    proves: "flows are counted exactly, and events name the processes at both ends",
    nodes: &[
        NodeSpec::new("colby"),
        NodeSpec::new("munster"),
        NodeSpec::new("limerick"),
    ],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests![
        "known-mix-of-flows-is-counted-exactly-ok-and-denied" => flows::known_mix,
        "flows-are-filtered-and-followed-ok" => flows::filters,
        "denied-client-that-has-exited-is-named-with-its-server" => contexts::both_ends,
        "level-changes-what-is-recorded-ok" => inspection::levels,
        "processes-and-sockets-of-the-other-node-are-listed-ok" => inspection::lists,
        "capture-holds-one-zone-officer-ok-operator-denied" => inspection::capture,
        "nmap-raises-its-alarms-and-ordinary-traffic-none-ok" => alarms::scans,
        "diff-learn-and-unused-work-from-real-flows-ok-and-denied" => policy::tools,
        "rare-ports-beside-a-busy-one-are-denied-and-learned-ok" => policy::rare_ports,
        "sctp-is-captured-explained-and-learned-ok-and-denied" => sctp::tools,
        "records-outlast-a-killed-manager-and-a-replaced-module-ok-and-denied" => outage::killed_manager,
        // This one stays last.
        "unloaded-module-raises-its-alarm-ok" => alarms::lost_module,
    ],
};

/// The zones.
const WEB: &str = "10";
const DB: &str = "20";
const GUEST: &str = "30";

/// The ports of munster's echo servers. Those of `db` run in the unit `db.service`.
const WEB_TCP: u16 = 8080;
const DB_TCP: u16 = 5432;
const DB_UDP: u16 = 5433;

/// The policy, and its file on colby.
const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" encryption="optional" files="open">
  <zone name="web" ScID="10"/>
  <zone name="db" ScID="20"/>
  <zone name="guest" ScID="30"/>
  <allow id="queries" from="web" to="db" tcp="5432" udp="5433"/>
  <allow id="customers" from="outside" to="web" tcp="8080"/>
  <allow id="system" from="default" to="default outside"/>
  <deny id="no-guests" from="guest" to="db"/>
</DSP>"#;
const POLICY_FILE: &str = "/root/audit.xml";

/// Runs its other arguments in the cgroup of the unit that the first one names.
const IN_UNIT: [&str; 3] = [
    "sh",
    "-ec",
    r#"g=/run/cgroup/system.slice/$0; mkdir -p "$g"; echo $$ >"$g/cgroup.procs"; exec "$@""#,
];

struct Kept {
    control: Control,
    _servers: Vec<Process>,
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    Ok(&policies::kept::<Kept>(cluster)?.control)
}

/// colby (SnID 1) has `ssd` and the administrator, munster (SnID 2) has the echo servers, and limerick is outside.
fn machines(cluster: &Cluster) -> Result<[&Node; 3], Failure> {
    let node = |name| cluster.node(name);
    Ok([node("colby")?, node("munster")?, node("limerick")?])
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, _] = machines(cluster)?;
    for node in [colby, munster] {
        node.sh("mkdir -p /run/cgroup && mount -t cgroup2 none /run/cgroup")?
            .ok()?;
        load(node, &[])?;
    }
    let members = [("colby", 1), ("munster", 2)];
    let control = Control::start_direct(cluster, "colby", &members, Families::Both)?;
    colby.write(POLICY_FILE, POLICY)?;
    control.apply(cluster, POLICY_FILE)?;
    let _servers = vec![
        serve(munster, WEB, "web.service", "tcp-server", WEB_TCP)?,
        serve(munster, DB, "db.service", "tcp-server", DB_TCP)?,
        serve(munster, DB, "db.service", "udp-server", DB_UDP)?,
    ];
    cluster.kept = Some(Box::new(Kept { control, _servers }));
    Ok(())
}

/// Starts an echo server of `dsi-traffic` for both families.
fn serve(node: &Node, zone: &str, unit: &str, mode: &str, port: u16) -> Result<Process, Failure> {
    let bind = format!("[::]:{port}");
    let run = [unit, "dsictl", "run", "--scid", zone, "--"];
    let argv = [&IN_UNIT[..], &run, &["dsi-traffic", mode, "--bind", &bind]].concat();
    let server = node.spawn(&format!("{mode}-{port}"), &argv)?;
    server.wait_line("serving")?;
    Ok(server)
}

/// `dsi-traffic` with these arguments, in a zone unless that is empty.
fn command<'a>(node: &'a Node, zone: &str, arguments: &[&str]) -> CommandOn<'a> {
    let run: &[&str] = match zone {
        "" => &[],
        _ => &["dsictl", "run", "--scid", zone, "--"],
    };
    node.command(&[run, &["dsi-traffic"], arguments].concat())
}

/// Runs it to its end.
fn traffic(node: &Node, zone: &str, arguments: &[&str]) -> Result<Output, Failure> {
    Ok(command(node, zone, arguments).run()?)
}

/// Runs a client that must be answered.
fn allowed(node: &Node, zone: &str, arguments: &[&str]) -> TestResult {
    let arguments = [arguments, &["--timeout-ms", ALLOWED_MS]].concat();
    traffic(node, zone, &arguments)?.ok().map(drop)
}

/// Runs a client whose arguments start with `MODE --to ADDRESS`, and waits until `server` logs its denial.
fn denied([node, server]: [&Node; 2], zone: &str, arguments: &[&str]) -> TestResult {
    let (_, port) = arguments[2].rsplit_once(':').unwrap_or_default();
    let arguments = [arguments, &["--timeout-ms", ALLOWED_MS]].concat();
    let mark = server.kernel_mark();
    let denial = blocked(command(node, zone, &arguments), || {
        server.wait_kernel_line(mark, &format!(":{port} "))
    })?;
    check!(denial.contains("denied"), "{denial}");
    Ok(())
}

/// Runs `dsictl --json` as the administrator.
fn json(cluster: &Cluster, arguments: &[&str]) -> Result<Value, Failure> {
    let arguments = [&["--json"], arguments].concat();
    let output = control(cluster)?.dsictl(cluster, &arguments)?.ok()?;
    serde_json::from_str(&output.stdout)
        .map_err(|error| Failure::new(format!("{error}: {}", output.describe())))
}
