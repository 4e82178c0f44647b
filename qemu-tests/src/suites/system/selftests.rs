//! Tests that the kernel's network selftests give the same results with and without the module. Each program runs on a
//! bare node, and on a cluster node in a zone under an enforcing policy that allows everything. The exit codes and all
//! individual results are compared.
//!
//! Two differences are expected. Zones are denied hop-by-hop options, which has its own test. Labelled datagrams are
//! not merged, so tests that need merging run without labels. The suite uses no servers.

mod sctp;

use std::time::Duration;

use serde_json::json;

use crate::support::enrol::{addresses, enrol, in_zone, load, tell};
use crate::support::policies::Regime;
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_SELFTESTS;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::{Need, Suite, Test, TestResult};

use dsi_harness::{check, check_eq};

/// The suite. Only munster gets the module.
pub const SUITE: Suite = Suite {
    name: "selftests",
    proves: "the kernel's own network selftests give the same result with the module as without it",
    nodes: &[
        NodeSpec::new("munster").cpus(2),
        NodeSpec::new("bare").cpus(2),
    ],
    needs: &[Need::Module, Need::Selftests],
    setup,
    tests: TESTS,
};

macro_rules! programs {
    ($($name:literal: $command:literal,)+) => {
        &[
            Test { name: "udpgso-v6-same-but-hop-by-hop-options-denied", run: but_hop_by_hop_options },
            Test { name: "udpgro-v6-without-labels-same", run: |c| without_labels(c, MERGED) },
            Test { name: "udpgro-v6-segments-without-labels-same", run: |c| without_labels(c, MERGED_SEGMENTS) },
            Test { name: "rxtimestamp-in-default-same", run: |c| same_in(c, None, TIMESTAMPS) },
            Test { name: "those-of-newer-kernels-same", run: newer },
            Test { name: "sctp-vrf-same", run: sctp::vrf },
            Test { name: "sctp-collision-same", run: sctp::collision },
            Test { name: "sctp-lksctp-v4-same", run: |c| sctp::lksctp(c, false) },
            Test { name: "sctp-lksctp-v6-same", run: |c| sctp::lksctp(c, true) },
            $(Test { name: concat!($name, "-same"), run: |cluster| same(cluster, $command) },)+
        ]
    };
}

/// Not among them: what wants tools that guests lack, such as `cmsg_so_priority.sh` (jq) and the parts of `udpgro.sh` that
/// translate addresses (iptables). Of `tls` only two of thirteen ciphers: all take many minutes under emulation.
/// `scripts/guests/selftests` tells what could not be built.
const TESTS: &[Test] = programs! {
    "reuseport-bpf": "./reuseport_bpf",
    "reuseport-bpf-cpu": "./reuseport_bpf_cpu",
    "reuseport-dualstack": "./reuseport_dualstack",
    "reuseport-addr-any": "./reuseport_addr_any.sh",
    "reuseaddr-conflict": "./reuseaddr_conflict",
    "reuseaddr-ports-exhausted": "./reuseaddr_ports_exhausted.sh",
    // In its own namespace, so that no socket of an earlier program holds one of its ports.
    "bind-wildcard": "./in_netns.sh ./bind_wildcard",
    "bind-timewait": "./bind_timewait",
    "sk-bind-sendto-listen": "./sk_bind_sendto_listen",
    "sk-connect-zero-addr": "./sk_connect_zero_addr",
    "sk-so-peek-off": "./sk_so_peek_off",
    "socket": "./socket",
    "so-netns-cookie": "./so_netns_cookie",
    "tcp-inq": "./tcp_inq",
    "udpgso-v4": "./in_netns.sh ./udpgso.sh test_dev_mtu -- ./udpgso -4 -C",
    "udpgso-connected": "./in_netns.sh ./udpgso.sh test_route_mtu -- ./udpgso -4 -c",
    "udpgso-msg-more": "./in_netns.sh ./udpgso.sh test_dev_mtu -- ./udpgso -4 -C -m",
    "udpgro-none": "./in_netns.sh ./udpgro.sh __subprocess -l 4 -4 -D 192.168.1.1 -M 10 -s 1400 rx -G -r -4 -n 10 -l 1400 -S -1",
    "udpgro": "./in_netns.sh ./udpgro.sh __subprocess -l 4 -4 -D 192.168.1.1 -M 1 -s 14720 -S 0 rx -G -r -4 -n 1 -l 14720 -S 1472",
    "udpgro-segments": "./in_netns.sh ./udpgro.sh __subprocess -l 4 -4 -D 192.168.1.1 -M 1 -s 14720 -S 500 rx -G -r -4 -n 1 -l 14720 -S 500",
    "unix-msg-oob": "./msg_oob",
    "unix-scm-pidfd": "./scm_pidfd",
    "unix-scm-rights": "./scm_rights",
    "unix-connect": "./unix_connect",
    "unix-diag-uid": "./diag_uid",
    "mptcp-inq": "cd mptcp && ./mptcp_inq",
    "mptcp-sockopt": "cd mptcp && ./mptcp_sockopt",
};

/// Programs that the source of Linux 6.12 does not have, and `tls`, which does not compile there.
const NEWER: [&str; 8] = [
    "./tls -V 12_chacha -V 13_chacha -V 13_sm4_gcm -V 13_sm4_ccm -V 12_aes_ccm -V 13_aes_ccm -V 12_aes_gcm_256 -V 13_aes_gcm_256 -V 13_nopad -V 12_aria_gcm -V 12_aria_gcm_256",
    "./getsockopt_iter",
    "./in_netns.sh ./tcp_port_share",
    "./in_netns.sh ./udp_splice_checksum",
    "./scm_inq",
    "./unix_connreset",
    "./unix_listen",
    "./unix_so_peek_off",
];

/// The program waits only 20 ms for the kernel to turn timestamps on. A socket that wants them (`SO_TIMESTAMP`) keeps them on,
/// from a first run whose result does not count.
const TIMESTAMPS: &str = "python3 -c \"import socket, subprocess; s = socket.socket(); s.setsockopt(1, 29, 1); \
    subprocess.run('./rxtimestamp.sh', capture_output=True); exit(subprocess.call('./rxtimestamp.sh'))\"";

/// What goes by these IPv6 addresses has labels, if the node map has them; a datagram with one is never merged (GRO).
const MERGED: &str = "./in_netns.sh ./udpgro.sh __subprocess -l 4 -6 -D 2001:db8::1 -M 1 -s 14520 -S 0 rx -G -r -n 1 -l 14520 -S 1452";
const MERGED_SEGMENTS: &str = "./in_netns.sh ./udpgro.sh __subprocess -l 4 -6 -D 2001:db8::1 -M 1 -s 14520 -S 500 rx -G -r -n 1 -l 14520 -S 500";

/// What a program of the list may take.
const LONGEST: Duration = Duration::from_secs(600);

/// Zone 10 may do everything, and so may all others.
const POLICY: &str = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\" default=\"allow\"><contexts>\
                      <context ScID=\"10\" name=\"ten\"/></contexts><nodes><node SnID=\"1\" name=\"munster\"/></nodes>\
                      <rules></rules></DSP>";

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        node.sh(&format!(
            "cp -r {GUEST_SELFTESTS} /tmp/selftests && chmod -R +x /tmp/selftests && mkdir -p /run/netns && modprobe tls"
        ))?
        .ok()?;
    }
    load(cluster.node("munster")?, &[])?;
    enrol(cluster, &["munster"], 1)?;
    let munster = cluster.node("munster")?;
    map(munster, INNER)?;
    let regime = Regime::establish(cluster, &["munster"])?;
    regime.enforce(munster, POLICY)?;
    cluster.kept = Some(Box::new(regime));
    Ok(())
}

/// Addresses that programs give themselves in namespaces of their own.
const INNER: &[&str] = &["2001:db8::1", "2001:db8::2", "2001:db8::3"];

/// Sets munster's further addresses in the node map. Packets to those have labels, and all others are outside.
fn map(munster: &Node, inner: &[&str]) -> TestResult {
    let mut own = addresses(1, &munster.ip.to_string()).to_vec();
    own.extend(inner.iter().map(|it| it.to_string()));
    tell(munster, &[json!(["node-set", {"snid": 1, "address": own}])])?.ok()?;
    Ok(())
}

/// Runs those of [`NEWER`] that this kernel has, and names the others. From Linux 7.3 on, none may be missing.
fn newer(cluster: &mut Cluster) -> TestResult {
    let release = cluster.images.release.split(['.', '-']);
    let series: Vec<u32> = release.take(2).filter_map(|it| it.parse().ok()).collect();
    for command in NEWER {
        let program = command.trim_start_matches("./in_netns.sh ");
        let program = program.split(' ').next().unwrap_or(program);
        let found = run(cluster.node("bare")?, None, &format!("test -e {program}"))?;
        if found.code == Some(0) {
            same(cluster, command)?;
        } else {
            check!(series < vec![7, 3], "{program} was not built");
            println!("     {program}: not built for this kernel");
        }
    }
    Ok(())
}

fn without_labels(cluster: &mut Cluster, command: &str) -> TestResult {
    map(cluster.node("munster")?, &[])?;
    let result = same(cluster, command);
    map(cluster.node("munster")?, INNER)?;
    result
}

fn run(node: &Node, zone: Option<u32>, command: &str) -> Result<Output, Failure> {
    let script = format!("cd /tmp/selftests && {command} 2>&1");
    let script = zone.map_or(script.clone(), |zone| in_zone(zone, &script));
    let output = node
        .command(&["bash", "-c", &script])
        .timeout(LONGEST)
        .run()?;
    check!(!output.timed_out, "{}: {}", node.name, output.describe());
    Ok(output)
}

/// The verdicts of a program that tells them one by one, without the time that each took.
fn verdicts(output: &Output) -> Vec<&str> {
    // `sctp_vrf.sh` and lksctp-tools have their own formats.
    const MARKS: [&str; 4] = ["[PASS]", "[FAIL]", " PASS : ", " BROK : "];
    let is_verdict = |line: &&str| {
        line.starts_with("ok ")
            || line.starts_with("not ok ")
            || MARKS.iter().any(|it| line.contains(it))
    };
    let verdict = |line| str::split(line, " # time=").next().unwrap_or(line);
    output
        .stdout
        .lines()
        .filter(is_verdict)
        .map(verdict)
        .collect()
}

fn same(cluster: &mut Cluster, command: &str) -> TestResult {
    same_in(cluster, Some(10), command)
}

fn same_in(cluster: &Cluster, zone: Option<u32>, command: &str) -> TestResult {
    let bare = run(cluster.node("bare")?, None, command)?;
    // A program that cannot run here, or wants a tool that is not there, proves nothing about the module.
    check_eq!(
        bare.code,
        Some(0),
        "exit code of {command} without the module: {}",
        bare.describe()
    );
    let full = run(cluster.node("munster")?, zone, command)?;
    check_eq!(
        full.code,
        bare.code,
        "exit code of {command}; with the module: {}without: {}",
        full.describe(),
        bare.describe()
    );
    check_eq!(verdicts(&full), verdicts(&bare), "verdicts of {command}");
    println!(
        "     {command}: exit code {:?}, {} verdicts, on both",
        full.code.unwrap_or_default(),
        verdicts(&full).len()
    );
    Ok(())
}

/// A zone's process cannot set IPv6 extension headers on a socket, where the label's has its room. That is the only
/// difference: the program ends there, and has said the same until then.
fn but_hop_by_hop_options(cluster: &mut Cluster) -> TestResult {
    let command = "./in_netns.sh ./udpgso.sh test_dev_mtu -- ./udpgso -6 -C";
    let bare = run(cluster.node("bare")?, None, command)?.ok()?;
    let full = run(cluster.node("munster")?, Some(10), command)?.exits_with(1)?;
    let said: Vec<&str> = full.stdout.lines().collect();
    let Some((last, first)) = said.split_last() else {
        return Err(Failure::new(full.describe()));
    };
    check!(
        last.ends_with("setsockopt ipv6 hopopts: Operation not permitted"),
        "{}",
        full.describe()
    );
    check!(first.len() > 10, "{}", full.describe());
    let same: Vec<&str> = bare.stdout.lines().take(first.len()).collect();
    check_eq!(first, same, "what {command} says until then");
    Ok(())
}
