//! Checks the module's part of container selectors. The test answers in place of the manager, and a script starts the
//! containers. The suites `containers` and `kubernetes` use the real runtimes.

use crate::support::enrol::{enrol, in_zone, load, status, tell, unload};
use crate::support::policies::kept;
use crate::support::signer::{Signer, anchor_request, cluster_uuid, install};
use crate::support::traffic::{self, ALLOWED_MS, serve_all};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};
use dsp_schema::{CompileInput, Policy};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "contained",
    proves: "a container starts only in the zone that the manager names, and its image chooses none",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "refused-by-the-manager-denied-classified-ok" => classified,
        "unselected-without-a-rule-denied-with-a-rule-ok" => unselected,
        "unselected-with-a-workload-for-its-cgroup-ok" => by_cgroup,
        "without-a-manager-denied-without-selectors-ok" => unanswered,
        "answer-of-another-policy-or-zone-refused-current-ok" => wrong_answers,
        "rootless-container-and-chroot-are-not-held-ok" => not_held,
        "user-path-and-label-in-a-container-denied-on-the-host-ok" => image_chooses_nothing,
        "looking-under-a-deny-denied-without-ok" => looking,
        "signal-into-a-removed-zone-denied-to-a-container-ok" => removed_zone,
        "resolver-without-a-rule-denied-port-53-ok" => resolver,
        "waiting-exec-at-unload-denied-afterwards-ok" => unloading,
    },
};

const PROBE: &str = "/opt/dsi/bin/dsi-sock-probe";
const DEFAULT: u32 = 2;
const WEB: u32 = 10;
const DB: u32 = 20;
/// The built-in zone.
const UNSELECTED: u32 = u32::MAX - 1;
/// Runs a program with the image as the root of its mount namespace.
const RUNTIME: &str = r#"mount --rbind /tmp/image /tmp/image && cd /tmp/image && mount --move . / && exec chroot . "$@""#;
const ZONES: &str = r#"<zone name="web" ScID="10"><workload container="web"/></zone>
    <zone name="db" ScID="20"><workload user="900"/><workload path="/tmp/image/selected"/></zone>"#;

fn setup(cluster: &mut Cluster) -> TestResult {
    let signer = Signer::new(cluster.dir(), "policy")?;
    let node = cluster.node("munster")?;
    load(node, &[])?;
    enrol(cluster, &["munster"], 1)?;
    tell(node, &[anchor_request(&signer)?])?.ok()?;
    node.sh(&format!(
        "mkdir /tmp/image && mount -t tmpfs -o mode=755 image /tmp/image && cd /tmp/image && mkdir usr opt &&
         mount --rbind /usr usr && mount --rbind /opt opt && cp -P /bin /lib /lib64 . &&
         mkdir sub && cp /bin/busybox sub/chroot && cp /bin/busybox sub/true && setfattr -n security.dsi -v 30 sub/true &&
         cp {PROBE} selected && cp {PROBE} labelled && setfattr -n security.dsi -v 30 labelled"
    ))?
    .ok()?;
    node.write("/tmp/runtime", RUNTIME)?;
    cluster.kept = Some(Box::new(signer));
    Ok(())
}

fn version(node: &Node) -> Result<u64, Failure> {
    Ok(status(node)?["policy-version"].as_u64().unwrap_or_default())
}

fn enforce<'a>(cluster: &'a Cluster, elements: &str) -> Result<&'a Node, Failure> {
    let node = cluster.node("munster")?;
    let document = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" files="open">{elements}</DSP>"#
    );
    let policy = Policy::parse("suite", document.as_bytes())
        .map_err(|errors| Failure::new(dsp_schema::diagnostics::render(&errors, false)))?;
    let input = CompileInput {
        cluster_uuid: cluster_uuid(),
        version: version(node)? + 1,
    };
    let image = policy
        .compile(&input)
        .map_err(|error| Failure::new(error.to_string()))?;
    install(node, &image, &kept::<Signer>(cluster)?.sign(&image)?)?.ok()?;
    Ok(node)
}

/// Runs a command line, which ends in the probe or a copy of it, until it is stopped.
fn start(node: &Node, command: &str) -> Result<Process, Failure> {
    let script = format!("exec {command} say,ready until,/never");
    static STARTED: AtomicU32 = AtomicU32::new(0);
    let name = format!("process-{}", STARTED.fetch_add(1, Ordering::Relaxed));
    node.spawn(&name, &["sh", "-c", &script])
}

fn container(node: &Node, command: &str) -> Result<Process, Failure> {
    start(node, &format!("unshare --mount sh /tmp/runtime {command}"))
}

/// Waits for a question, and answers it.
fn answer(node: &Node, version: u64, zone: Option<u32>) -> Result<Output, Failure> {
    let answer = json!({"policy-version": version, "scid": zone});
    tell(node, &[json!(["container-answer", answer])])
}

/// The zone of a process, once its probe runs.
fn zone_of(node: &Node, process: &Process) -> Result<Value, Failure> {
    process.wait_line("say ok ready")?;
    let task = tell(node, &[json!(["task-get", {"pid": process.pid()}])])?.ok()?;
    let task: Value = serde_json::from_str(&task.stdout).unwrap_or_default();
    Ok(task["scid"].clone())
}

fn is_refused(node: &Node, mark: u64, process: &Process, reason: &str) -> TestResult {
    check_eq!(process.join()?, Some(126), "exit code");
    check!(!process.output()?.contains("ready"), "it has run");
    node.wait_kernel_line(mark, reason).map(drop)
}

fn classified(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    // One answer is enough, although each container executes a second program.
    for (zone, runtime) in [
        (WEB, "unshare --mount"),
        (WEB, "setpriv --no-new-privs unshare --mount"),
        (WEB, "unshare --mount --map-root-user"),
        (WEB, "setpriv --reuid 1000 unshare --mount --map-root-user"),
        (DEFAULT, "unshare --mount"),
    ] {
        let process = start(node, &format!("{runtime} sh /tmp/runtime env {PROBE}"))?;
        let question = answer(node, version(node)?, Some(zone))?.ok()?;
        question.says(&format!(r#""pid":{}"#, process.pid()))?;
        check_eq!(zone_of(node, &process)?, zone, "{runtime}");
    }
    let (mark, process) = (node.kernel_mark(), container(node, PROBE)?);
    answer(node, version(node)?, None)?.ok()?;
    is_refused(node, mark, &process, "unclassified-container")
}

fn unselected(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let _server = serve_all(
        node,
        "server",
        "dsi-traffic",
        &[("tcp", "127.0.0.1:7000".to_owned())],
    )?;
    let client = format!(
        "exec unshare --mount sh /tmp/runtime /opt/dsi/bin/dsi-traffic tcp-client --to 127.0.0.1:7000 --timeout-ms {ALLOWED_MS}"
    );
    let system = r#"<allow from="default" to="default"/>"#;
    enforce(cluster, &format!("{ZONES}{system}"))?;
    let mark = node.kernel_mark();
    let denied = node.spawn("denied", &["sh", "-c", &format!("{client} --forbidden")])?;
    answer(node, version(node)?, Some(UNSELECTED))?.ok()?;
    let denial = node.wait_kernel_line(mark, "127.0.0.1:7000")?;
    check!(denial.contains(&UNSELECTED.to_string()), "{denial}");
    check!(!denied.output()?.contains("result=ok"), "it was served");
    // Root in default stops it, as its engine would.
    node.sh(&format!("kill -0 {}", denied.pid()))?.ok()?;
    drop(denied);

    let rule = r#"<allow from="dsi/unselected" to="default" tcp="7000"/>"#;
    enforce(cluster, &format!("{ZONES}{system}{rule}"))?;
    let allowed = node.spawn("allowed", &["sh", "-c", &format!("{client} --wait-close")])?;
    answer(node, version(node)?, Some(UNSELECTED))?.ok()?;
    allowed.wait_line("result=ok").map(drop)
}

fn by_cgroup(cluster: &mut Cluster) -> TestResult {
    let zone = r#"<zone name="app" ScID="40"><workload cgroup="/app" user="901"/></zone>"#;
    let node = enforce(cluster, &format!("{ZONES}{zone}"))?;
    node.sh(
        "mkdir -p /tmp/cgroups && mount -t cgroup2 none /tmp/cgroups && mkdir -p /tmp/cgroups/app",
    )?
    .ok()?;
    // Like a real runtime, this one changes its user before it executes the container's program.
    let runtime = "import os, sys; open('/tmp/cgroups/app/cgroup.procs', 'w').write('0'); os.unshare(os.CLONE_NEWNS); \
                   os.system('mount --make-rprivate / && mount --rbind /tmp/image /tmp/image'); os.chdir('/tmp/image'); \
                   os.system('mount --move . /'); os.chroot('.'); os.setuid(int(sys.argv[1])); os.execv(sys.argv[2], sys.argv[2:])";
    node.write("/tmp/runtime.py", runtime)?;
    for (user, zone) in [(901, 40), (902, UNSELECTED)] {
        let process = start(node, &format!("python3 /tmp/runtime.py {user} {PROBE}"))?;
        answer(node, version(node)?, Some(UNSELECTED))?.ok()?;
        check_eq!(zone_of(node, &process)?, zone, "the zone of user {user}");
    }
    Ok(())
}

fn unanswered(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    let (mark, process) = (node.kernel_mark(), container(node, PROBE)?);
    is_refused(node, mark, &process, "unclassified-container")?;
    enforce(cluster, "")?;
    check_eq!(zone_of(node, &container(node, PROBE)?)?, DEFAULT, "zone");
    Ok(())
}

fn wrong_answers(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    let (active, process) = (version(node)?, container(node, PROBE)?);
    let stale = answer(node, active - 1, Some(WEB))?;
    stale.exits_with(1)?.says("is active")?;
    for zone in [1, DB] {
        let other = answer(node, active, Some(zone))?;
        other.exits_with(1)?.says("selects no container")?;
    }
    answer(node, active, Some(WEB))?.ok()?;
    check_eq!(zone_of(node, &process)?, WEB, "zone");
    Ok(())
}

fn not_held(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    for runtime in [
        "unshare --mount chroot /tmp/image",
        "setpriv --reuid 1000 unshare --kill-child --mount --map-root-user sh /tmp/runtime",
    ] {
        let process = start(node, &format!("{runtime} {PROBE}"))?;
        check_eq!(zone_of(node, &process)?, DEFAULT, "'{runtime}'");
    }
    Ok(())
}

fn image_chooses_nothing(cluster: &mut Cluster) -> TestResult {
    let label = "<rules><transition><parent_ScID>2</parent_ScID><binary_ScID>30</binary_ScID>
        <new_ScID>30</new_ScID></transition></rules><zone name='vault' ScID='30'/>";
    let node = enforce(cluster, &format!("{label}{ZONES}"))?;
    let as_user = format!("setpriv --reuid 900 {PROBE}");
    for (on_the_host, zone) in [
        (as_user.as_str(), DB),
        ("/tmp/image/selected", DB),
        ("/tmp/image/labelled", 30),
    ] {
        let process = start(node, on_the_host)?;
        check_eq!(zone_of(node, &process)?, zone, "{on_the_host}");
    }
    for (program, zone) in [
        (as_user.as_str(), DEFAULT),
        ("/selected", DEFAULT),
        ("/selected", UNSELECTED),
        ("/labelled", UNSELECTED),
        ("/labelled", WEB),
    ] {
        let process = container(node, program)?;
        answer(node, version(node)?, Some(zone))?.ok()?;
        check_eq!(zone_of(node, &process)?, zone, "{program}");
    }
    for command in ["env /labelled", "/sub/chroot /sub /true"] {
        let (mark, process) = (node.kernel_mark(), container(node, command)?);
        answer(node, version(node)?, Some(DEFAULT))?.ok()?;
        is_refused(node, mark, &process, "unsafe-exec")?;
    }
    Ok(())
}

fn looking(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    let (web, db) = (container(node, PROBE)?, start(node, "/tmp/image/selected")?);
    answer(node, version(node)?, Some(WEB))?.ok()?;
    check_eq!(
        [zone_of(node, &web)?, zone_of(node, &db)?],
        [WEB, DB],
        "zones"
    );
    let look = |at: &Process| node.sh(&format!("readlink /proc/{}/ns/mnt", at.pid()));
    look(&web)?.ok()?;
    look(&db)?.ok()?;
    let memory = node.sh(&format!("head -c0 /proc/{}/mem", web.pid()))?;
    memory.exits_with(1)?.says("denied")?;
    let deny =
        "<rules><process_permission><source_ScID>2</source_ScID><target_ScID>10</target_ScID>
        <deny>trace</deny></process_permission></rules>";
    enforce(cluster, &format!("{deny}{ZONES}"))?;
    look(&web)?.exits_with(1).map(drop)
}

fn removed_zone(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    let web = container(node, &format!("timeout 1h {PROBE}"))?;
    let db = start(node, "/tmp/image/selected")?;
    answer(node, version(node)?, Some(WEB))?.ok()?;
    let zones = [zone_of(node, &web)?, zone_of(node, &db)?];
    check_eq!(zones, [WEB, DB], "zones");
    enforce(cluster, "")?;
    let (first, other) = (web.pid(), db.pid());
    node.sh(&format!("kill -0 {other}"))?.exits_with(1)?;
    let both = format!("child=$(pgrep -P {first}) && kill -0 {first} && kill -0 $child");
    node.sh(&both)?.ok()?;
    // The zones' processes can be stopped again.
    enforce(cluster, ZONES).map(drop)
}

/// The namespace has the NAT rules that Docker gives a container.
fn resolver(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.sh("ip netns add c && ip -n c link set lo up && for protocol in udp tcp; do
               ip netns exec c iptables -t nat -A OUTPUT -d 127.0.0.11 -p $protocol --dport 53 -j DNAT --to :40000 || exit
             done")?
        .ok()?;
    let servers = ["udp", "tcp"].map(|protocol| {
        ["127.0.0.11:40000", "0.0.0.0:40001"].map(|bind| (protocol, bind.to_owned()))
    });
    let _servers = serve_all(
        node,
        "resolver",
        "nsenter --net=/run/netns/c dsi-traffic",
        &servers.concat(),
    )?;
    for (ports, asked, denied) in [
        ("54", 53, Some(":53 ")),
        ("53", 53, None),
        ("53", 40001, Some(":40001 ")),
        ("40000", 53, None),
    ] {
        let rule = format!(r#"<allow from="web" to="default" udp="{ports}" tcp="{ports}"/>"#);
        enforce(cluster, &format!("{ZONES}{rule}"))?;
        for protocol in ["udp", "tcp"] {
            let mark = node.kernel_mark();
            let flag = if denied.is_some() {
                "--forbidden"
            } else {
                "--wait-close"
            };
            let client = format!(
                "exec dsi-traffic {protocol}-client --to 127.0.0.11:{asked} --timeout-ms {ALLOWED_MS} {flag}"
            );
            let argv = [
                "nsenter",
                "--net=/run/netns/c",
                "sh",
                "-c",
                &in_zone(WEB, &client),
            ];
            if let Some(port) = denied {
                traffic::unanswered(node, &argv, node, || {
                    node.wait_kernel_line(mark, &format!("127.0.0.11{port}"))
                })?;
            } else {
                node.run(&argv)?.says("result=ok")?;
            }
        }
    }
    Ok(())
}

/// It unloads the module, so it is the last test.
fn unloading(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, ZONES)?;
    let (mark, process) = (node.kernel_mark(), container(node, PROBE)?);
    // A refused answer shows that the exec is waiting.
    answer(node, 0, Some(WEB))?.exits_with(1)?;
    unload(node)?;
    is_refused(node, mark, &process, "unclassified-container")?;
    let later = container(node, PROBE)?;
    later.wait_line("say ok ready").map(drop)
}
