//! Checks rules with `sctp`, on two nodes with two links. munster has the clients, and colby the servers.

pub mod carriers;
mod changes;
mod listing;
mod paths;
mod rules;

use crate::support::enrol::{self, enrol, hex, load, pair_key, tell};
use crate::support::policies::{Denial, Regime, kept, until};
use crate::support::sctp::{self, HSS, MME};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check_eq, tests};
use serde_json::json;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "sctp",
    proves: "rules with sctp separate zones, on every kind of socket and every path of an association",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "socket-without-a-rule-denied-and-loads-no-module-by-rule-ok" => rules::sockets,
        "other-zone-port-or-direction-denied-by-rule-ok" => rules::zones,
        "deny-rules-denied-other-port-ok" => rules::denies,
        "outside-other-address-denied-by-rule-ok" => rules::outside,
        "without-labels-denied-by-protocols-ok" => rules::without_labels,
        "permissive-mode-logs-and-counts-ok" => rules::permissive,
        "associations-are-listed-with-their-peers-ok" => listing::peers,
        "locked-socket-is-listed-without-its-peers-zone-ok" => listing::locked,
        "full-size-messages-at-any-mtu-unfragmented-ok" => paths::sizes,
        "probed-path-mtu-unfragmented-ok" => paths::probed,
        "association-older-than-the-first-label-unfragmented-ok" => paths::before_labels,
        "cut-link-loses-no-message-ok" => paths::failover,
        "address-added-later-of-no-node-denied-of-the-node-ok" => paths::added,
        "plaintext-denied-in-the-tunnel-ok" => paths::tunnel,
        "through-nat-other-denied-app-ok" => paths::nat,
        "through-ipvs-other-denied-app-ok" => paths::ipvs,
        "revoked-peer-aborted-other-peer-of-the-socket-ok" => changes::revoked,
        "association-of-a-shut-down-socket-ok-then-revoked-aborted" => changes::shut_down,
        "association-with-outside-aborted-its-twin-ok" => changes::outside,
        "association-translated-to-outside-ok-then-revoked-aborted" => changes::translated,
        "key-rotation-and-replacement-ok-then-revoked-aborted" => changes::survives,
        "association-older-than-the-module-ok-then-revoked-aborted" => changes::older,
        "older-association-with-outside-denied-and-aborted" => changes::older_with_outside,
    },
};

const NAMES: [&str; 2] = ["munster", "colby"];
const RULE: &str = r#"<allow from="mme" to="hss" sctp="3868"/>"#;
/// The client's and the server's address on the first link, in each family.
const FIRST: [[&str; 2]; 2] = [["10.71.0.1", "10.71.0.2"], ["fd71::1", "fd71::2"]];
/// Their addresses on both links.
const BOTH: [[&str; 2]; 2] = [
    ["10.71.0.1,10.72.0.1", "10.71.0.2,10.72.0.2"],
    ["fd71::1,fd72::1", "fd71::2,fd72::2"],
];

/// Their addresses where each is outside for the other.
const OUTSIDE: [&str; 2] = ["10.73.0.1", "10.73.0.2"];

/// Two links. Addresses on the third network belong to no node.
const LINKS: &str = "modprobe -a 8021q sch_netem
for n in 71 72 73; do
  ip link add link eth0 name link$n up type vlan id $n
  ip address add 10.$n.0.$me/24 dev link$n
  ip address add fd$n::$me/64 dev link$n nodad
done";

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        sctp::install(node)?;
        node.sh(&format!("set -e; me={}\n{LINKS}", node.index))?
            .ok()?;
    }
    start_modules(cluster)
}

fn start_modules(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        load(node, &[])?;
    }
    enrol(cluster, &NAMES, 1)?;
    use_keys(cluster, 1)?;
    cluster.kept = Some(Box::new(Regime::establish(cluster, &NAMES)?));
    Ok(())
}

fn stop_modules(cluster: &Cluster) -> TestResult {
    let mut nodes = cluster.nodes().iter();
    nodes.try_for_each(|node| node.run(&["rmmod", "dsm"])?.ok().map(drop))
}

/// Gives both nodes the secrets of an epoch, and then the addresses and keys of each other.
fn use_keys(cluster: &Cluster, epoch: u8) -> TestResult {
    for node in cluster.nodes() {
        let secret = hex(&enrol::secret(node.index.into(), epoch));
        let request = json!(["key-set", {"epoch": epoch, "secret": secret, "active": 1}]);
        tell(node, &[request])?.ok()?;
    }
    for node in cluster.nodes() {
        for snid in [1, 2] {
            let on = |n| [format!("10.{n}.0.{snid}"), format!("fd{n}::{snid}")];
            let mut entry = json!({"snid": snid, "address": ([77, 71, 72, 74].map(on).concat())});
            if snid != u32::from(node.index) {
                entry["key-epoch"] = epoch.into();
                entry["tx-key"] = hex(&pair_key(node.index.into(), snid, epoch)).into();
            }
            tell(node, &[json!(["node-set", entry])])?.ok()?;
        }
    }
    Ok(())
}

fn enforce_on(cluster: &Cluster, name: &str, policy: &str) -> TestResult {
    kept::<Regime>(cluster)?.enforce(cluster.node(name)?, policy)
}

fn enforce(cluster: &Cluster, elements: &str) -> TestResult {
    let policy = sctp::policy("", elements);
    NAMES
        .iter()
        .try_for_each(|name| enforce_on(cluster, name, &policy))
}

fn serve(colby: &Node, addresses: &str, port: u16) -> Result<Process, Failure> {
    sctp::start(colby, HSS, &format!("serve {addresses} {port} one"))
}

fn answers(node: &Node, zone: u32, [from, to]: [&str; 2], port: u16) -> TestResult {
    let arguments = format!("ask {from} {to} {port} 100");
    sctp::run(node, zone, &arguments)?
        .says("answered")
        .map(drop)
}

/// Checks that a client's `connect` fails, and that `judge` logs a denial that starts with `head`.
fn fails(
    (node, zone): (&Node, u32),
    ([from, to], port): ([&str; 2], u16),
    judge: &Node,
    head: &str,
) -> Result<Denial, Failure> {
    let mark = judge.kernel_mark();
    sctp::run(node, zone, &format!("ask {from} {to} {port} 100"))?.says("failed ECONNREFUSED")?;
    let denial = Denial::wait(judge, mark, &format!("denied {head}"))?;
    denial.says("perm", "connect")?;
    Ok(denial)
}

fn stream(munster: &Node, [from, to]: [&str; 2], added: &str) -> Result<Process, Failure> {
    sctp::start(munster, MME, &format!("stream {from} {to} 3868 {added}"))
}

/// Waits until a stream has had further answers.
fn goes_on(stream: &Process) -> TestResult {
    let count = || Ok::<_, Failure>(stream.output()?.matches("answers").count());
    let before = count()?;
    until("further answers", || Ok(count()? > before + 10))
}

/// Whether a node sends or receives IP fragments while `f` runs.
fn has_fragments(node: &Node, f: impl FnOnce() -> TestResult) -> Result<bool, Failure> {
    let count = || {
        node.sh("nstat -asz IpFragCreates Ip6FragCreates IpReasmReqds Ip6ReasmReqds | tail -n +2")?
            .says("FragCreates")
    };
    let before = count()?.stdout;
    f()?;
    Ok(count()?.stdout != before)
}

/// Checks that a stream goes on, and that every message has had its echo.
fn completes(stream: &Process) -> TestResult {
    goes_on(stream)?;
    check_eq!(stream.stop()?, Some(0), "{}", stream.output()?);
    stream.wait_line("complete").map(drop)
}

/// Runs `f` while a link silently loses all packets.
fn with_cut(cluster: &Cluster, link: u8, f: impl FnOnce() -> TestResult) -> TestResult {
    let on_both = |script: String| {
        let mut nodes = cluster.nodes().iter();
        nodes.try_for_each(|node| node.sh(&script)?.ok().map(drop))
    };
    on_both(format!("tc qdisc add dev link{link} root netem loss 100%"))?;
    let result = f();
    on_both(format!("tc qdisc del dev link{link} root"))?;
    result
}
