//! What becomes of running associations when the policy, the keys or the module change.

use super::{
    BOTH, FIRST, OUTSIDE, RULE, completes, enforce, enforce_on, goes_on, has_fragments, serve,
    start_modules, stop_modules, stream, use_keys,
};
use crate::support::policies::{Counters, until};
use crate::support::probe::nodes;
use crate::support::sctp::{self, DEFAULT, GUEST, HSS, MME};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::images::{GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::node::Process;
use dsi_harness::suite::TestResult;

/// Only the server's node gets the new policy, and the revoked peer is silent.
pub(super) fn revoked(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    for (kind, ends @ [from, to]) in [("one", FIRST[0]), ("many", FIRST[1]), ("peel", BOTH[0])] {
        enforce(cluster, r#"<allow from="mme guest" to="hss" sctp="3868"/>"#)?;
        let server = sctp::start(colby, HSS, &format!("serve {to} 3868 {kind}"))?;
        let (kept, guest) = (
            stream(munster, ends, "")?,
            sctp::start(munster, GUEST, &format!("idle {from} {to} 3868"))?,
        );
        let before = Counters::of(colby)?;
        // A rule in the other direction does not keep it.
        let rules = format!(r#"{RULE}<allow from="hss" to="guest" sctp="1-65535"/>"#);
        enforce_on(cluster, "colby", &sctp::policy("", &rules))?;
        guest.wait_line("failed ECONNRESET")?;
        server.wait_line(if kind == "many" { "lost" } else { "ended" })?;
        completes(&kept)?;
        Counters::wait_aborted(colby, &before, 1)?;
    }
    Ok(())
}

/// Only the client's node gets the new policy.
pub(super) fn shut_down(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    let [from, to] = FIRST[0];
    enforce(cluster, RULE)?;
    let server = sctp::start(colby, HSS, &format!("serve {to} 3868 many"))?;
    let _client = sctp::start(munster, MME, &format!("shut {from} {to} 3868"))?;
    let before = Counters::of(munster)?;
    let other_port = r#"<allow from="mme" to="hss" sctp="2905"/>"#;
    enforce_on(cluster, "munster", &sctp::policy("", other_port))?;
    server.wait_line("lost")?;
    Counters::wait_aborted(munster, &before, 1)
}

pub(super) fn outside(cluster: &mut Cluster) -> TestResult {
    let to = |ports| format!(r#"<allow from="mme" to="10.73.0.0/24" sctp="{ports}"/>"#);
    enforce(cluster, &to("2905 3868"))?;
    let (munster, colby) = nodes(cluster)?;
    let serve = |port| sctp::start(colby, DEFAULT, &format!("serve 10.73.0.2 {port} many"));
    let (_kept, server) = (serve(3868)?, serve(2905)?);
    let kept = stream(munster, OUTSIDE, "")?;
    let client = sctp::start(munster, MME, "idle 10.73.0.1 10.73.0.2 2905")?;
    enforce(cluster, &to("3868"))?;
    client.wait_line("failed ETIMEDOUT")?;
    server.wait_line("lost")?;
    completes(&kept)
}

/// A port of colby leads to a server outside.
pub(super) fn translated(cluster: &mut Cluster) -> TestResult {
    let to = |port| format!(r#"<allow from="mme" to="outside" sctp="{port}"/>"#);
    let (munster, colby) = nodes(cluster)?;
    colby
        .sh(
            "sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 &&
             nft 'add table inet n; add chain inet n in { type nat hook prerouting priority 0; }
             add chain inet n out { type nat hook postrouting priority 0; }
             add rule inet n in sctp dport 2905 dnat ip to 10.73.0.1
             add rule inet n in sctp dport 2905 dnat ip6 to fd73::1
             add rule inet n out sctp dport 2905 masquerade'",
        )?
        .ok()?;
    for ([from, public], real) in FIRST.into_iter().zip(["10.73.0.1", "fd73::1"]) {
        enforce(cluster, &to(2905))?;
        let server = sctp::start(munster, DEFAULT, &format!("serve {real} 2905 many"))?;
        let client = sctp::start(munster, MME, &format!("idle {from} {public} 2905"))?;
        for name in ["colby", "munster"] {
            enforce_on(cluster, name, &sctp::policy("", &to(3868)))?;
        }
        client.wait_line("failed ETIMEDOUT")?;
        server.wait_line("lost")?;
    }
    colby.sh("nft delete table inet n")?.ok().map(drop)
}

pub(super) fn survives(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, r#"<allow from="mme guest" to="hss" sctp="3868"/>"#)?;
    let (munster, colby) = nodes(cluster)?;
    let _server = serve(colby, BOTH[0][1], 3868)?;
    let client = stream(munster, BOTH[0], "")?;
    let silent = sctp::start(munster, GUEST, "idle 10.71.0.1 10.71.0.2 3868")?;
    let before = [Counters::of(munster)?, Counters::of(colby)?];
    for epoch in [2, 3] {
        use_keys(cluster, epoch)?;
        goes_on(&client)?;
    }
    for (node, before) in [munster, colby].into_iter().zip(&before) {
        node.sh(&format!(
            "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} log_lines=1000000 && rmmod dsm_next"
        ))?
        .ok()?;
        goes_on(&client)?;
        let refusals = Counters::of(node)?.refusals(before)?;
        dsi_harness::check!(refusals.is_empty(), "{}: {refusals:?}", node.name);
    }
    // The new module knows the peer and the direction.
    let rules = format!(r#"{RULE}<allow from="hss" to="guest" sctp="1-65535"/>"#);
    enforce_on(cluster, "colby", &sctp::policy("", &rules))?;
    silent.wait_line("failed ECONNRESET")?;
    completes(&client)
}

/// Opens an association without the modules, and then loads them. Returns its server and its client.
fn open_first(
    cluster: &mut Cluster,
    mode: &str,
    [from, to]: [&str; 2],
) -> Result<[Process; 2], Failure> {
    stop_modules(cluster)?;
    let [server, client] = [
        ("colby", format!("serve {to} 3868 one")),
        ("munster", format!("{mode} {from} {to} 3868")),
    ]
    .map(|(name, arguments)| {
        let command = format!("exec python3 -IS /opt/sctp.py {arguments}");
        let process = cluster
            .node(name)?
            .spawn(&format!("older-{to}"), &["sh", "-c", &command])?;
        process.wait_line("ready").map(|_| process)
    });
    let ends = [server?, client?];
    start_modules(cluster)?;
    Ok(ends)
}

pub(super) fn older(cluster: &mut Cluster) -> TestResult {
    let [_server, client] = open_first(cluster, "stream", FIRST[0])?;
    enforce(cluster, "")?;
    let munster = cluster.node("munster")?;
    until("SCTP to leave room for the label", || {
        has_fragments(munster, || goes_on(&client)).map(|any| !any)
    })?;
    enforce(
        cluster,
        r#"<deny from="default" to="default" sctp="1-65535"/>"#,
    )?;
    client.wait_line("failed ").map(drop)
}

/// The server's node has no other association, and its first policy forbids this one. It has only heartbeats, so SCTP
/// does not give it up by itself.
pub(super) fn older_with_outside(cluster: &mut Cluster) -> TestResult {
    let [server, _client] = open_first(cluster, "idle", OUTSIDE)?;
    let colby = cluster.node("colby")?;
    let before = Counters::of(colby)?;
    let deny = r#"<deny from="outside" to="default" sctp="1-65535"/><deny from="default" to="outside" sctp="1-65535"/>"#;
    enforce_on(cluster, "colby", &sctp::policy("", deny))?;
    Counters::wait_aborted(colby, &before, 1)?;
    server.wait_line("ended").map(drop)
}
