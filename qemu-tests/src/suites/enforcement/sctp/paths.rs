//! The paths of an association: their MTU, their loss, and what lies on them.

use super::{
    BOTH, FIRST, NAMES, OUTSIDE, RULE, answers, completes, enforce, enforce_on, fails, goes_on,
    has_fragments, serve, start_modules, stop_modules, stream, with_cut,
};
use crate::support::enrol::in_zone;
use crate::support::policies::{Denial, until};
use crate::support::probe::nodes;
use crate::support::sctp::{self, DEFAULT, GUEST, HSS, MME};
use crate::support::verdicts::at;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

/// Sends messages of each size near the MTU, and ones that SCTP splits and batches. None may need IP fragments.
fn fills(munster: &Node, [from, to]: [&str; 2], mtu: u32) -> TestResult {
    let sizes = (mtu - 100..mtu).step_by(4).chain([9000, 60000, 60000]);
    let sizes = Vec::from_iter(sizes.map(|it| it.to_string())).join(" ");
    let ask = format!("ask {from} {to} 3868 {sizes}");
    let ask = || sctp::run(munster, MME, &ask)?.says("answered").map(drop);
    check!(!has_fragments(munster, ask)?, "fragments to {to} at {mtu}");
    Ok(())
}

pub(super) fn sizes(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, RULE)?;
    let (munster, colby) = nodes(cluster)?;
    for ends @ [_, server] in FIRST {
        let _server = serve(colby, server, 3868)?;
        for mtu in [1280, 1411, 1500] {
            for node in [munster, colby] {
                node.sh(&format!("ip link set link71 mtu {mtu}"))?.ok()?;
            }
            fills(munster, ends, mtu)?;
        }
    }
    // Loopback takes batches whole, and leaves the checksum out.
    munster.sh("ip link set lo mtu 1500")?.ok()?;
    for address in ["127.0.0.1", "::1"] {
        let _server = serve(munster, address, 3868)?;
        fills(munster, [address; 2], 1500)?;
    }
    munster.sh("ip link set lo mtu 65536")?.ok().map(drop)
}

/// SCTP finds the MTU with probes (RFC 8899). One that only its label makes too large must not arrive.
pub(super) fn probed(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, RULE)?;
    let (munster, colby) = nodes(cluster)?;
    let probe_each = |ms| {
        munster
            .sh(&format!(
                "modprobe sctp && sysctl net.sctp.plpmtud_probe_interval={ms}"
            ))?
            .ok()
    };
    probe_each(5000)?;
    for ends @ [_, server] in FIRST {
        munster
            .sh(
                "nft 'add table inet p; add chain inet p out { type filter hook postrouting priority 0; }
                 add rule inet p out sctp chunk heartbeat exists meta length 1504 counter'",
            )?
            .ok()?;
        let _server = serve(colby, server, 3868)?;
        let search = || {
            let client = stream(munster, ends, "")?;
            until("the first probe that is too large", || {
                Ok(!munster
                    .sh("nft list table inet p")?
                    .ok()?
                    .stdout
                    .contains("packets 0"))
            })?;
            completes(&client)
        };
        check!(!has_fragments(munster, search)?, "fragments to {server}");
        munster.sh("nft delete table inet p")?.ok()?;
    }
    probe_each(0).map(drop)
}

pub(super) fn before_labels(cluster: &mut Cluster) -> TestResult {
    stop_modules(cluster)?;
    start_modules(cluster)?;
    let to_outside = r#"<allow from="mme" to="outside" sctp="3868"/>"#;
    enforce(cluster, &format!("{RULE}{to_outside}"))?;
    let (munster, colby) = nodes(cluster)?;
    let _outside = sctp::start(colby, DEFAULT, &format!("serve {} 3868 one", OUTSIDE[1]))?;
    let _server = serve(colby, FIRST[0][1], 3868)?;
    let client = stream(munster, OUTSIDE, "")?;
    let label = || {
        answers(munster, MME, FIRST[0], 3868)?;
        completes(&client)
    };
    check!(!has_fragments(munster, label)?, "fragments to outside");
    Ok(())
}

pub(super) fn failover(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, RULE)?;
    let (munster, colby) = nodes(cluster)?;
    for ends @ [_, server] in BOTH {
        let _server = serve(colby, server, 3868)?;
        let client = stream(munster, ends, "")?;
        goes_on(&client)?;
        with_cut(cluster, 71, || goes_on(&client))?;
        completes(&client)?;
    }
    Ok(())
}

pub(super) fn added(cluster: &mut Cluster) -> TestResult {
    let to_outside = r#"<allow from="mme" to="outside" sctp="3868"/>"#;
    enforce(cluster, &format!("{RULE}{to_outside}"))?;
    let (munster, colby) = nodes(cluster)?;
    for node in [munster, colby] {
        node.sh("modprobe sctp && sysctl net.sctp.addip_enable=1 net.sctp.auth_enable=1")?
            .ok()?;
    }
    let _server = serve(colby, BOTH[0][1], 3868)?;
    let client = stream(munster, FIRST[0], "10.72.0.1")?;
    client.signal(10)?;
    colby.poll(&["cat", "/proc/net/sctp/remaddr"], "10.72.0.1")?;
    with_cut(cluster, 71, || goes_on(&client))?;
    completes(&client)?;

    let (mark, client) = (colby.kernel_mark(), stream(munster, FIRST[0], "10.73.0.1")?);
    client.signal(10)?;
    let head = format!("denied sscid={HSS} ssnid=2 tscid=outside ");
    let denial = Denial::wait(colby, mark, &head)?;
    check_eq!(
        denial.ends()?.1.split(':').next(),
        Some("10.73.0.1"),
        "the path"
    );
    completes(&client)
}

const TUNNEL: &str = r#"key() { printf "%032d" ${1}00 | base64; }
peer=$((3 - me)); key $me >/run/key
ip link add dsi0 up type wireguard
wg set dsi0 listen-port 51820 private-key /run/key \
  peer $(key $peer | wg pubkey) endpoint 10.77.0.$peer:51820 allowed-ips 10.74.0.$peer,fd74::$peer
ip address add 10.74.0.$me/24 dev dsi0; ip address add fd74::$me/64 dev dsi0 nodad"#;

pub(super) fn tunnel(cluster: &mut Cluster) -> TestResult {
    let policy = sctp::policy(r#"encryption="required""#, RULE);
    let (munster, colby) = nodes(cluster)?;
    for node in [munster, colby] {
        enforce_on(cluster, &node.name, &policy)?;
        node.sh(&format!("set -e; me={}\n{TUNNEL}", node.index))?
            .ok()?;
    }
    for ends @ [_, server] in [["10.74.0.1", "10.74.0.2"], ["fd74::1", "fd74::2"]] {
        let _server = serve(colby, server, 3868)?;
        fills(munster, ends, 1420)?;
    }
    // Each end denies the direct path by itself.
    let _server = serve(colby, "10.71.0.2", 3868)?;
    let ask = in_zone(
        MME,
        "exec python3 -IS /opt/sctp.py ask 10.71.0.1 10.71.0.2 3868 1",
    );
    for judge in [munster, colby] {
        let mark = judge.kernel_mark();
        let _client = munster.spawn(&format!("to-{}", judge.name), &["sh", "-c", &ask])?;
        Denial::wait(judge, mark, &format!("denied sscid={MME} "))?.says("reason", "plaintext")?;
        enforce_on(cluster, NAMES[0], &sctp::policy("", RULE))?;
    }
    Ok(())
}

/// Grants nothing, because rules match the port after translation.
const GUEST_AT_PUBLIC_PORT: &str = r#"<allow from="guest" to="hss" sctp="13868"/>"#;

/// The server's node publishes its port under another number.
pub(super) fn nat(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, &format!("{RULE}{GUEST_AT_PUBLIC_PORT}"))?;
    let (munster, colby) = nodes(cluster)?;
    colby
        .sh(
            "nft 'add table inet n; add chain inet n in { type nat hook prerouting priority 0; }
             add rule inet n in sctp dport 13868 redirect to 3868'",
        )?
        .ok()?;
    for ends @ [_, server] in FIRST {
        let _server = serve(colby, server, 3868)?;
        answers(munster, MME, ends, 13868)?;
        let head = format!("sscid={GUEST} ssnid=1 tscid={HSS} tsnid=2");
        fails((munster, GUEST), (ends, 13868), colby, &head)?;
    }
    colby.sh("nft delete table inet n")?.ok().map(drop)
}

/// A service address on the client's node, as kube-proxy makes it, and a published port on the server's node.
pub(super) fn ipvs(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, &format!("{RULE}{GUEST_AT_PUBLIC_PORT}"))?;
    let (munster, colby) = nodes(cluster)?;
    munster
        .sh("set -e; ip link add kube-ipvs0 up type dummy
             ip address add 10.98.0.1 dev kube-ipvs0; ip address add fd98::1 dev kube-ipvs0 nodad")?
        .ok()?;
    for ([client, server], local) in FIRST.into_iter().zip(["10.98.0.1", "fd98::1"]) {
        let _server = serve(colby, server, 3868)?;
        for (director, service, conntrack) in [(munster, local, 1), (colby, server, 0)] {
            let (public, real) = (at(service, 13868), at(server, 3868));
            director
                .sh(&format!(
                    "set -e; ipvsadm -A --sctp-service {public} -s rr
                     ipvsadm -a --sctp-service {public} -r {real} -m; sysctl net.ipv4.vs.conntrack={conntrack}"
                ))?
                .ok()?;
            answers(munster, MME, [client, service], 13868)?;
            let head = format!("sscid={GUEST} ssnid=1 tscid={HSS} tsnid=2");
            fails((munster, GUEST), ([client, service], 13868), colby, &head)?;
            director.sh("ipvsadm --clear")?.ok()?;
        }
    }
    munster.sh("ip link del kube-ipvs0")?.ok().map(drop)
}
