//! Checks that the kernel applies rule conditions:
//!
//! - An action that a staged rule decides proceeds and is logged. Once enforced, the same rule denies it.
//! - When a grant expires, its connection is aborted and its twin's is not.
//! - A grant for one phase does not apply in another, and `dsictl phase set` switches between phases.

use crate::support::deployment::{Control, Families};
use crate::support::enrol::{label_copies, load};
use crate::support::policies::{self, Denial};
use crate::support::traffic::{ALLOWED_MS, unanswered};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};

use dsi_harness::{check, check_eq, tests};

use super::revoke::{ABORTED, OWN_10, PROBE, Stream, TRAFFIC, Twin, V4, ZONE_10, of_zone, policy};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "conditions",
    proves: "staged rules only log, rules expire on time, and phase rules apply only in their phases",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests! {
        "connection-that-a-staged-rule-denies-told-ok" => staged_deny,
        "connection-that-the-same-rule-denies-denied" => same_deny_enforced,
        "connection-that-a-staged-rule-grants-told-ok" => staged_grant,
        "connection-without-that-rule-denied" => without_the_grant,
        "stream-whose-grant-ends-aborted-its-twin-ok" => ends,
        "clock-set-by-root-of-a-zone-denied" => |c| sets_the_clock(c, &[], "errno=1"),
        "clock-set-by-permission-ok" => |c| sets_the_clock(c, &[&clock("grant")], "set"),
        "clock-set-by-an-administrator-ok" => |c| sets_the_clock(c, &[ADMINISTERS], "set"),
        "clock-set-by-an-administrator-who-may-not-denied" => |c| {
            sets_the_clock(c, &[ADMINISTERS, &clock("deny")], "errno=1")
        },
        "connection-by-a-rule-of-another-phase-denied-in-its-own-ok" => phases,
    },
};

const POLICY: &str = "/root/conditions.xml";

fn setup(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    load(munster, &[])?;
    label_copies(munster, &["10", "20"], &[TRAFFIC, PROBE, "/usr/bin/env"])?;
    let control = Control::start(cluster, "munster", &[("munster", 1)], Families::Found)?;
    cluster.kept = Some(Box::new(control));
    Ok(())
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    policies::kept(cluster)
}

/// Has a policy in force under which zone 10 may use its own sockets, and these rules hold.
fn apply(cluster: &Cluster, rules: &[&str]) -> TestResult {
    let rules = [&[OWN_10], rules].concat();
    let munster = cluster.node("munster")?;
    munster.write(POLICY, policy("enforcing", &rules))?;
    control(cluster)?.apply(cluster, POLICY).map(drop)
}

/// Zone 10 may connect to itself, under these conditions.
fn connects(conditions: &str) -> String {
    format!(
        "<network_permission{conditions}><source_ScID>10</source_ScID><target_ScID>10</target_ScID>\
         <grant>connect</grant></network_permission>"
    )
}

/// It may not from munster, likewise.
fn denies(conditions: &str) -> String {
    format!(
        "<network_permission{conditions}><source_ScID>10</source_ScID><source_SnID>munster</source_SnID>\
         <target_ScID>10</target_ScID><deny>connect</deny></network_permission>"
    )
}

const AUDIT: &str = " stage=\"audit\"";

/// A connection within zone 10 works, and is told of for this reason.
fn told(cluster: &Cluster, reason: &str) -> TestResult {
    let munster = cluster.node("munster")?;
    let mark = munster.kernel_mark();
    let stream = Stream::start(munster, munster, ZONE_10, V4)?;
    let denial = Denial::wait(
        munster,
        mark,
        "would-deny sscid=10 ssnid=1 tscid=10 tsnid=1 tcp",
    )?;
    denial.says("reason", reason)?;
    check!(
        denial.field("rule") != Some("0"),
        "no rule is named: {denial:?}"
    );
    stream.stands()
}

/// Asks a server of zone 10 from within its zone, and returns the denial.
fn ask(munster: &Node) -> Result<Denial, Failure> {
    let (program, address) = (
        of_zone(TRAFFIC, ZONE_10),
        V4.at(&V4.of(munster), ZONE_10.port),
    );
    let argv = [program.as_str(), "tcp-server", "--bind", &address];
    let server = munster.spawn("conditions-server", &argv)?;
    server.wait_line("serving")?;
    let argv = [
        program.as_str(),
        "tcp-client",
        "--to",
        &address,
        "--timeout-ms",
        ALLOWED_MS,
        "--forbidden",
    ];
    let (mark, head) = (
        munster.kernel_mark(),
        "denied sscid=10 ssnid=1 tscid=10 tsnid=1 tcp",
    );
    unanswered(munster, &argv, munster, || {
        Denial::wait(munster, mark, head)
    })
}

/// It is refused, for this reason.
fn refused(cluster: &Cluster, reason: &str) -> TestResult {
    denial(cluster, reason).map(drop)
}

/// The same, with what the kernel's log says of it.
fn denial(cluster: &Cluster, reason: &str) -> Result<Denial, Failure> {
    let denial = ask(cluster.node("munster")?)?;
    denial.says("reason", reason)?;
    Ok(denial)
}

fn staged_deny(cluster: &mut Cluster) -> TestResult {
    apply(cluster, &[&connects(""), &denies(AUDIT)])?;
    told(cluster, "staged-deny")
}

fn same_deny_enforced(cluster: &mut Cluster) -> TestResult {
    apply(cluster, &[&connects(""), &denies("")])?;
    refused(cluster, "denied-by-rule")
}

fn staged_grant(cluster: &mut Cluster) -> TestResult {
    apply(cluster, &[&connects(AUDIT)])?;
    told(cluster, "staged-grant")
}

fn without_the_grant(cluster: &mut Cluster) -> TestResult {
    apply(cluster, &[])?;
    refused(cluster, "no-permission")
}

/// The node's time, in seconds since 1970.
fn time(node: &Node) -> Result<u64, Failure> {
    let output = node.run(&["date", "+%s"])?.ok()?;
    let time = output.stdout.trim().parse();
    time.map_err(|_| Failure::new(output.describe()))
}

/// A policy comes into force while its grant holds, so that it leaves the connection alone; then the grant ends.
fn ends(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    apply(cluster, &[&connects("")])?;
    let stream = Stream::start(munster, munster, ZONE_10, V4)?;
    let twin = Twin::start(munster, munster, V4)?;
    // The grant outlasts every deadline of the test, which then moves the clock. The module notices that within a minute, or
    // when another rule expires. The unrelated rules only shorten this wait.
    let now = time(munster)?;
    let end = now + 600;
    let times = [end].into_iter().chain((1..=10).map(|step| now + 2 * step));
    let times: String = times.map(|time| format!("@{time}\n")).collect();
    let date = munster.command(&["date", "-u", "-f", "-", "+ until=\"%FT%TZ\""]);
    let conditions = date.stdin(times).run()?.ok()?.stdout;
    let rules = conditions.lines().enumerate().map(|(index, until)| match index {
        0 => connects(until),
        port => format!(
            "<network_permission{until}><source_ScID>20</source_ScID><target_ScID>outside</target_ScID>\
             <port>{port}</port><grant>send</grant></network_permission>"
        ),
    });
    apply(cluster, &[&rules.collect::<String>()])?;
    stream.stands()?;
    let mark = munster.kernel_mark();
    munster
        .run(&["date", "-s", &format!("@{}", end - 3)])?
        .ok()?;
    munster.wait_kernel_line(mark, "a rule has expired")?;
    stream.acceptor.wait_line(ABORTED)?;
    stream.connector.wait_line(ABORTED)?;
    check!(time(munster)? >= end, "it has ended before its time");
    twin.lost_nothing(cluster)?;
    refused(cluster, "no-permission")
}

const ADMINISTERS: &str =
    "<system_permission><source_ScID>10</source_ScID><grant>sys_admin</grant></system_permission>";

/// Zone 10 may set the clock, or may not.
fn clock(says: &str) -> String {
    format!(
        "<system_permission><source_ScID>10</source_ScID><{says}>set_time</{says}></system_permission>"
    )
}

/// Sets the clock to what it says.
const SETTER: &str = "
import time
try:
    time.clock_settime_ns(time.CLOCK_REALTIME, time.time_ns())
    print('set')
except OSError as error:
    print(f'errno={error.errno}')
";

/// Zone 10's root tries to, under these rules.
fn sets_the_clock(cluster: &mut Cluster, rules: &[&str], comes_to: &str) -> TestResult {
    apply(cluster, rules)?;
    let env = of_zone("/usr/bin/env", ZONE_10);
    let output = cluster
        .node("munster")?
        .run(&[&env, "python3", "-c", SETTER])?;
    output.ok()?.says(comes_to).map(drop)
}

fn phases(cluster: &mut Cluster) -> TestResult {
    apply(
        cluster,
        &[&connects(" phase=\"installation configuration\"")],
    )?;
    let usual = denial(cluster, "no-permission")?;
    check!(
        usual.field("phase").is_none(),
        "it names the usual phase: {usual:?}"
    );
    let control = control(cluster)?;
    let set = |phase, who: &[&str]| {
        let argv = [&["phase", "set", phase], who].concat();
        control.dsictl(cluster, &argv)?.ok()
    };
    set("activation", &["--all"])?;
    denial(cluster, "no-permission")?.says("phase", "activation")?;
    set("configuration", &["--all"])?.says("1 of 1 connected nodes are in phase configuration")?;
    let munster = cluster.node("munster")?;
    let stream = Stream::start(munster, munster, ZONE_10, V4)?;
    stream.stands()?;
    let shown = control.dsictl(cluster, &["phase", "show"])?.ok()?;
    shown.says("configuration")?;
    set("execution", &["--node", "munster"])?;
    stream.acceptor.wait_line(ABORTED)?;
    stream.connector.wait_line(ABORTED)?;
    refused(cluster, "no-permission")?;
    let local = munster.run(&["dsictl", "status", "--local"])?.ok()?;
    check_eq!(
        local.stdout.lines().find(|line| line.starts_with("phase")),
        Some("phase    execution"),
        "phase of the kernel"
    );
    Ok(())
}
