//! Checks the allow list of the kernel's interfaces, with probes that only open each one. The suite `kernel-rules` runs real
//! programs under it.

use crate::support::enrol::{enrol, in_zone, load};
use crate::support::policies::{Counters, Denial, Regime, kept};
use dsi_engine::Interface;
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};
use std::collections::BTreeSet;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "interfaces",
    proves: "a confined zone opens only the ordinary interfaces of the kernel, and one rule opens or closes each",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "unlisted-interface-denied-with-a-rule-ok" => allow_list,
        "interface-under-a-deny-for-all-zones-denied-staged-ok" => all_zones,
        "module-on-demand-denied-with-a-rule-ok" => autoload,
        "held-socket-and-namespace-under-a-new-deny-denied-without-ok" => running,
        "known-probe-denied-without-a-record-audit-zone-ok" => logging,
    },
};

const DEFAULT: u32 = 2;
const WEB: u32 = 10;
const OPEN: u32 = 20;
const AUDITED: u32 = 30;
const ACCOUNT: u32 = 102_000;

const EPERM: &str = "EPERM";
const NO_FAMILY: &str = "errno-97";
const NO_PROTOCOL: &str = "errno-93";
const NO_CALL: &str = "errno-38";

/// An interface, a probe of it, and the error of a refusal.
type Probe = (&'static str, &'static str, &'static str);

/// What every tested kernel has, and a confined zone lacks.
const CLOSED: &[Probe] = &[
    ("user_namespaces", "unshare", EPERM),
    ("user_namespaces", "clone", EPERM),
    ("io_uring", "io_uring", EPERM),
    ("userfaultfd", "userfaultfd", EPERM),
    ("keyrings", "add_key", NO_CALL),
    ("keyrings", "keyctl", NO_CALL),
    ("perf_events", "perf", "EACCES"),
    ("tty_ldisc", "tty_ldisc", EPERM),
    ("netlink_sock_diag", "socket,16,3,4", NO_PROTOCOL),
    ("netlink_xfrm", "socket,16,3,6", NO_PROTOCOL),
    ("netlink_netfilter", "socket,16,3,12", NO_PROTOCOL),
    ("netlink_generic", "socket,16,3,16", NO_PROTOCOL),
    ("netlink_other", "socket,16,3,2", NO_PROTOCOL),
    ("af_alg", "socket,38,5,0", NO_FAMILY),
];

/// What a confined zone lacks too, and may fail for another reason with a rule: a kernel lacks it, or it needs a capability.
const CLOSED_IF_PRESENT: &[Probe] = &[
    ("memfd_secret", "memfd_secret", EPERM),
    ("tcp_ulp", "option,6,31", "ENOENT"),
    ("ipv6_addrform", "option,41,1", "errno-92"),
    ("netlink_rdma", "socket,16,3,20", NO_PROTOCOL),
    ("af_key", "socket,15,3,2", NO_FAMILY),
    ("af_rds", "socket,21,5,0", NO_FAMILY),
    ("af_pppox", "socket,24,2,1", NO_FAMILY),
    ("af_can", "socket,29,3,1", NO_FAMILY),
    ("af_tipc", "socket,30,5,0", NO_FAMILY),
    ("af_bluetooth", "socket,31,3,1", NO_FAMILY),
    ("af_rxrpc", "socket,33,2,2", NO_FAMILY),
    ("af_vsock", "socket,40,1,0", NO_FAMILY),
    ("af_smc", "socket,43,1,0", NO_FAMILY),
    ("af_xdp", "socket,44,3,0", NO_FAMILY),
    ("af_other", "socket,41,2,0", NO_FAMILY),
];

const ORDINARY: &[Probe] = &[
    ("ipproto_mptcp", "socket,2,1,262", NO_PROTOCOL),
    ("netlink_route", "socket,16,3,0", NO_PROTOCOL),
    ("netlink_selinux", "socket,16,3,7", NO_PROTOCOL),
    ("netlink_audit", "socket,16,3,9", NO_PROTOCOL),
    ("netlink_uevent", "socket,16,3,15", NO_PROTOCOL),
];

/// What the rules for traffic decide, unless a deny names it.
const BY_TRAFFIC: &[Probe] = &[
    ("ipproto_sctp", "socket,2,1,132", NO_PROTOCOL),
    ("ipproto_other", "socket,2,3,112", NO_PROTOCOL),
    ("af_packet", "socket,17,3,0", NO_FAMILY),
];

fn setup(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.sh(
        "modprobe tls && echo 2 >/proc/sys/kernel/perf_event_paranoid && mkdir -p /dev/pts &&
             { mountpoint -q /dev/pts || mount -t devpts devpts /dev/pts; }",
    )?
    .ok()?;
    load(node, &["log_lines=100000"])?;
    enrol(cluster, &["munster"], 1)?;
    cluster.kept = Some(Box::new(Regime::establish(cluster, &["munster"])?));
    Ok(())
}

fn enforce<'a>(cluster: &'a Cluster, rules: &str) -> Result<&'a Node, Failure> {
    let node = cluster.node("munster")?;
    let policy = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" files="confined">
             <zone name="web" ScID="10"/><zone name="open" ScID="20" files="open"/>
             <zone name="audited" ScID="30" files="audit"/>
             <accounts name="customers" users="2000-2999" ScID="102000" files="open"/>{rules}
           </DSP>"#
    );
    kept::<Regime>(cluster)?.install(node, &policy)?.ok()?;
    Ok(node)
}

fn rule(element: &str, from: &str, probes: &[Probe], more: &str) -> String {
    let names = Vec::from_iter(BTreeSet::from_iter(probes.iter().map(|it| it.0)));
    let names = names.join(" ");
    format!(r#"<{element} from="{from}" kernel="{names}" {more}/>"#)
}

/// What comes of each probe for an ordinary user in a zone.
fn results(node: &Node, zone: u32, probes: &[Probe]) -> Result<Vec<String>, Failure> {
    let ways = probes.iter().map(|it| format!(" {}:open={}", it.0, it.1));
    let command = format!("dsi-escape --uid 65534{}", String::from_iter(ways));
    let output = node.sh(&in_zone(zone, &command))?.ok()?;
    Ok(output.stdout.lines().map(str::to_owned).collect())
}

/// Each probe fails with its error, and is logged. `free` are the results without a restriction.
fn refused(node: &Node, zone: u32, probes: &[Probe], free: &[String]) -> TestResult {
    let mark = node.kernel_mark();
    let found = results(node, zone, probes)?;
    check_eq!(found.len(), probes.len(), "results");
    for (((name, probe, error), found), free) in probes.iter().zip(found).zip(free) {
        // Enterprise Linux switches this call off.
        if *free == format!("memfd_secret {NO_CALL}") {
            check_eq!(found, *free, "a call that the kernel lacks");
            continue;
        }
        check_eq!(found, format!("{name} {error}"), "{probe} in zone {zone}");
        // Every program counts as a probe of this one.
        if *name != "tcp_ulp" {
            node.wait_kernel_line(mark, &format!(" perm={name} "))?;
        }
    }
    Ok(())
}

/// The probes have the results `free`, and nothing is counted as a refusal.
fn unrestricted(node: &Node, zone: u32, probes: &[Probe], free: &[String]) -> TestResult {
    let before = Counters::of(node)?;
    check_eq!(results(node, zone, probes)?, free, "results in zone {zone}");
    let refusals = Counters::of(node)?.refusals(&before)?;
    check!(refusals.is_empty(), "zone {zone}: {refusals:?}");
    Ok(())
}

fn allow_list(cluster: &mut Cluster) -> TestResult {
    let probed = [CLOSED, CLOSED_IF_PRESENT, ORDINARY, BY_TRAFFIC].concat();
    let has_test = |it: &&Interface| probed.iter().any(|probe| probe.0 == it.name());
    let others = Vec::from_iter(Interface::ALL.iter().filter(|it| !has_test(it)));
    check_eq!(others, [&Interface::Autoload], "interfaces without a probe");

    let node = enforce(cluster, "")?;
    let closed = [CLOSED, CLOSED_IF_PRESENT].concat();
    let free = results(node, DEFAULT, &closed)?;
    let works = free
        .iter()
        .take(CLOSED.len())
        .all(|it| it.ends_with(" done"));
    check!(works, "in default: {free:?}");
    check!(!free.contains(&"tcp_ulp ENOENT".into()), "no TLS: {free:?}");
    for zone in [WEB, ACCOUNT] {
        refused(node, zone, &closed, &free)?;
    }
    unrestricted(node, OPEN, CLOSED, &free[..CLOSED.len()])?;
    // On newer kernels, memfd_create passes the hook that closes io_uring.
    let ordinary = [ORDINARY, &[("memfd", "memfd", "")]].concat();
    unrestricted(node, WEB, &ordinary, &results(node, DEFAULT, &ordinary)?)?;

    enforce(cluster, &rule("allow", "web customers", &closed, ""))?;
    for zone in [WEB, ACCOUNT] {
        unrestricted(node, zone, &closed, &free)?;
    }

    // A rule for one family opens no other, and no raw socket.
    enforce(
        cluster,
        r#"<allow from="web" kernel="af_packet net_admin"/>"#,
    )?;
    let ways = "packet:open=socket,17,3,0 raw:open=socket,2,3,112 filter:open=socket,16,3,12 alg:open=socket,38,5,0";
    let as_root = node.sh(&in_zone(WEB, &format!("dsi-escape {ways}")))?;
    let expected = format!("packet done\nraw EACCES\nfilter done\nalg {NO_FAMILY}\n");
    check_eq!(as_root.stdout, expected, "root with two rights");
    Ok(())
}

fn all_zones(cluster: &mut Cluster) -> TestResult {
    let probes = [CLOSED, ORDINARY, BY_TRAFFIC].concat();
    let free = results(enforce(cluster, "")?, DEFAULT, &probes)?;
    let node = enforce(cluster, &rule("deny", "*", &probes, r#"stage="audit""#))?;
    let mark = node.kernel_mark();
    check_eq!(
        results(node, DEFAULT, &probes)?,
        free,
        "under a staged deny"
    );
    let line = node.wait_kernel_line(mark, " perm=af_alg ")?;
    check!(line.contains("staged-deny"), "{line}");

    let granted = rule("allow", "web", CLOSED, "");
    enforce(cluster, &(granted + &rule("deny", "*", &probes, "")))?;
    for zone in [DEFAULT, WEB, OPEN, AUDITED, ACCOUNT] {
        refused(node, zone, &probes, &free)?;
    }
    enforce(cluster, "").map(drop)
}

fn autoload(cluster: &mut Cluster) -> TestResult {
    let probe = [("autoload", "autoload", "")];
    let node = enforce(cluster, "")?;
    let mark = node.kernel_mark();
    results(node, WEB, &probe)?;
    let line = node.wait_kernel_line(mark, " perm=autoload ")?;
    check!(line.contains("bridge"), "{line}");
    node.sh("! test -d /sys/module/bridge")?.ok()?;
    enforce(cluster, &rule("allow", "web", &probe, ""))?;
    results(node, WEB, &probe)?;
    node.sh("test -d /sys/module/bridge")?.ok().map(drop)
}

fn running(cluster: &mut Cluster) -> TestResult {
    let rights = r#"kernel="netlink_generic user_namespaces""#;
    let deny = format!(r#"<deny from="*" {rights}/>"#);
    for (round, (rules, results)) in [("", ["done"; 2]), (&*deny, ["EACCES", EPERM])]
        .into_iter()
        .enumerate()
    {
        let node = enforce(cluster, "")?;
        let go = format!("/tmp/go-{round}");
        let mut held = Vec::new();
        for what in ["held-socket", "held-namespace"] {
            let script = in_zone(
                OPEN,
                &format!("exec dsi-escape --uid 65534 used:open={what},{go}"),
            );
            let process = node.spawn(&format!("{what}-{round}"), &["sh", "-c", &script])?;
            process.wait_line("held open")?;
            held.push(process);
        }
        enforce(cluster, rules)?;
        node.write(&go, "")?;
        for (process, result) in held.iter().zip(results) {
            process.wait_line(&format!("used {result}"))?;
        }
    }
    enforce(cluster, "").map(drop)
}

fn logging(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, "")?;
    let ring = "ring:open=io_uring";
    node.sh("cp $(command -v dsi-escape) /usr/local/bin/node")?
        .ok()?;
    let before = Counters::of(node)?;
    let probe = node.sh(&in_zone(WEB, &format!("/usr/local/bin/node {ring}")))?;
    probe.says("ring EPERM")?;
    let refusals = Counters::of(node)?.refusals(&before)?;
    check!(refusals.is_empty(), "a known probe: {refusals:?}");

    let mark = node.kernel_mark();
    let audited = node.sh(&in_zone(AUDITED, &format!("dsi-escape {ring} {ring}")))?;
    check_eq!(audited.stdout, "ring done\nring done\n", "with files=audit");
    Denial::wait(node, mark, "would-deny sscid=30")?.says("perm", "io_uring")?;
    node.sh(&in_zone(WEB, &format!("dsi-escape {ring}")))?;
    Denial::wait(node, mark, "denied sscid=10")?;
    let lines = node.kernel_lines_since(mark);
    let logged = lines.iter().filter(|it| it.contains("sscid=30")).count();
    check_eq!(logged, 1, "lines for two uses");
    Ok(())
}
