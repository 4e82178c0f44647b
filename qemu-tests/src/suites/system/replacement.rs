//! Replaces the running module under allowed and forbidden traffic, on the sender's node and on the receiver's.

use serde_json::{Value, json};

use crate::support::enrol::{YNL_DO, status, tell};
use crate::support::policies::{Counters, until};
use crate::support::traffic::{DEBUG_PAUSE_MS, blocked};
use crate::support::verdicts::{
    APP, COLBY, DB, NODES, OTHER, PORT, PROTOCOLS, Place, RULE, Route, Servers, at, enforce,
    install, policy, setup,
};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::{GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::node::{Node, PATIENCE, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "replacement",
    proves: "a new module takes over from the running one, loses nothing and lets nothing through",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby").cpus(2)],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "under-load-other-denied-app-ok" => |c| under_load(c, 1, || Ok(())),
        "failed-replacement-other-denied-app-ok" => failed,
        "beside-a-busy-sqpoll-thread-gives-up-other-denied-app-ok" => beside_sqpoll,
        "unloading-the-new-module-refused-the-old-one-ok" => unloading,
        "thousands-of-sockets-other-denied-own-ok" => many_sockets,
        "through-nat-other-denied-app-ok" => through_nat,
        "hundred-under-load-other-denied-app-ok" => |c| under_load(c, 25, || Ok(())),
    },
};

const STOP: &str = "/tmp/stop-load";
/// A port that no rule allows.
const FORBIDDEN: u16 = PORT + 1;
const ROUTE: Route<'static> = Route {
    from: Place::host("munster"),
    to: COLBY,
    port: PORT,
};

/// The state that a replacement must not change.
fn settings(node: &Node) -> Result<Vec<Value>, Failure> {
    let status = status(node)?;
    let keys =
        "mode policy-version policy-epoch snid cluster key-epoch nodes anchor instance phase hooks";
    Ok(keys.split(' ').map(|key| status[key].clone()).collect())
}

/// Two replacements, after which the module has its name again.
fn replace(node: &Node) -> TestResult {
    let before = settings(node)?;
    let script = format!(
        "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} && rmmod dsm_next"
    );
    node.sh(&script)?.ok()?;
    check_eq!(settings(node)?, before, "status of {}", node.name);
    Ok(())
}

fn spawn(node: &Node, name: &str, command: &str) -> Result<Process, Failure> {
    node.spawn(name, &["sh", "-c", &format!("exec {command}")])
}

/// Clients that fail at their first loss: long and short flows, and new processes that inherit their zone.
fn allowed_clients(munster: &Node, pause_ms: u32) -> Result<Vec<Process>, Failure> {
    let [v4, v6] = COLBY.map(|address| at(address, PORT));
    let load = format!("--until-file {STOP} --timeout-ms 170000 --interval-ms {pause_ms}");
    let clients = [
        format!("udp-client --to {v4}"),
        format!("udp-client --to {v6} --unconnected --size 1400"),
        format!("tcp-client --to {v4} --count 100000000"),
        format!("tcp-client --to {v6} --count 2 --size 5000"),
    ];
    let mut commands = clients
        .map(|client| format!("/srv/{APP}/dsi-traffic {client} {load}"))
        .to_vec();
    commands.push(format!(
        "/srv/{APP}/env sh -ec 'until test -e {STOP}; do dsi-traffic tcp-client --to {v4} --timeout-ms 170000; sleep {}; done'",
        f64::from(pause_ms) / 40.0
    ));
    let start = |(n, command): (_, &String)| spawn(munster, &format!("allowed-{n}"), command);
    commands.iter().enumerate().map(start).collect()
}

/// Replaces each node's module `2 * rounds` times under load. `first` runs before that, under the same load.
fn under_load(cluster: &Cluster, rounds: usize, first: impl FnOnce() -> TestResult) -> TestResult {
    let (munster, colby) = (cluster.node(NODES[0])?, cluster.node(NODES[1])?);
    enforce(cluster, "", RULE)?;
    munster.remove(STOP)?;
    let _servers = Servers::start(cluster, Place::host("colby"))?;
    let before = [Counters::of(munster)?, Counters::of(colby)?];
    let pause_ms = match cluster.images.is_debug() {
        true => DEBUG_PAUSE_MS,
        false => 20,
    };
    let allowed = allowed_clients(munster, pause_ms)?;
    let (mut traps, mut forbidden) = (Vec::new(), Vec::new());
    for protocol in PROTOCOLS {
        // It exits when anything reaches it.
        let server =
            format!("/srv/{DB}/dsi-traffic {protocol}-server --bind [::]:{FORBIDDEN} --count 1");
        let trap = spawn(colby, &format!("trap-{protocol}"), &server)?;
        trap.wait_line("serving")?;
        traps.push(trap);
        let client = format!(
            "/srv/{OTHER}/dsi-traffic {protocol}-client --to {} --keep-going --timeout-ms {} --until-file /never",
            at(COLBY[0], FORBIDDEN),
            5 * pause_ms
        );
        forbidden.push(spawn(munster, &format!("forbidden-{protocol}"), &client)?);
    }
    first()?;
    for _ in 0..rounds {
        let earlier = Counters::of(colby)?;
        replace(munster)?;
        replace(colby)?;
        until("allowed and forbidden traffic", || {
            let now = Counters::of(colby)?;
            let rise = |name| now.rise(&earlier, name);
            Ok(rise("in-bare")? > 0 && rise("refused-no-permission")? > 0)
        })?;
    }
    munster.write(STOP, "")?;
    for client in allowed {
        check_eq!(client.join()?, Some(0), "{}", client.output()?);
    }
    // TCP would hide a segment that was denied for its label.
    for (node, before) in [munster, colby].into_iter().zip(&before) {
        let mut refusals = Counters::of(node)?.refusals(before)?;
        let denied = refusals.remove("refused-no-permission").unwrap_or(0);
        check!(refusals.is_empty(), "{} denied {refusals:?}", node.name);
        println!("     {} denied {denied} forbidden packets", node.name);
    }
    for trap in &traps {
        check!(trap.is_running()?, "a forbidden packet was delivered");
    }
    let rule = format!(r#"<allow from="other" to="db" tcp="{FORBIDDEN}" udp="{FORBIDDEN}"/>"#);
    enforce(cluster, "", &format!("{RULE}{rule}"))?;
    // The timeout of the clients above may be too short for a handshake.
    drop(forbidden);
    for (protocol, trap) in PROTOCOLS.into_iter().zip(traps) {
        let to = at(COLBY[0], FORBIDDEN);
        let client =
            format!("/srv/{OTHER}/dsi-traffic {protocol}-client --to {to} --timeout-ms 170000");
        let _client = spawn(munster, "no-longer-forbidden", &client)?;
        trap.join()?;
    }
    enforce(cluster, "", RULE)
}

/// A policy that never arrives whole blocks the replacement at its last step.
fn failed(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    // The client starts before the load, under which that takes minutes on a slow host.
    let script = format!(
        r#"(echo '["task-get", {{"pid": 1}}]'; until test -e /tmp/begin; do sleep 1; done
            echo '["policy-begin", {{"size": 100}}]'; until test -e /tmp/end; do sleep 1; done) | PYTHONUNBUFFERED=1 {YNL_DO}"#
    );
    let transfer = colby.spawn("transfer", &["sh", "-c", &script])?;
    transfer.wait_line("scid")?;
    under_load(cluster, 1, || {
        colby.write("/tmp/begin", "")?;
        transfer.wait_line("null")?;
        let mark = colby.kernel_mark();
        colby.run(&["insmod", GUEST_NEXT_MODULE])?.exits_with(1)?;
        colby.wait_kernel_line(mark, "dsm keeps enforcing")?;
        colby.write("/tmp/end", "")?;
        transfer.join()?;
        tell(colby, &[json!(["task-get", {"pid": 1}])])?.ok()?;
        Ok(())
    })
}

/// Joins the cgroup in its argument, and makes 64 io_urings whose SQPOLL threads poll for an hour before they sleep.
const BUSY_RINGS: &str = r#"
import ctypes, os, pathlib, sys, time
SETUP, ENTER, SQPOLL, SQ_WAKEUP = 425, 426, 2, 2
pathlib.Path(sys.argv[1], "cgroup.procs").write_text("0")
syscall = ctypes.CDLL(None, use_errno=True).syscall
rings = [syscall(SETUP, 4, (ctypes.c_uint32 * 30)(0, 0, SQPOLL, 0, 3600 * 1000)) for _ in range(64)]
assert min(rings) >= 0, os.strerror(ctypes.get_errno())
threads = set(os.listdir("/proc/self/task")) - {str(os.getpid())}
assert len(threads) == len(rings), threads
# This thread alone, or the others would starve it.
os.nice(-20)
def system_ticks(thread):
    return int(pathlib.Path("/proc/self/task", thread, "stat").read_text().split()[14])
while min(map(system_ticks, threads)) < 5:
    for ring in rings:
        assert syscall(ENTER, ring, 0, 0, SQ_WAKEUP, None, ctypes.c_size_t(0)) == 0
    time.sleep(1)
print("polling", flush=True)
time.sleep(3600)
"#;

/// Such threads hold up a grace period of Tasks RCU. On some kernels, such as 6.12.123, a thread stops doing so whenever it runs,
/// so a CPU limit leaves each of them waiting for minutes.
fn beside_sqpoll(cluster: &mut Cluster) -> TestResult {
    const CGROUP: &str = "/sys/fs/cgroup/busy-rings";
    enforce(cluster, "", RULE)?;
    let colby = cluster.node("colby")?;
    let _servers = Servers::start(cluster, Place::host("colby"))?;
    let sh = |script: &str| colby.sh(&format!("cd {CGROUP} && {script}"))?.ok();
    colby.run(&["mkdir", CGROUP])?.ok()?;
    sh("echo +cpu > ../cgroup.subtree_control")?;
    let rings = colby.spawn("busy-rings", &["python3", "-c", BUSY_RINGS, CGROUP])?;
    rings.wait_line("polling")?;
    // A millisecond in each second.
    sh("echo 1000 1000000 > cpu.max")?;
    let mark = colby.kernel_mark();
    if colby
        .run(&["grep", "-qw", "call_rcu_tasks", "/proc/kallsyms"])?
        .code
        == Some(0)
    {
        colby.run(&["insmod", GUEST_NEXT_MODULE])?.exits_with(1)?;
        colby.wait_kernel_line(mark, "probably io_uring's SQPOLL")?;
        colby.wait_kernel_line(mark, "dsm keeps enforcing")?;
    } else {
        // A kernel without preemption has no Tasks RCU for the threads to hold up.
        replace(colby)?;
    }
    // The running module still takes a policy, and enforces it.
    enforce(cluster, "", RULE)?;
    ROUTE.gives_both_verdicts(cluster)?;
    check!(rings.is_running()?, "{}", rings.output()?);
    sh("echo max > cpu.max")?;
    rings.stop()?;
    replace(colby)?;
    ROUTE.gives_both_verdicts(cluster)
}

fn unloading(cluster: &mut Cluster) -> TestResult {
    let document = policy("", RULE).replace(r#"unload="permit""#, "");
    install(cluster, &document)?;
    let colby = cluster.node("colby")?;
    let _servers = Servers::start(cluster, Place::host("colby"))?;
    for (file, new, old) in [
        (GUEST_NEXT_MODULE, "dsm_next", "dsm"),
        (GUEST_MODULE, "dsm", "dsm_next"),
    ] {
        // The new module takes the old one's parameters, and ignores its own.
        colby.run(&["insmod", file, "unload=1"])?.ok()?;
        colby.run(&["rmmod", old])?.ok()?;
        colby.run(&["rmmod", new])?.exits_with(1)?;
    }
    ROUTE.gives_both_verdicts(cluster)
}

/// A label that is sealed twice after NAT, or not at all, does not verify.
fn through_nat(cluster: &mut Cluster) -> TestResult {
    let rules = "add table inet t; add chain inet t out { type nat hook postrouting priority 100; }
        add rule inet t out meta l4proto { tcp, udp } oifname eth0 masquerade to :20000-29999";
    let munster = cluster.node("munster")?;
    munster
        .command(&["nft", "-f", "-"])
        .stdin(rules)
        .run()?
        .ok()?;
    let before = Counters::of(munster)?;
    under_load(cluster, 1, || Ok(()))?;
    let resealed = Counters::of(munster)?.rise(&before, "resealed")?;
    check!(resealed > 0, "NAT has changed no packet");
    Ok(())
}

/// Opens so many sockets that hundreds of the table's buckets grow. A socket whose entry is lost becomes `default`'s, and
/// receives nothing from the zone.
const MANY_SOCKETS: &str = r#"
import os, resource, socket, time
resource.setrlimit(resource.RLIMIT_NOFILE, (20000, 20000))
def bound(port):
    it = socket.socket(type=socket.SOCK_DGRAM)
    it.bind(("127.0.0.1", port))
    it.settimeout(170)
    return it
def check(sockets):
    for it in sockets:
        sockets[0].sendto(b"own", it.getsockname())
        assert it.recv(9) == b"own"
sockets = [bound(port) for port in range(15000, 27000)]
for it in sockets[::2]:
    it.close()
sockets[::2] = [bound(port) for port in range(15000, 27000, 2)]
check(sockets[::10])
print("open", flush=True)
while not os.path.exists("/tmp/replaced"):
    time.sleep(0.2)
check(sockets)
"#;

fn many_sockets(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, "", RULE)?;
    let colby = cluster.node("colby")?;
    let sockets = || Ok::<_, Failure>(status(colby)?["sockets"].as_u64().unwrap_or(0));
    let env = format!("/srv/{DB}/env");
    let holder = colby.spawn("many-sockets", &[&env, "python3", "-c", MANY_SOCKETS])?;
    // A debug kernel records a stack trace for every allocation.
    let patience = PATIENCE * 10;
    holder.wait_line_for("open", patience)?;
    replace(colby)?;
    check!(sockets()? >= 12_000, "{} sockets are left", sockets()?);
    let before = Counters::of(colby)?;
    let intruder = format!(
        "exec /srv/{OTHER}/dsi-traffic udp-client --to 127.0.0.1:26999 --timeout-ms 170000"
    );
    blocked(colby.command(&["sh", "-c", &intruder]), || {
        until("another zone's datagram to be denied", || {
            Ok(Counters::of(colby)?.rise(&before, "refused-no-permission")? > 0)
        })
    })?;
    colby.write("/tmp/replaced", "")?;
    check_eq!(holder.join_for(patience)?, Some(0), "{}", holder.output()?);
    until("the sockets to be freed", || Ok(sockets()? < 1000))
}
