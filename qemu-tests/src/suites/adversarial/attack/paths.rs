//! The same floods through NAT and through WireGuard. Both drop some malformed packets before the module sees them, so
//! these tests do not account for each packet: no forgery may be delivered, and no more copies than were sent.

use super::{Kept, ZONE, ZONE_PORTS, frames, in_zone, report, send};
use crate::attack::{Family, Flood, Plan, Sender};
use crate::support::policies::{self, Counters};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

/// Where the attacked ports lead.
const TRANSLATED: [u16; 2] = [7013, 7014];

const NAT: &str = "nft 'add table inet t; add chain inet t in { type nat hook prerouting priority -100; };
  add rule inet t in udp dport 7010 redirect to :7013; add rule inet t in udp dport 7011 redirect to :7014'";

/// What the attacker writes to `trap` enters the tunnel, which lets its peer use any address.
const TUNNEL: &str = r#"set -e; key() { printf "%032d" ${1}00 | base64; }; key $me >/run/key
ip link add tunnel up mtu 1500 type wireguard; ip addr add 10.88.0.$me/24 dev tunnel
wg set tunnel listen-port 51820 private-key /run/key peer $(key $peer | wg pubkey) endpoint 10.77.0.$peer:51820 allowed-ips 0.0.0.0/0,::/0
ip link add trap up type dummy; tc qdisc add dev trap clsact
tc filter add dev trap egress matchall action mirred egress redirect dev tunnel"#;
/// The tunnel keeps its order, so this returns after all that was sent through it.
const PING: &str = "ping -c 1 -w 170 10.88.0.1";

/// Sends a flood of each family, and returns how many packets may be delivered.
fn floods(cluster: &Cluster, node: &str, sender: Sender, device: &str) -> Result<u64, Failure> {
    let kept: &Kept = policies::kept(cluster)?;
    let munster = cluster.node("munster")?;
    let name = if sender == Sender::Stranger {
        "stranger"
    } else {
        "member"
    };
    let mut copies = 0;
    for (family, over) in [(Family::V4, "ipv4"), (Family::V6, "ipv6")] {
        let plan = Plan {
            seed: 2025,
            frames: frames() / 2,
            sender,
            family,
            mac: kept.mac,
            running: kept.running[family as usize],
        };
        let before = Counters::of(munster)?;
        send(
            cluster,
            [node, device, "send-intact"],
            plan,
            &kept.text,
            [name, over],
        )?;
        let forgeries = Counters::of(munster)?.rise(&before, "refused-bad-mac")?;
        check!(forgeries > 0, "no forged {over} label reached the module");
        copies += Flood::tally(plan)
            .counts
            .get("delivered")
            .copied()
            .unwrap_or_default();
    }
    Ok(copies)
}

pub(super) fn through_nat(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let [one, two] = TRANSLATED;
    let receiver = in_zone(munster, "translated", &format!("receive {one} {two}"))?;
    receiver.wait_line("serving")?;
    munster.sh(NAT)?.ok()?;
    let sent = floods(cluster, "stranger", Sender::Stranger, "eth0")?
        + floods(cluster, "colby", Sender::Member, "eth0")?;
    munster.sh("nft flush ruleset")?.ok()?;
    let mut delivered = 0;
    for port in TRANSLATED {
        let (copies, breaches) = report(cluster, "munster", (&receiver, port, ZONE), "nat")?;
        check_eq!(breaches, 0, "forgeries at {port}:\n{}", receiver.output()?);
        delivered += copies;
    }
    check!(
        (1..=sent).contains(&delivered),
        "{delivered} of {sent} copies"
    );
    receiver.stop().map(drop)
}

pub(super) fn through_a_tunnel(cluster: &mut Cluster) -> TestResult {
    let kept: &Kept = policies::kept(cluster)?;
    let colby = cluster.node("colby")?;
    cluster
        .node("munster")?
        .sh(&format!("me=1 peer=2; {TUNNEL}"))?
        .ok()?;
    colby.sh(&format!("me=2 peer=1; {TUNNEL}\n{PING}"))?.ok()?;
    let count = |what: &str| {
        ZONE_PORTS.iter().try_fold(0, |all, port| {
            let (copies, breaches) = report(cluster, "munster", (&kept.zone, *port, ZONE), what)?;
            check_eq!(breaches, 0, "forgeries at {port}:\n{}", kept.zone.output()?);
            Ok::<_, Failure>(all + copies)
        })
    };
    let before = count("before-the-tunnel")?;
    let sent = floods(cluster, "colby", Sender::Member, "trap")?;
    colby.sh(PING)?.ok()?;
    let delivered = count("after-the-tunnel")? - before;
    check!(
        (1..=sent).contains(&delivered),
        "{delivered} of {sent} copies"
    );
    Ok(())
}
