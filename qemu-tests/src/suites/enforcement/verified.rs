//! Checks the module's part of a trusted boot, of signed programs and of the workload socket, without a manager. The
//! suites `boot` and `identity` test them end to end.

use crate::support::enrol::{CLUSTER, enrol, in_zone, load, status, tell, unload, ynl};
use crate::support::policies::kept;
use crate::support::signer::{Signer, anchor_request, cluster_uuid, install};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check_eq, tests};
use dsp_schema::{CompileInput, Policy};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "verified",
    proves: "the module accepts only current policies and verified programs, and guards the workload socket",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "boot-policy-other-port-denied-listed-port-ok" => boot_policy,
        "policy-below-the-minimum-refused-current-ok" => minimum,
        "workload-socket-by-rule-or-host-denied-zone-ok" => workload_socket,
        "workload-socket-after-a-change-of-zone-denied-without-ok" => change_of_zone,
        "unsigned-manager-refused-signed-ok" => manager,
        "changed-program-denied-pinned-ok" => pinned,
        "unsigned-program-denied-signed-ok" => signed,
        "adopting-an-unverified-program-refused-pinned-ok" => adopted,
    },
};

/// The same node with a kernel that cannot measure programs as DSI needs.
pub const WITHOUT_IMA: Suite = Suite {
    name: "without-ima",
    proves: "a kernel without IMA's SHA-256 refuses a policy that restricts programs, and accepts others",
    nodes: &[NodeSpec {
        kernel_args: &["ima_hash=sha1"],
        ..NodeSpec::new("munster")
    }],
    tests: tests! {
        "policy-with-programs-refused-without-ok" => without_ima,
    },
    ..SUITE
};

const PROBE: &str = "/opt/dsi/bin/dsi-sock-probe";
const AGENT: &str = "/opt/dsi/libexec/dsi-guest-agent";
const SOCKET: &str = "/run/dsi/workload.sock";
const MIN_VERSION: u64 = 5;

struct Keys {
    policy: Signer,
    programs: Signer,
    /// Whether the module was loaded with the signer of programs.
    has_program_signer: AtomicBool,
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let keys = Keys {
        policy: Signer::new(cluster.dir(), "policy")?,
        programs: Signer::new(cluster.dir(), "programs")?,
        has_program_signer: AtomicBool::new(false),
    };
    let node = cluster.node("munster")?;
    load(node, &["enrolled=1", &format!("min_version={MIN_VERSION}")])?;
    let config = json!(["config-set", {"cluster": format!("hex:{CLUSTER}")}]);
    tell(node, &[config, anchor_request(&keys.policy)?])?.ok()?;
    cluster.kept = Some(Box::new(keys));
    Ok(())
}

fn install_as(cluster: &Cluster, version: u64, elements: &str) -> Result<Output, Failure> {
    let document = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" files="open">{elements}</DSP>"#
    );
    let policy = Policy::parse("suite", document.as_bytes())
        .map_err(|errors| Failure::new(dsp_schema::diagnostics::render(&errors, false)))?;
    let input = CompileInput {
        cluster_uuid: cluster_uuid(),
        version,
    };
    let image = match version {
        0 => policy.compile_for_boot(input.cluster_uuid),
        _ => policy.compile(&input),
    };
    let image = image.map_err(|error| Failure::new(error.to_string()))?;
    let signature = kept::<Keys>(cluster)?.policy.sign(&image)?;
    install(cluster.node("munster")?, &image, &signature)
}

fn enforce(cluster: &Cluster, elements: &str) -> TestResult {
    let status = status(cluster.node("munster")?)?;
    if status["snid"] != 1 {
        enrol(cluster, &["munster"], 1)?;
    }
    let active = status["policy-version"].as_u64();
    let version = active.unwrap_or_default().max(MIN_VERSION) + 1;
    install_as(cluster, version, elements)?.ok().map(drop)
}

fn run_in(node: &Node, zone: u32, command: &str) -> Result<Output, Failure> {
    Ok(node.sh(&in_zone(zone, &format!("exec {command}")))?)
}

/// Starts a program that takes the probe's steps, and waits for the step `say,ready`.
fn start(node: &Node, name: &str, script: &str) -> Result<Process, Failure> {
    let process = node.spawn(name, &["sh", "-c", script])?;
    process.wait_line("say ok ready")?;
    Ok(process)
}

fn move_to(node: &Node, pid: i32, zone: u32) -> Result<Output, Failure> {
    tell(node, &[json!(["task-set", {"pid": pid, "scid": zone}])])
}

/// The node has no SnID and no node map yet.
fn boot_policy(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let send = |port: u16| {
        node.sh(&format!(
            "{PROBE} socket,s,2,2,0 send,s,hello,10.77.0.200:{port}"
        ))
    };
    send(67)?.exits_with(12)?.says("errno=13")?;
    let rule = r#"<allow from="default" to="outside" udp="67"/>"#;
    install_as(cluster, 0, rule)?.ok()?;
    check_eq!(status(node)?["policy-version"], 0, "version");
    send(67)?.ok()?;
    send(69)?.exits_with(12)?.says("errno=13")?;
    let second = install_as(cluster, 0, "")?;
    second.exits_with(1)?.says("not above").map(drop)
}

fn minimum(cluster: &mut Cluster) -> TestResult {
    enrol(cluster, &["munster"], 1)?;
    let older = install_as(cluster, MIN_VERSION - 1, "")?;
    older.exits_with(1)?.says("policy 4 is older than 5")?;
    install_as(cluster, MIN_VERSION, "")?.ok()?;
    let boot = install_as(cluster, 0, "")?;
    boot.exits_with(1)?.says("not above").map(drop)
}

fn workload_socket(cluster: &mut Cluster) -> TestResult {
    let zones = format!(
        r#"<zone name="web" ScID="10"/><zone name="db" ScID="20"/><zone name="vault" ScID="30" nodes="9"/>
           <deny from="db" to="default" unix="{SOCKET}"/>"#
    );
    enforce(cluster, &zones)?;
    let node = cluster.node("munster")?;
    let _listener = listen(node)?;
    let connect = |zone, path: &str| {
        let steps = format!("{PROBE} socket,s,1,1,0 connect,s,{path} send,s,hello");
        run_in(node, zone, &steps)
    };
    connect(10, SOCKET)?.ok()?;
    for (zone, path) in [(10, "/run/dsi/other.sock"), (20, SOCKET), (30, SOCKET)] {
        connect(zone, path)?.exits_with(12)?.says("errno=13")?;
    }
    Ok(())
}

/// A management process that listens on the workload socket and on another.
fn listen(node: &Node) -> Result<Process, Failure> {
    node.sh("mkdir -p /run/dsi && rm -f /run/dsi/*.sock")?
        .ok()?;
    let steps = format!(
        "exec {PROBE} socket,l,1,1,0 bind,l,{SOCKET} listen,l \
         socket,o,1,1,0 bind,o,/run/dsi/other.sock listen,o say,ready until,/never"
    );
    start(node, "listener", &in_zone(1, &steps))
}

fn change_of_zone(cluster: &mut Cluster) -> TestResult {
    enforce(
        cluster,
        r#"<zone name="web" ScID="10"/><zone name="db" ScID="20"/>"#,
    )?;
    let node = cluster.node("munster")?;
    let _listener = listen(node)?;
    let (connect, wait) = (format!("connect,s,{SOCKET}"), "say,ready until,/tmp/go");
    // A socket of the former zone cannot connect, and its connection is shut down.
    let cases = [
        (format!("{wait} {connect}"), "errno=13"),
        (format!("{connect} {wait} send,s,hello"), "errno=32"),
    ];
    for (index, (steps, error)) in cases.iter().enumerate() {
        for (zone, line) in [(10, "say ok done"), (20, error)] {
            node.remove("/tmp/go")?;
            let script = in_zone(10, &format!("exec {PROBE} socket,s,1,1,0 {steps} say,done"));
            let client = start(node, &format!("client-{index}-{zone}"), &script)?;
            move_to(node, client.pid(), zone)?.ok()?;
            node.write("/tmp/go", "")?;
            client.wait_line(line)?;
        }
    }
    Ok(())
}

fn digest(node: &Node, path: &str) -> Result<String, Failure> {
    let output = node.run(&["sha256sum", path])?.ok()?;
    Ok(output.stdout.chars().take(64).collect())
}

fn sign(node: &Node, signer: &Signer, purpose: &str, path: &str) -> TestResult {
    let digest = digest(node, path)?;
    let signature = signer.sign(format!("{purpose}:sha256:{digest}").as_bytes())?;
    node.write(&format!("/etc/dsi/signatures/{digest}.p7s"), signature)
}

/// Reloads the module with the signer of programs, and returns the agent's pid.
fn reload_with_signer(cluster: &Cluster) -> Result<i32, Failure> {
    let (node, keys) = (cluster.node("munster")?, kept::<Keys>(cluster)?);
    // This policy permits unloading.
    enforce(cluster, "")?;
    unload(node)?;
    node.sh("mkdir -p -m 700 /etc/dsi/signatures")?.ok()?;
    node.write("/tmp/programs.der", keys.programs.certificate()?)?;
    load(node, &["program_signer=/tmp/programs.der"])?;
    keys.has_program_signer.store(true, Ordering::Relaxed);
    let agent = node.sh("echo $PPID")?.ok()?.stdout.trim().parse();
    agent.map_err(|_| Failure::new("the agent has no pid"))
}

/// Makes the module verify programs, unless an earlier test has.
fn verify_programs(cluster: &Cluster) -> TestResult {
    let (node, keys) = (cluster.node("munster")?, kept::<Keys>(cluster)?);
    if !keys.has_program_signer.load(Ordering::Relaxed) {
        let agent = reload_with_signer(cluster)?;
        sign(node, &keys.programs, "dsi-management", AGENT)?;
        move_to(node, agent, 1)?.ok()?;
        tell(node, &[anchor_request(&keys.policy)?])?.ok()?;
    }
    Ok(())
}

/// The guest's agent sends the tests' netlink requests, so it stands for the manager.
fn manager(cluster: &mut Cluster) -> TestResult {
    let (node, keys) = (cluster.node("munster")?, kept::<Keys>(cluster)?);
    let agent = reload_with_signer(cluster)?;

    let anchor = [anchor_request(&keys.policy)?];
    tell(node, &anchor)?.exits_with(1)?.says("signed smd")?;
    let is_refused = || move_to(node, agent, 1)?.exits_with(1)?.says("not signed");
    is_refused()?;
    sign(node, &keys.policy, "dsi-management", AGENT)?;
    is_refused()?;
    sign(node, &keys.programs, "dsi-program", AGENT)?;
    is_refused()?;
    sign(node, &keys.programs, "dsi-management", AGENT)?;
    move_to(node, agent, 1)?.ok()?;
    tell(node, &anchor)?.ok()?;
    enrol(cluster, &["munster"], 1)?;

    // What the manager executes is not signed.
    let child = start(
        node,
        "child",
        &format!("exec {PROBE} say,ready until,/never"),
    )?;
    let zone = tell(node, &[json!(["task-get", {"pid": child.pid()}])])?;
    zone.ok()?.says(r#""scid":2"#).map(drop)
}

/// Copies the probe, with something appended that changes its digest.
fn variant(node: &Node, name: &str) -> Result<String, Failure> {
    let path = format!("/tmp/{name}");
    node.sh(&format!("cp {PROBE} {path} && echo {name} >>{path}"))?
        .ok()?;
    Ok(path)
}

fn is_denied(node: &Node, zone: u32, path: &str) -> TestResult {
    let mark = node.kernel_mark();
    run_in(node, zone, path)?.exits_with(126)?;
    node.wait_kernel_line(mark, "unverified-program").map(drop)
}

fn without_ima(cluster: &mut Cluster) -> TestResult {
    let zone = |content: &str| format!(r#"<zone name="web" ScID="10">{content}</zone>"#);
    enforce(cluster, &zone(""))?;
    let pin = format!(r#"<program sha256="{}"/>"#, "ab".repeat(32));
    let refused = install_as(cluster, 100, &zone(&pin))?.exits_with(1)?;
    refused.says("programs need IMA")?;
    install_as(cluster, 100, &zone(""))?.ok().map(drop)
}

fn pinned(cluster: &mut Cluster) -> TestResult {
    verify_programs(cluster)?;
    let (node, keys) = (cluster.node("munster")?, kept::<Keys>(cluster)?);
    let (pinned, signed) = (variant(node, "pinned")?, variant(node, "signed")?);
    sign(node, &keys.programs, "dsi-program", &signed)?;
    let zones = format!(
        r#"<zone name="web" ScID="10"><workload path="{pinned}"/><program sha256="{}"/></zone>
           <zone name="db" ScID="20"/>"#,
        digest(node, &pinned)?
    );
    enforce(cluster, &zones)?;
    node.run(&[&pinned])?.ok()?;
    run_in(node, 10, &pinned)?.ok()?;
    is_denied(node, 10, &signed)?;

    node.sh(&format!("echo changed >>{pinned}"))?.ok()?;
    is_denied(node, 10, &pinned)?;
    node.sh(&pinned)?.exits_with(126)?;
    run_in(node, 20, &pinned)?.ok().map(drop)
}

fn signed(cluster: &mut Cluster) -> TestResult {
    verify_programs(cluster)?;
    let (node, keys) = (cluster.node("munster")?, kept::<Keys>(cluster)?);
    enforce(cluster, r#"<zone name="web" ScID="10" programs="signed"/>"#)?;
    let program = variant(node, "new")?;
    is_denied(node, 10, &program)?;
    sign(node, &keys.policy, "dsi-program", &program)?;
    is_denied(node, 10, &program)?;
    sign(node, &keys.programs, "dsi-program", &program)?;
    run_in(node, 10, &program)?.ok()?;
    // The kernel reads the signature also for a user who cannot.
    let as_user = format!("setpriv --reuid 1000 {program}");
    sign(node, &keys.programs, "dsi-program", "/usr/bin/setpriv")?;
    run_in(node, 10, &as_user)?.ok()?;
    node.sh(&format!("echo changed >>{program}"))?.ok()?;
    is_denied(node, 10, &program)
}

fn adopted(cluster: &mut Cluster) -> TestResult {
    verify_programs(cluster)?;
    let node = cluster.node("munster")?;
    let zones = format!(
        r#"<zone name="web" ScID="10"><program sha256="{}"/></zone><zone name="db" ScID="20" programs="signed"/>"#,
        digest(node, PROBE)?
    );
    enforce(cluster, &zones)?;
    let process = start(
        node,
        "older",
        &format!("exec {PROBE} say,ready until,/never"),
    )?;
    let adopt = |zone: u32| {
        let request = json!(["task-set", {"pid": process.pid(), "scid": zone, "adopt": 1}]);
        ynl(node, &[request])
    };
    adopt(20)?
        .exits_with(1)?
        .says("neither signed nor pinned")?;
    adopt(10)?.ok().map(drop)
}
