//! Which zone the policy's workloads assign to a process, and which ways of entering a zone are denied.

use serde_json::json;

use super::{APP, DB, PROBE, enforce, in_unit, run, spawn, start};
use crate::support::enrol::{tell, ynl};
use crate::support::policies::Denial;
use crate::support::probe::{self, ALLOWED_MS, GO};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Process};
use dsi_harness::suite::TestResult;

use dsi_harness::{check, check_eq};

const SELECTORS: &str = r#"
    <zone name="instance" ScID="31"><workload unit="pay@*.service"/></zone>
    <zone name="slice" ScID="32"><workload cgroup="/system.slice/batch.slice"/></zone>
    <zone name="user" ScID="33"><workload user="900"/></zone>
    <zone name="program" ScID="34"><workload path="/opt/shop/current/server"/></zone>
    <zone name="script" ScID="35"><workload path="/opt/shop/job.sh"/></zone>
    <zone name="both" ScID="36"><workload path="/opt/shop/current/server" user="901"/></zone>
    <zone name="session" ScID="37"><workload cgroup="/user.slice/user-903.slice"/></zone>
    <contexts><context name="labelled" ScID="20"/></contexts>
    <rules>
      <transition><parent_ScID>app</parent_ScID><binary_ScID>20</binary_ScID><new_ScID>20</new_ScID></transition>
      <process_permission><source_ScID>default</source_ScID><target_ScID>20</target_ScID><grant>signal</grant></process_permission>
    </rules>"#;
/// A copy of the probe, behind a link to its directory.
const SERVER: &str = "/opt/shop/current/server";
const SCRIPT: &str = "/opt/shop/job.sh";
const WAIT: &str = "say,ready until,/tmp/never";

pub(super) fn setup(munster: &Node) -> TestResult {
    let script = format!(
        "install -D /opt/dsi/bin/{PROBE} /opt/shop/1.0/server && ln -s 1.0 /opt/shop/current &&
         install -D {SERVER} /opt/other/server && install {SERVER} /opt/other/systemd-executor"
    );
    munster.sh(&script)?.ok()?;
    munster.write_mode(SCRIPT, format!("#!/bin/sh\nexec {PROBE} \"$@\"\n"), 0o755)
}

fn munster(cluster: &Cluster) -> Result<&Node, Failure> {
    enforce(cluster, SELECTORS)?;
    Ok(cluster.node("munster")?)
}

fn as_user(uid: u32, command: &str) -> String {
    format!("setpriv --reuid {uid} --regid {uid} --clear-groups {command}")
}

fn zone_of(node: &Node, process: &Process) -> Result<u64, Failure> {
    let output = tell(node, &[json!(["task-get", {"pid": process.pid()}])])?.ok()?;
    let task: serde_json::Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    let scid = task["scid"].as_u64();
    scid.ok_or_else(|| Failure::new(output.describe()))
}

/// Runs a command, which takes the probe's steps, in a unit, and checks the zone that it gets.
fn gets(node: &Node, unit: &str, command: &str, zone: u64) -> TestResult {
    let process = spawn(node, &in_unit(unit, &format!("{command} {WAIT}")))?;
    check_eq!(zone_of(node, &process)?, zone, "{command} in '{unit}'");
    Ok(())
}

/// Checks that the exec into a zone is denied as unsafe.
fn is_refused(node: &Node, unit: &str, command: &str, [from, to]: [u32; 2]) -> TestResult {
    let mark = node.kernel_mark();
    node.sh(&in_unit(unit, &format!("{command} say,ran")))?
        .says_not("say ok ran")?;
    let head = format!("denied sscid={from} ssnid=1 tscid={to} ");
    Denial::wait(node, mark, &head)?.says("reason", "unsafe-exec")
}

pub(super) fn by_node(cluster: &mut Cluster) -> TestResult {
    let zones = r#"<zone name="test" ScID="31">
        <workload unit="app.service" nodes="2-9"/><workload unit="trial.service" nodes="2-9"/></zone>"#;
    enforce(cluster, zones)?;
    let (munster, colby) = probe::nodes(cluster)?;
    gets(munster, APP, PROBE, 30)?;
    gets(munster, "trial.service", PROBE, 2)?;
    gets(colby, APP, PROBE, 31)?;
    gets(colby, "trial.service", PROBE, 31)
}

pub(super) fn by_process(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    for (unit, zone) in [
        (APP, 30),
        ("app.service/worker", 30),
        ("application.service", 2),
        ("system-pay.slice/pay@north.service", 31),
        ("batch.slice/night.service", 32),
        ("batch.slice/db.service", 40),
    ] {
        gets(node, unit, PROBE, zone)?;
    }
    // Root sets a user's session up.
    let session = "../user.slice/user-903.slice/session-1.scope";
    gets(node, session, PROBE, 2)?;
    gets(node, session, &as_user(903, PROBE), 37)?;
    gets(node, "", &as_user(900, PROBE), 33)?;
    gets(node, "", &as_user(902, PROBE), 2)
}

pub(super) fn by_path(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    gets(node, "", SERVER, 34)?;
    gets(node, "", "/opt/shop/1.0/server", 34)?;
    gets(node, "", &as_user(901, SERVER), 36)?;
    gets(node, "", "/opt/other/server", 2)?;
    let upgrade = format!("cp {SERVER} {SERVER}.new && mv {SERVER}.new {SERVER}");
    node.sh(&upgrade)?.ok()?;
    gets(node, "", SERVER, 34)?;
    // The caller's environment does not steer a program that is selected by its path. A unit's commands keep theirs.
    node.run(&[SERVER, "ids"])?.says("ids ok 0 0 1")?;
    run(node, APP, "ids")?.says("ids ok 0 0 0").map(drop)
}

/// As with `BindPaths=`, the user sees the program elsewhere.
pub(super) fn private_directory(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let start = as_user(902, "/opt/other/server");
    let command = format!(
        "unshare --mount sh -c 'mount --bind {SERVER} /opt/other/server && exec {start} \"$@\"' sh"
    );
    node.run(&["chmod", "700", "/opt/shop"])?.ok()?;
    let result = gets(node, "", &command, 34);
    node.run(&["chmod", "755", "/opt/shop"])?.ok()?;
    result
}

pub(super) fn unresolved(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let link = |target| node.run(&["ln", "-sfn", target, "/opt/shop/current"])?.ok();
    link("current")?;
    let looped = is_refused(node, "", "/opt/shop/1.0/server", [2, 34]);
    link("absent")?;
    let absent = gets(node, "", "/opt/shop/1.0/server", 2);
    link("1.0")?;
    looped.and(absent)
}

pub(super) fn script(cluster: &mut Cluster) -> TestResult {
    gets(munster(cluster)?, "", SCRIPT, 35)
}

pub(super) fn script_of_a_user(cluster: &mut Cluster) -> TestResult {
    is_refused(munster(cluster)?, "", &as_user(902, SCRIPT), [2, 35])
}

const SANDBOXES: [&str; 2] = ["setpriv --no-new-privs", "unshare --user --map-root-user"];

pub(super) fn sandboxed_unit(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    for sandbox in SANDBOXES {
        let inner = in_unit(APP, &format!("{PROBE} {WAIT}"));
        let process = spawn(node, &format!("exec {sandbox} sh -c '{inner}'"))?;
        check_eq!(zone_of(node, &process)?, 30, "{sandbox}");
    }
    Ok(())
}

pub(super) fn sandboxed_path(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    for sandbox in SANDBOXES {
        is_refused(node, "", &format!("{sandbox} {SERVER}"), [2, 34])?;
    }
    Ok(())
}

pub(super) fn other_namespace(cluster: &mut Cluster) -> TestResult {
    let command = format!(
        "unshare --mount sh -c 'mount --bind /opt/other/server {SERVER} && exec {SERVER} \"$@\"' sh"
    );
    gets(munster(cluster)?, "", &command, 2)
}

pub(super) fn traced(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let strace = "strace -o /dev/null";
    is_refused(node, "", &format!("{strace} {SERVER}"), [2, 34])?;
    let command = format!("{strace} {}", as_user(900, PROBE));
    is_refused(node, "", &command, [2, 33])
}

pub(super) fn from_another_zone(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    for command in [SERVER, SCRIPT, &as_user(900, PROBE)] {
        gets(node, APP, &format!("env {command}"), 30)?;
    }
    // Nor can root of a zone move to another zone's cgroup.
    node.sh(&in_unit(DB, "true"))?.ok()?;
    let moved = format!("sh -c 'echo $$ >/sys/fs/cgroup/system.slice/{DB}/cgroup.procs'");
    let output = node.sh(&in_unit(APP, &moved))?;
    output.says("Permission denied").map(drop)
}

pub(super) fn false_executor(cluster: &mut Cluster) -> TestResult {
    gets(munster(cluster)?, APP, "/opt/other/systemd-executor", 30)
}

/// A zone may change its root, as HAProxy does, but cannot give another zone's program its loader that way.
pub(super) fn chroot(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let labelled = probe::program("20");
    let jail = format!(
        "mkdir -p /jail/usr /jail/srv && mount --bind /usr /jail/usr && mount --bind /srv /jail/srv &&
         cp -a /lib /lib64 /jail && cp {SERVER} /jail/server"
    );
    node.sh(&jail)?.ok()?;
    gets(node, APP, "chroot /jail /server", 30)?;
    gets(node, APP, &format!("env {labelled}"), 20)?;
    is_refused(node, APP, &format!("chroot /jail {labelled}"), [30, 20])
}

/// Has root of a unit rename a new file over a labelled program, as dpkg does.
pub(super) fn replaced(cluster: &Cluster, unit: &str, is_kept: bool) -> TestResult {
    let node = munster(cluster)?;
    let program = "/opt/other/labelled";
    let label = format!("cp {SERVER} {program} && setfattr -n security.dsi -v 20 {program}");
    node.sh(&label)?.ok()?;
    let replace = format!("sh -c 'cp {SERVER} {program}.new && mv {program}.new {program}'");
    node.sh(&in_unit(unit, &replace))?.ok()?;
    let label = node.run(&["getfattr", "--only-values", "-n", "security.dsi", program])?;
    check_eq!(label.stdout, if is_kept { "20" } else { "" }, "the label");
    Ok(())
}

fn adopt(node: &Node, process: &Process, zone: u32) -> Result<dsi_harness::node::Output, Failure> {
    let request = json!(["task-set", {"pid": process.pid(), "scid": zone, "adopt": 1}]);
    ynl(node, &[request])
}

pub(super) fn adopted(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, r#"<allow from="app" to="db" tcp="6000"/>"#)?;
    let node = cluster.node("munster")?;
    let steps = format!(
        "socket,l,2,1,0 bind,l,0.0.0.0:6000 listen,l say,ready until,{GO} accept,c,l send,c,hello recv,c"
    );
    let server = start(node, "", &steps)?;
    adopt(node, &server, 40)?.ok()?;
    check_eq!(zone_of(node, &server)?, 40, "zone");
    node.write(GO, "")?;
    let ask = format!("socket,s,2,1,0 timeout,s,{ALLOWED_MS} connect,s,127.0.0.1:6000 recv,s");
    run(node, APP, &ask)?.ok()?.says("hello").map(drop)
}

pub(super) fn not_adopted(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let process = start(node, APP, WAIT)?;
    adopt(node, &process, 40)?
        .exits_with(1)?
        .says("only a process in the default zone")?;
    check_eq!(zone_of(node, &process)?, 30, "zone");
    let steps = format!("socket,l,2,1,262 bind,l,0.0.0.0:6001 listen,l {WAIT}");
    let server = start(node, "", &steps)?;
    adopt(node, &server, 40)?.exits_with(1)?.says("MPTCP")?;
    check_eq!(zone_of(node, &server)?, 2, "zone of an MPTCP server");
    Ok(())
}

/// What `ExecStop=` does to a daemon that is older than the policy.
pub(super) fn stop_command(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let daemon = start(node, "", WAIT)?;
    let (pid, cgroup) = (daemon.pid(), format!("/sys/fs/cgroup/system.slice/{APP}"));
    let older = format!("mkdir -p {cgroup} && echo {pid} >{cgroup}/cgroup.procs");
    node.sh(&older)?.ok()?;
    let signal = format!("kill -0 {pid}");
    node.sh(&in_unit(DB, &signal))?.says("not permitted")?;
    node.sh(&in_unit(APP, &signal))?.ok().map(drop)
}

/// What journald does with each process that logs.
pub(super) fn look(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let (process, mark) = (start(node, APP, WAIT)?, node.kernel_mark());
    let read = format!("readlink -v /proc/{}/exe", process.pid());
    node.sh(&read)?.ok()?.says(PROBE)?;
    // A container's root has another root directory, and a user with root's capability is not root.
    let tools = "--inh-caps +sys_ptrace,+dac_override --ambient-caps +sys_ptrace,+dac_override";
    let contained = format!(
        "mkdir -p /tmp/root && mount -t tmpfs root /tmp/root && cd /tmp/root && mkdir usr proc && mount --rbind /usr usr &&
         mount --rbind /proc proc && ln -s usr/lib usr/lib64 . && exec chroot . /usr/bin/{read}"
    );
    node.run(&["unshare", "--mount", "sh", "-c", &contained])?
        .says("Permission denied")?;
    node.sh(&as_user(902, &format!("{tools} {read}")))?
        .says("Permission denied")?;
    // Another zone's look is logged, and comes later.
    node.sh(&in_unit(DB, &read))?.says("Permission denied")?;
    Denial::wait(node, mark, "denied sscid=40 ssnid=1 tscid=30 ")?;
    let lines = node.kernel_lines_since(mark);
    let is_logged = lines.iter().any(|line| line.contains("sscid=2 "));
    check!(!is_logged, "the default zone's look was logged: {lines:?}");

    let memory = format!("head -c 0 /proc/{}/mem", process.pid());
    node.sh(&memory)?.says("Permission denied")?;
    let deny = "<rules><process_permission><source_ScID>default</source_ScID><target_ScID>app</target_ScID>\
                <deny>trace</deny></process_permission></rules>";
    enforce(cluster, deny)?;
    node.sh(&read)?.says("Permission denied").map(drop)
}
