//! Tests the pod networks of common plugins, which `qemu-tests/guest/pods/network.sh` imitates together with kube-proxy. The
//! suite `kubernetes` has the real kubelet, and so tests that a new pod waits for its address to be known.
//!
//! The policy lets `other` reach all of `outside`, and `outside` reach `db`. So a pod that counted as `outside` would let
//! `other` through, and would cut `web` off.

use std::fmt::Display;

use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};
use rustix::process::Signal;

use super::names::{metric, replace_module};
use crate::support::deployment::{Control, Families, insmod, start_smd, start_ssd};
use crate::support::machines::in_parallel;
use crate::support::policies::{Counters, kept, until};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "pod-networks",
    proves: "pods get their zones' verdicts on overlays, with a route each and in the nodes' subnet, while they come and go",
    nodes: &[
        NodeSpec::new("munster"),
        NodeSpec::new("colby"),
        NodeSpec::new("cork"),
    ],
    needs: &[Need::Module, Need::Servers, Need::Timers],
    setup,
    tests: tests![
        "flannel-without-encryption-other-denied-web-ok" => |c| network(c, "flannel", DIRECT),
        "vxlan-without-encryption-other-denied-web-ok" => |c| network(c, "vxlan", DIRECT),
        "ipip-without-encryption-other-denied-web-ok" => |c| network(c, "ipip", DIRECT),
        "subnet-without-encryption-other-denied-web-ok" => |c| network(c, "subnet", DIRECT),
        "moved-address-without-encryption-other-denied-web-ok" => |c| moved(c, DIRECT),
        "unknown-pod-without-encryption-denied-known-ok" => |c| unknown(c, "routed", DIRECT),
        "unknown-pod-in-the-nodes-subnet-without-encryption-denied-known-ok" => filtered,
        "closed-perimeter-without-encryption-other-denied-web-ok" => |c| network(c, "routed", &format!("{CLOSED} {DIRECT}")),
        "closed-perimeter-other-denied-web-ok" => |c| network(c, "routed", CLOSED),
        "flannel-other-denied-web-ok" => |c| network(c, "flannel", DEFAULTS),
        "vxlan-other-denied-web-ok" => |c| network(c, "vxlan", DEFAULTS),
        "ipip-other-denied-web-ok" => |c| network(c, "ipip", DEFAULTS),
        "subnet-other-denied-web-ok" => |c| network(c, "subnet", DEFAULTS),
        "moved-address-other-denied-web-ok" => |c| moved(c, DEFAULTS),
        "unknown-pod-in-the-nodes-subnet-denied-known-ok" => |c| unknown(c, "subnet", DEFAULTS),
        "last-of-250-pods-other-denied-web-ok" => many,
        // It replaces the daemons, so no test may follow it.
        "restarts-without-a-server-other-denied-web-ok" => restarts,
    ],
};

/// The kernels deny whatever bypasses the tunnel.
const DEFAULTS: &str = "";
/// For the tests of the plugins' own paths between nodes, which the tunnel replaces.
const DIRECT: &str = "encryption='optional'";
const CLOSED: &str = "perimeter='closed'";
const TRAFFIC: &str = "/opt/traffic.py";
const LIST_FILTER: &str = "nft list table inet dsi-pods";
const WEB: &str = "10";
const OTHER: &str = "11";

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        node.write(
            "/root/network.sh",
            include_str!("../../../guest/pods/network.sh"),
        )?;
        node.write(TRAFFIC, include_str!("../../../guest/pods/traffic.py"))?;
        // The manager takes this for the sign of a kubelet.
        node.sh("mkdir /sys/fs/cgroup/kubepods")?.ok()?;
        insmod(node, &[])?;
    }
    let nodes = [("munster", 1), ("colby", 2), ("cork", 3)];
    let control = Control::start_direct(cluster, "munster", &nodes, Families::Both)?;
    let accept = "dsictl net kubernetes --pods 10.244.0.0/16 --pods fd44::/16 --services 10.96.0.0/12 --services fd96::/112 --accept";
    (cluster.node("munster")?).poll(&["sh", "-c", accept], "these are in force")?;
    cluster.kept = Some(Box::new(control));
    Ok(())
}

fn in_pod<'a>(pod: &'a str, zone: &'a str, arguments: &[&'a str]) -> Vec<&'a str> {
    let enter = [
        "ip", "netns", "exec", pod, "dsictl", "run", "--scid", zone, "--",
    ];
    [&enter[..], &["python3", TRAFFIC], arguments].concat()
}

fn serve(node: &Node, pod: &str) -> Result<Process, Failure> {
    let server = node.spawn(pod, &in_pod(pod, "20", &["serve"]))?;
    server.wait_line("serving")?;
    Ok(server)
}

/// Applies the policy with these attributes, lays out a network, and returns its servers.
fn lay_out(cluster: &Cluster, kind: &str, settings: &str) -> Result<Vec<Process>, Failure> {
    let policy = format!(
        "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' refusal='reject' unload='permit' {settings}>\
         <zone name='web' ScID='{WEB}'/><zone name='other' ScID='{OTHER}'/><zone name='db' ScID='20'/>\
         <allow from='web' to='db' tcp='5432' udp='5432'/><allow from='default' to='default'/>{}</DSP>",
        // That rule would also open the perimeter.
        match settings.contains("perimeter") {
            true => "",
            false => "<allow from='other' to='outside'/><allow from='outside' to='db'/>",
        }
    );
    kept::<Control>(cluster)?.ensure_policy(cluster, "/root/pods.xml", &policy)?;
    for command in ["down", "up"] {
        let script =
            |node: &Node| format!("sh -e /root/network.sh {kind} {} {command}", node.index);
        let scripts = Vec::from_iter(cluster.nodes().iter().map(|it| (it, script(it))));
        in_parallel(&Vec::from_iter(scripts.iter().map(|it| (it.0, &*it.1))))?;
    }
    cluster.nodes().iter().map(|it| serve(it, "db")).collect()
}

/// Tries these over TCP and UDP from a pod, and returns a line for each attempt.
fn attempts(
    node: &Node,
    pod: &str,
    zone: &str,
    seconds: &str,
    targets: &[String],
) -> Result<String, Failure> {
    let mut arguments = vec!["try", seconds];
    arguments.extend(targets.iter().map(String::as_str));
    Ok(node.run(&in_pod(pod, zone, &arguments))?.ok()?.stdout)
}

fn reaches_none(node: &Node, pod: &str, zone: &str, targets: &[String]) -> TestResult {
    let denied = attempts(node, pod, zone, "3", targets)?;
    check_eq!(
        denied.matches(" failed").count(),
        2 * targets.len(),
        "from {}:\n{denied}",
        node.name
    );
    Ok(())
}

/// From a node's pod `client`, `web` reaches these over TCP and UDP, and `other` none.
fn verdicts(node: &Node, targets: &[String]) -> TestResult {
    let mut last = String::new();
    let reached = until("that web reaches db", || {
        last = attempts(node, "client", WEB, "8", targets)?;
        Ok(last.matches(" ok").count() == 2 * targets.len())
    });
    check!(reached.is_ok(), "from {}:\n{last}", node.name);
    reaches_none(node, "client", OTHER, targets)
}

/// The addresses that `network.sh` gives the pod with this number on the node with this index.
fn addresses(kind: &str, index: impl Display, pod: u8) -> [String; 2] {
    match kind {
        "subnet" => [
            format!("10.77.0.1{index}{pod}"),
            format!("fd77::1{index}{pod}"),
        ],
        _ => [
            format!("10.244.{index}.{pod}"),
            format!("fd44:{index}::{pod}"),
        ],
    }
}

/// The same with the port of `db`.
fn servers(kind: &str, index: impl Display, pod: u8) -> [String; 2] {
    addresses(kind, index, pod).map(|address| format!("{address}/5432"))
}

/// Each node's client tries its own node's server and the next one's: by their addresses, their Services, and a node port
/// of the third node.
fn all_verdicts(cluster: &Cluster, kind: &str) -> TestResult {
    cluster.nodes().iter().try_for_each(|node| {
        let (next, third) = (node.index % 3 + 1, (node.index + 1) % 3 + 1);
        let targets = [node.index, next].map(|it| {
            let pod = servers(kind, it, 3).join(" ");
            format!("{pod} 10.96.0.{it}/80 fd96::{it}/80 ")
        });
        let targets = format!(
            "{}10.77.0.{third}/3000{next} fd77::{third}/3000{next}",
            targets.concat()
        );
        verdicts(node, &Vec::from_iter(targets.split(' ').map(str::to_owned)))
    })
}

fn network(cluster: &Cluster, kind: &str, settings: &str) -> TestResult {
    let _servers = lay_out(cluster, kind, settings)?;
    all_verdicts(cluster, kind)
}

/// A socket on munster keeps sending to an address that moves from colby to cork. Its cached label has colby's key.
fn moved(cluster: &Cluster, settings: &str) -> TestResult {
    let _servers = lay_out(cluster, "routed", settings)?;
    let [munster, colby, cork] = [
        cluster.node("munster")?,
        cluster.node("colby")?,
        cluster.node("cork")?,
    ];
    let follower = munster.spawn(
        "follow",
        &in_pod("client", WEB, &["follow", "10.244.2.3/5432"]),
    )?;
    follower.wait_line("answered by colby")?;
    colby.sh("ip link del calidb")?.ok()?;
    let borrow = "ip route add 10.244.2.3 via 10.77.0.3 proto bird; ip route add fd44:2::3 via fd77::3 proto bird";
    munster.sh(borrow)?.ok()?;
    cork.sh("sh -e /root/network.sh routed 3 pod moved 10.244.2.3 fd44:2::3")?
        .ok()?;
    let _server = serve(cork, "moved")?;
    follower.wait_line("answered by cork")?;
    verdicts(
        munster,
        &["10.244.2.3/5432".into(), "fd44:2::3/5432".into()],
    )
}

/// Starts the pod with this number on colby while cork's manager is frozen. munster must reach it, and cork the older pods.
/// `denied` checks that cork does not, which it must once its manager runs again.
fn start_while_cork_lags(
    cluster: &Cluster,
    kind: &str,
    pod: u8,
    denied: impl Fn(&[String]) -> TestResult,
) -> TestResult {
    let [munster, colby, cork] = [
        cluster.node("munster")?,
        cluster.node("colby")?,
        cluster.node("cork")?,
    ];
    let known = servers(kind, colby.index, 3);
    let new = servers(kind, colby.index, pod);
    verdicts(cork, &known)?;
    let while_frozen = || {
        let addresses = addresses(kind, colby.index, pod);
        let start = format!(
            "sh -e /root/network.sh {kind} 2 pod new {}",
            addresses.join(" ")
        );
        colby.sh(&start)?.ok()?;
        let server = serve(colby, "new")?;
        // A kubelet's pod would wait for this.
        for address in addresses.iter().filter(|_| kind == "subnet") {
            colby.poll(&["sh", "-c", LIST_FILTER], address)?;
        }
        verdicts(munster, &new)?;
        denied(&new)?;
        reaches_none(colby, "new", OTHER, &servers(kind, cork.index, 3))?;
        verdicts(cork, &known)?;
        Ok::<_, Failure>(server)
    };
    let manager = &kept::<Control>(cluster)?.smd[2].1;
    manager.signal(Signal::STOP.as_raw())?;
    let server = while_frozen();
    manager.signal(Signal::CONT.as_raw())?;
    let _server = server?;
    verdicts(cork, &new)?;
    until("that the filter is removed", || {
        Ok(!colby
            .sh("nft list tables")?
            .ok()?
            .stdout
            .contains("dsi-pods"))
    })
}

/// cork blocks a network that only pods use. In the nodes' subnet it cannot, so colby denies what cork sends outside the
/// tunnel.
fn unknown(cluster: &Cluster, kind: &str, settings: &str) -> TestResult {
    let _servers = lay_out(cluster, kind, settings)?;
    let cork = cluster.node("cork")?;
    let (denier, counter) = match kind {
        "subnet" => (cluster.node("colby")?, "refused-plaintext"),
        _ => (cork, "refused-blocked-node"),
    };
    start_while_cork_lags(cluster, kind, 9, |new| {
        let before = Counters::of(denier)?;
        reaches_none(cork, "client", OTHER, new)?;
        until(&format!("{counter} for each attempt"), || {
            Ok(Counters::of(denier)?.rise(&before, counter)? >= 4)
        })
    })
}

/// Without the tunnel, colby's filter drops what cork sends to the pod. cork labels what it sends to a node port of colby, so
/// that way stays open.
fn filtered(cluster: &mut Cluster) -> TestResult {
    // cork still knows a pod of another test for a while.
    const POD: u8 = 8;
    let _servers = lay_out(cluster, "subnet", DIRECT)?;
    let colby = cluster.node("colby")?;
    let cork = cluster.node("cork")?;
    let [address, _] = addresses("subnet", colby.index, POD);
    let node_port = format!(
        "nft 'add rule inet proxy arrive ip daddr 10.77.0.2 meta l4proto {{ tcp, udp }} th dport 30008 dnat ip to {address}:5432'"
    );
    colby.sh(&node_port)?.ok()?;
    start_while_cork_lags(cluster, "subnet", POD, |new| {
        // The counters restart when an address of cork's former pods expires.
        until("that the rule of each family drops packets", || {
            reaches_none(cork, "client", OTHER, new)?;
            let filter = colby.sh(LIST_FILTER)?.ok()?.says("counter packets")?;
            Ok(!filter.stdout.contains("packets 0 "))
        })?;
        verdicts(cork, &["10.77.0.2/30008".into()])
    })
}

fn known_pods(munster: &Node) -> Result<u64, Failure> {
    metric(munster, "dsi_ssd_pod_addresses ")
}

/// Pods that nobody talks to change neither the node map nor another node's caches.
fn many(cluster: &mut Cluster) -> TestResult {
    let _servers = lay_out(cluster, "routed", DEFAULTS)?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let wait_for = |count| {
        until(&format!("{count} addresses"), || {
            Ok(known_pods(munster)? == count)
        })
    };
    all_verdicts(cluster, "routed")?;
    // Those of earlier tests have expired then.
    wait_for(12)?;
    let map = || Ok::<_, Failure>(munster.sh("dsictl node address ls colby")?.ok()?.stdout);
    let (counters, before) = (Counters::of(munster)?, map()?);
    let start = "ip netns add idle; for n in $(seq 247); do
          echo link add cali$n up type veth peer name eth$n netns idle
          echo route add 10.244.$((n % 100 + 10)).$n dev cali$n
        done | ip -batch -
        sh -e /root/network.sh routed 2 pod last 10.244.2.250 fd44:2::250";
    in_parallel(&[(colby, start)])?;
    wait_for(12 + 249)?;
    let _server = serve(colby, "last")?;
    verdicts(
        munster,
        &["10.244.2.250/5432".into(), "fd44:2::250/5432".into()],
    )?;
    check_eq!(map()?, before, "the addresses of colby in the node map");
    // The first lookup of the last pod may precede its entry.
    let invalidations = Counters::of(munster)?.rise(&counters, "pod-invalidations")?;
    check!(invalidations <= 2, "{invalidations} invalidations");
    Ok(())
}

fn restarts(cluster: &mut Cluster) -> TestResult {
    let _servers = lay_out(cluster, "routed", DEFAULTS)?;
    all_verdicts(cluster, "routed")?;
    let control = kept::<Control>(cluster)?;
    let [munster, colby, cork] = [
        cluster.node("munster")?,
        cluster.node("colby")?,
        cluster.node("cork")?,
    ];
    control.ssd.stop()?;
    control.smd[1].1.stop()?;
    replace_module(colby)?;
    all_verdicts(cluster, "routed")?;
    // A reloaded module gets the addresses from the disk.
    control.smd[2].1.stop()?;
    cork.sh("rmmod dsm")?.ok()?;
    insmod(cork, &[])?;
    let _cork = start_smd(cork)?;
    verdicts(cork, &["10.244.2.3/5432".into(), "fd96::1/80".into()])?;
    // The new leader never hears from colby.
    let _leader = start_ssd(munster)?;
    control.wait_connected(cluster, "cork")?;
    munster
        .sh("sh -e /root/network.sh routed 1 pod new 10.244.1.9 fd44:1::9")?
        .ok()?;
    let _server = serve(munster, "new")?;
    verdicts(cork, &["10.244.1.9/5432".into(), "10.244.2.3/5432".into()])
}
