//! Measures the tunnel with 10,000 peers. They are added to a manager's stored node map while no server is reachable.

use std::net::{Ipv4Addr, Ipv6Addr};

use dsi_api::v1;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use super::{apply, routes_via, stop_manager};
use crate::support::deployment::start_smd;

const PEERS: u32 = 10_000;
/// The debug kernel is far slower. This many still exceed the limit for a thread per peer.
const DEBUG_PEERS: u32 = 300;
const STORED: &str = "/var/lib/dsi/node/peers.bin";

fn peer(number: u32) -> v1::Node {
    let [_, _, high, low] = number.to_be_bytes();
    let ipv6 = Ipv6Addr::new(0xfd80, 0, 0, 0, 0, 0, 0, u16::from_be_bytes([high, low]));
    v1::Node {
        snid: 100 + number,
        addresses: vec![
            Ipv4Addr::new(10, 200, high, low).to_string(),
            ipv6.to_string(),
        ],
        tunnel: Some(v1::Tunnel {
            public_key: std::iter::repeat_with(|| fastrand::u8(..))
                .take(32)
                .collect(),
            ..v1::Tunnel::default()
        }),
        ..v1::Node::default()
    }
}

fn number(node: &Node, script: &str) -> Result<u64, Failure> {
    let output = node.sh(script)?;
    let number = output.stdout.trim().parse();
    number.map_err(|_| Failure::new(output.describe()))
}

/// The kernel's unreclaimable and per-CPU memory in KiB.
fn kernel_memory(node: &Node) -> Result<u64, Failure> {
    number(
        node,
        "busybox awk '/^(SUnreclaim|Percpu):/ { sum += $2 } END { print sum }' /proc/meminfo",
    )
}

pub(super) fn ten_thousand(cluster: &mut Cluster) -> TestResult {
    let peers = if cluster.images.is_debug() {
        DEBUG_PEERS
    } else {
        PEERS
    };
    apply(cluster, "mode='enforcing' encryption='required'", "")?;
    let munster = cluster.node("munster")?;
    routes_via(munster, super::COLBY, "dsi0")?;
    let all = number(munster, "wg show dsi0 peers | wc -l")? + u64::from(peers);
    let resident = "busybox awk '/^RssAnon:/ { print $2 }' /proc/$(pgrep -nx smd)/status";
    let resident_before = number(munster, resident)?;
    stop_manager(cluster, "munster")?;
    cluster.switch.set_link("munster", false);

    // Protobuf merges a repeated occurrence of a message field, here the node map, with the first.
    let mut stored = munster.read(STORED)?;
    let map = v1::NodeMap {
        nodes: (1..=peers).map(peer).collect(),
        ..v1::NodeMap::default()
    };
    prost::encoding::message::encode(1, &map, &mut stored);
    munster.write_mode(STORED, stored, 0o600)?;
    let before = kernel_memory(munster)?;
    let manager = start_smd(munster)?;
    let line = manager.wait_line_for(&format!("peers={peers}"), 3 * PATIENCE)?;
    println!("     {line}");
    check_eq!(number(munster, "wg show dsi0 peers | wc -l")?, all, "peers");
    for family in ["-4", "-6"] {
        check_eq!(
            number(
                munster,
                &format!("ip {family} route show table 1051 | wc -l")
            )?,
            all,
            "routes"
        );
    }
    let processes = number(munster, "ls /proc | wc -l")?;
    check!(
        processes < u64::from(peers.min(1000)),
        "{processes} processes and kernel threads"
    );
    println!(
        "     {peers} peers: kernel +{} KiB, smd +{} KiB",
        kernel_memory(munster)?.saturating_sub(before),
        number(munster, resident)?.saturating_sub(resident_before),
    );

    cluster.switch.set_link("munster", true);
    super::reaches(munster, super::COLBY)
}
