//! Tests the step from direct paths to a policy that requires encryption, and back.

use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

use super::encryption::{Marked, REQUIRED, nothing_in_the_clear, set_transport};
use super::{
    COLBY, LIMERICK, MUNSTER, apply, detour, dsictl, has_tunnel, join_limerick, paths_are, policy,
    reaches, routes_via,
};
use crate::support::policies::until;

const OPTIONAL: &str = "mode='enforcing' encryption='optional'";
const TRIED: &str = "/root/tried.xml";

/// Runs a test from direct paths between colby and munster, with the policy that requires encryption in [`TRIED`].
fn from_direct_paths(cluster: &Cluster, test: impl FnOnce() -> TestResult) -> TestResult {
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    detour(cluster, false)?;
    apply(cluster, OPTIONAL, "")?;
    colby.write(TRIED, policy(&format!("{REQUIRED} files='open'"), "", ""))?;
    are_direct(cluster)?;
    reaches(munster, COLBY)?;
    // A strict filter drops what arrives between the moments at which the two ends change their routes.
    let set_rp_filter = |value: u8| -> TestResult {
        for node in [colby, munster] {
            node.sh(&format!("sysctl -qw net.ipv4.conf.all.rp_filter={value}"))?
                .ok()?;
        }
        Ok(())
    };
    set_rp_filter(2)?;
    test().and(set_rp_filter(1))
}

fn are_direct(cluster: &Cluster) -> TestResult {
    routes_via(cluster.node("munster")?, COLBY, "eth0")?;
    routes_via(cluster.node("colby")?, MUNSTER, "eth0")
}

/// Applies [`TRIED`] as a trial with these options, checks that it hides the traffic, and rolls it back.
fn try_and_roll_back(cluster: &Cluster, options: &[&str]) -> TestResult {
    let munster = cluster.node("munster")?;
    let traffic = Marked::start(munster)?;
    let trial = [
        "policy",
        "apply",
        TRIED,
        "--confirm-within",
        "10m",
        "--timeout",
        "170s",
    ];
    dsictl(cluster, &[&trial, options].concat())?.ok()?;
    let mark = cluster.switch.mark();
    reaches(munster, COLBY)?;
    nothing_in_the_clear(cluster, mark)?;
    dsictl(cluster, &["policy", "rollback", "--timeout", "170s"])?.ok()?;
    are_direct(cluster)?;
    traffic.lost_nothing()
}

pub(super) fn lossless(cluster: &mut Cluster) -> TestResult {
    let cluster = &*cluster;
    from_direct_paths(cluster, || try_and_roll_back(cluster, &[]))
}

pub(super) fn canary(cluster: &mut Cluster) -> TestResult {
    let cluster = &*cluster;
    from_direct_paths(cluster, || {
        let munster = cluster.node("munster")?;
        set_transport(cluster, "direct")?;
        until("the tunnel to be removed", || Ok(!has_tunnel(munster)?))?;
        try_and_roll_back(cluster, &["--canary", "colby"])?;
        until("the tunnel to be removed", || Ok(!has_tunnel(munster)?))?;
        set_transport(cluster, "auto")
    })
}

const BLOCK: &str = "nft 'table inet block { chain in { type filter hook input priority 0; udp dport 7434 drop; }; }'";

const VRF: &str = "set -e
ip link add blue up type vrf table 84
ip link add test0 link eth0 up master blue type vlan id 84
ip address add 10.77.0.84/32 dev test0";

pub(super) fn obstacles(cluster: &mut Cluster) -> TestResult {
    let cluster = &*cluster;
    from_direct_paths(cluster, || {
        let munster = cluster.node("munster")?;
        let is_refused = |why| {
            let refusal = dsictl(cluster, &["policy", "apply", TRIED])?.exits_with(1)?;
            refusal.says(why)?.says("encryption=\"optional\"").map(drop)
        };
        let traffic = Marked::start(munster)?;
        munster.sh(BLOCK)?.ok()?;
        is_refused("open UDP port 7434")?;
        munster.sh("nft delete table inet block")?.ok()?;

        munster.sh(VRF)?.ok()?;
        munster.run(&["smd", "preflight"])?.says("the VRF blue")?;
        let colby = cluster.node("colby")?;
        colby.poll(
            &["dsictl", "node", "address", "ls", "munster"],
            "10.77.0.84",
        )?;
        is_refused("munster (one of its addresses is in the VRF blue")?;
        munster
            .sh("ip link delete test0 && ip link delete blue")?
            .ok()?;
        are_direct(cluster)?;
        traffic.lost_nothing()?;
        try_and_roll_back(cluster, &[])
    })
}

/// colby and munster get jumbo frames, while their routes to limerick keep 1,500 bytes.
pub(super) fn jumbo_frames(cluster: &mut Cluster) -> TestResult {
    detour(cluster, false)?;
    apply(cluster, "mode='permissive' encryption='required'", "")?;
    join_limerick(cluster)?;
    apply(cluster, REQUIRED, "")?;
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    let set_mtu = |mtu: u32| -> TestResult {
        let script = format!(
            "ip link set eth0 mtu {mtu} && ip route replace default via 10.77.0.4 mtu 1500 && \
             ip route replace default via fd77::4 mtu 1500"
        );
        for node in [colby, munster] {
            node.sh(&script)?.ok()?;
        }
        let paths = [
            ("colby", "munster", "wireguard", mtu - 80),
            ("colby", "limerick", "wireguard", 1420),
        ];
        paths_are(cluster, &paths)
    };
    set_mtu(9000)?;
    for address in LIMERICK {
        colby.poll(&["ip", "route", "get", address], "mtu 1420")?;
    }
    let mark = cluster.switch.mark();
    reaches(munster, COLBY)?;
    let frames = cluster.switch.frames_since(mark)?;
    check!(
        frames.iter().any(|frame| frame.0.len() > 4000),
        "no jumbo frame was sent"
    );
    reaches(colby, LIMERICK)?;
    set_mtu(1500)
}
