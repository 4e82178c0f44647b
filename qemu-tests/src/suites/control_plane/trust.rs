//! Tests, with an administrator's commands, that a copied token or key does not let another machine join, that the
//! cluster can change its root CA under traffic, and that a quarantine reaches a node that cannot reach the server.
//!
//! colby runs the server. munster joins with its TPM, and limerick with a certificate.

use std::time::Instant;

use dsi_enrolment::token::{JoinToken, Joining};
use serde_json::Value;

use crate::support::deployment::{
    Control, Families, PORT, insmod, start_smd, start_ssd, wait_connected, wait_for_keys,
    wait_serving,
};
use crate::support::enrol::status;
use crate::support::policies::{self, Counters, document, network, until};
use crate::support::traffic::{self, ALLOWED_MS, Traffic, UDP, V4, V6, ZONE_10, blocked};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{CommandOn, Node};
use dsi_harness::suite::{Need, Suite, TestResult};

use dsi_harness::{check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "trust",
    proves: "only the intended machine joins, the root CA changes under traffic, and a quarantine reaches nodes without a server",
    nodes: &[
        NodeSpec::new("munster").tpm(),
        NodeSpec::new("colby"),
        NodeSpec::new("limerick").tpm(),
    ],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests! {
        "token-for-a-tpm-on-another-machine-denied-on-its-own-ok" => by_tpm,
        "key-of-a-manager-on-another-machine-denied" => stolen,
        "machine-with-a-certificate-joins-when-it-is-approved-ok" => by_certificate,
        "token-that-is-late-or-for-another-name-or-snid-denied" => misused,
        "server-of-another-cluster-denied" => foreign,
        "administrator-without-the-role-denied-what-he-may-ok" => reader,
        "root-changed-under-traffic-loses-no-request-and-no-stream-ok" => next_root,
        "node-in-quarantine-denied-by-who-is-cut-off-from-the-server-its-twin-ok" => cut_off,
        "node-that-has-started-something-else-stays-in-quarantine-denied" => not_restored,
        "quarantine-reaches-all-nodes-ok" => timed,
    },
};

const JOIN: &str = "smd join --token-file /root/join.token";

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        insmod(node, &[])?;
    }
    let control = Control::start_direct(cluster, "colby", &[("colby", 1)], Families::Both)?;
    cluster.kept = Some(Box::new(control));
    Ok(())
}

fn nodes(cluster: &Cluster) -> Result<[&Node; 3], Failure> {
    Ok([
        cluster.node("munster")?,
        cluster.node("colby")?,
        cluster.node("limerick")?,
    ])
}

/// Makes a token, and brings it to these nodes.
fn token(colby: &Node, arguments: &str, to: &[&Node]) -> TestResult {
    let token = colby
        .sh(&format!("dsictl node join-token {arguments}"))?
        .ok()?
        .stdout;
    for node in to {
        node.write_mode("/root/join.token", token.clone(), 0o600)?;
    }
    Ok(())
}

fn addresses(node: &Node) -> String {
    format!("--address {} --address {}", V4.of(node), V6.of(node))
}

fn start_manager(cluster: &mut Cluster, name: &str) -> TestResult {
    let smd = start_smd(cluster.node(name)?)?;
    let control: Option<&mut Control> = cluster.kept.as_mut().and_then(|kept| kept.downcast_mut());
    let control = control.ok_or_else(|| Failure::new("the setup has left nothing"))?;
    control.smd.push((name.into(), smd));
    wait_for_keys(cluster.node(name)?)?;
    wait_connected(cluster.node("colby")?, name)
}

fn is_member(cluster: &Cluster, name: &str) -> Result<bool, Failure> {
    let control: &Control = policies::kept(cluster)?;
    Ok(control.smd.iter().any(|(of, _)| of == name))
}

/// Joins munster with its TPM and from its own address only, unless it is a member.
fn join_munster(cluster: &mut Cluster) -> TestResult {
    if is_member(cluster, "munster")? {
        return Ok(());
    }
    let [munster, colby, _] = nodes(cluster)?;
    let tpm = munster.sh("smd tpm --pcrs 7,9")?.ok()?.stdout;
    let demands = format!(
        "munster {} --tpm {} --from {}",
        addresses(munster),
        tpm.trim(),
        munster.ip
    );
    token(colby, &demands, &[munster])?;
    munster.sh(JOIN)?.ok()?;
    start_manager(cluster, "munster")
}

/// Joins the nodes that are not members yet.
fn join_all(cluster: &mut Cluster) -> TestResult {
    join_munster(cluster)?;
    if is_member(cluster, "limerick")? {
        return Ok(());
    }
    let [_, colby, limerick] = nodes(cluster)?;
    token(
        colby,
        &format!("limerick {}", addresses(limerick)),
        &[limerick],
    )?;
    limerick.sh(JOIN)?.ok()?;
    start_manager(cluster, "limerick")
}

/// Applies the suite's policy, unless it is active.
fn enforce(cluster: &Cluster) -> TestResult {
    let control: &Control = policies::kept(cluster)?;
    let own = network("2", "", "2", "send receive connect");
    control.ensure_policy(
        cluster,
        "/root/trust.xml",
        &document("enforcing", &[&own, ZONE_10]),
    )
}

/// Copies munster's identity to `/root/stolen` on limerick.
fn steal(munster: &Node, limerick: &Node) -> TestResult {
    for file in ["node.json", "node.key", "ca.pem", "anchor.der"] {
        let bytes = munster.read(&format!("/var/lib/dsi/node/{file}"))?;
        limerick.write_mode(&format!("/root/stolen/{file}"), bytes, 0o600)?;
    }
    Ok(())
}

fn alarmed(colby: &Node, reason: &str) -> TestResult {
    colby
        .wait_line("/var/lib/dsi/server/audit.jsonl", reason)
        .map(drop)
}

fn by_tpm(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, limerick] = nodes(cluster)?;
    let tpm = munster.sh("smd tpm --pcrs 7,9")?.ok()?.stdout;
    let demands = format!("munster {} --tpm {}", addresses(munster), tpm.trim());
    token(colby, &demands, &[limerick])?;
    limerick
        .sh(JOIN)?
        .exits_with(1)?
        .says(&format!("not {}; choose one", limerick.ip))?;
    limerick
        .sh(&format!("{JOIN} {}", addresses(munster)))?
        .exits_with(1)?
        .says("a different TPM")?;
    alarmed(colby, "not-attested")?;
    token(
        colby,
        &format!("{demands} --from {}", munster.ip),
        &[munster],
    )?;
    munster.sh(JOIN)?.ok()?;
    munster.sh(JOIN)?.exits_with(1)?.says("already used")?;
    start_manager(cluster, "munster")
}

fn stolen(cluster: &mut Cluster) -> TestResult {
    join_munster(cluster)?;
    let [munster, colby, limerick] = nodes(cluster)?;
    steal(munster, limerick)?;
    // Or the thief would give it the SnID of munster.
    limerick.run(&["rmmod", "dsm"])?.ok()?;
    let thief = limerick.spawn("thief", &["smd", "run", "--dir", "/root/stolen"])?;
    thief.wait_line(&format!("not allowed to connect from {}", limerick.ip))?;
    drop(thief);
    insmod(limerick, &[])?;
    alarmed(colby, "other-source")?;
    wait_connected(colby, "munster")
}

fn by_certificate(cluster: &mut Cluster) -> TestResult {
    let [_, colby, limerick] = nodes(cluster)?;
    let new = "openssl req -x509 -nodes -newkey ed25519 -not_before 20200101000000Z";
    limerick
        .sh(&format!(
            "cd /root && {new} -subj /CN=owner -keyout owner.key -out owner.pem &&
         {new} -subj /CN=limerick -keyout own.key -out own.pem -CA owner.pem -CAkey owner.key \
           -addext basicConstraints=CA:false -addext subjectAltName=DNS:limerick"
        ))?
        .ok()?;
    colby.write("/root/owner.pem", limerick.read("/root/owner.pem")?)?;
    token(
        colby,
        &format!(
            "limerick {} --machine-ca /root/owner.pem --approval",
            addresses(limerick)
        ),
        &[limerick],
    )?;
    let join = format!("{JOIN} --certificate /root/own.pem --key /root");
    limerick
        .sh(&format!("{join}/owner.key"))?
        .exits_with(1)?
        .says("not signed with the key")?;
    let joining = limerick.spawn("join", &["sh", "-c", &format!("{join}/own.key")])?;
    let line = joining.wait_line("dsictl node approve")?;
    let (_, key) = line.split_once("--key ").unwrap_or_default();
    colby
        .sh(&format!("dsictl node approve limerick --key {key:.64}"))?
        .ok()?;
    check_eq!(joining.join()?, Some(0), "{}", joining.output()?);
    start_manager(cluster, "limerick")
}

/// Changes the token that a node has.
fn forge(node: &Node, change: impl FnOnce(&mut JoinToken)) -> TestResult {
    let text = node.read("/root/join.token")?;
    let token = JoinToken::read(&String::from_utf8_lossy(&text), Joining::Node);
    let mut token = token.map_err(|error| Failure::new(error.to_string()))?;
    change(&mut token);
    node.write_mode("/root/join.token", token.to_text().as_bytes(), 0o600)
}

fn misused(cluster: &mut Cluster) -> TestResult {
    join_all(cluster)?;
    let [munster, colby, limerick] = nodes(cluster)?;
    steal(munster, limerick)?;
    // Its address is taken: whatever becomes of the token, it does not join.
    let join = format!("{JOIN} --dir /root/kerry");
    token(colby, "kerry --ttl 1s", &[limerick])?;
    until("the token to be late", || {
        Ok(limerick.sh(&join)?.exits_with(1)?.says("expired").is_ok())
    })?;
    token(colby, "kerry", &[limerick])?;
    limerick
        .sh(&format!(
            "sed -i s/munster/kerry/ /root/stolen/node.json; {JOIN} --dir /root/stolen"
        ))?
        .exits_with(1)?
        .says("the token is for SnID")?;
    forge(limerick, |token| token.name = "munster".into())?;
    limerick
        .sh(&join)?
        .exits_with(1)?
        .says("not valid")
        .map(drop)
}

/// It has the cluster's name, and is where the token says.
fn foreign(cluster: &mut Cluster) -> TestResult {
    let [_, colby, limerick] = nodes(cluster)?;
    let address = format!("{}:{PORT}", limerick.ip);
    limerick
        .sh(&format!("dsictl cluster init telecom --server {address}"))?
        .ok()?;
    let _server = start_ssd(limerick)?;
    wait_serving(limerick)?;
    token(colby, "kerry", &[limerick])?;
    forge(limerick, |token| {
        token.servers = address.parse().into_iter().collect()
    })?;
    limerick
        .sh(&format!("{JOIN} --dir /root/kerry"))?
        .exits_with(1)?
        .says("invalid peer certificate")
        .map(drop)
}

fn reader(cluster: &mut Cluster) -> TestResult {
    join_all(cluster)?;
    let [munster, colby, limerick] = nodes(cluster)?;
    // An alarm to read: a token is used from the wrong address.
    token(colby, &format!("cork --from {}", munster.ip), &[limerick])?;
    limerick
        .sh(&format!("{JOIN} --dir /root/cork"))?
        .exits_with(1)?;
    let token = colby.sh("dsictl admin add bert --role read")?.ok()?.stdout;
    munster.write_mode("/root/bert.token", token, 0o600)?;
    munster
        .sh("dsictl admin join --token-file /root/bert.token")?
        .ok()?;
    munster
        .sh("dsictl audit tail --alarms --replay 1 --count 1")?
        .ok()?
        .says("certificate connect")?;
    munster
        .sh("dsictl node quarantine limerick")?
        .exits_with(5)?
        .says("role")?;
    colby
        .sh("dsictl journal ls | tail -n 2")?
        .says("bert")?
        .says("refused")
        .map(drop)
}

/// Prints how long the command takes, beside one that changes nothing: the machines are emulated.
fn timed(cluster: &mut Cluster) -> TestResult {
    join_all(cluster)?;
    let [munster, colby, _] = nodes(cluster)?;
    for (command, known) in [("list", 3), ("quarantine limerick --timeout 170s", 2)] {
        let began = Instant::now();
        colby.sh(&format!("dsictl node {command}"))?.ok()?;
        println!("  {:.2?}: dsictl node {command}", began.elapsed());
        for node in [munster, colby] {
            check_eq!(
                status(node)?["nodes"],
                known,
                "nodes known to {}",
                node.name
            );
        }
    }
    Ok(())
}

fn roots(colby: &Node) -> Result<Value, Failure> {
    let listed = colby.run(&["dsictl", "--json", "ca", "ls"])?.ok()?;
    Ok(serde_json::from_str::<Value>(&listed.stdout).unwrap_or_default()["roots"].take())
}

fn next_root(cluster: &mut Cluster) -> TestResult {
    join_all(cluster)?;
    enforce(cluster)?;
    let [_, colby, limerick] = nodes(cluster)?;
    let control: &Control = policies::kept(cluster)?;
    let streams = || Ok::<_, Failure>(control.ssd.output()?.matches("manager connected").count());
    let before = streams()?;
    let _answering = traffic::serve(limerick)?;
    let traffic = Traffic::start(cluster, "munster", "limerick", 600)?;
    for step in [
        "dsictl ca create root",
        "dsictl ca add root/root.pem",
        "ssd issuer request >a.csr",
        "dsictl ca sign a.csr --root root --out a.pem",
        "ssd issuer install a.pem",
    ] {
        colby.sh(&format!("cd /root && {step}"))?.ok()?;
    }
    until("all nodes to have moved", || {
        Ok(roots(colby)?[1]["nodes"][2].is_string())
    })?;
    colby
        .sh(&format!("dsictl ca retire {}", roots(colby)?[0]["id"]))?
        .ok()?;
    let root = colby.read("/root/root/root.pem")?;
    for node in cluster.nodes() {
        until("the former root to be forgotten", || {
            Ok(node.read("/var/lib/dsi/node/ca.pem")? == root)
        })?;
    }
    control.apply(cluster, "/root/trust.xml")?;
    traffic.flows(cluster)?;
    traffic.lost_nothing(cluster)?;
    check_eq!(streams()?, before, "streams that were opened");
    Ok(())
}

fn ask<'a>(from: &'a Node, to: &Node) -> CommandOn<'a> {
    let to = V4.at(to, UDP);
    from.command(&[
        "dsi-traffic",
        "udp-client",
        "--to",
        &to,
        "--timeout-ms",
        ALLOWED_MS,
    ])
}

fn cut_off(cluster: &mut Cluster) -> TestResult {
    join_all(cluster)?;
    enforce(cluster)?;
    let [munster, colby, limerick] = nodes(cluster)?;
    let _answering = traffic::serve(limerick)?;
    limerick.sh(&format!(
        "nft 'add table inet cut; add chain inet cut in {{ type filter hook input priority 0; }}; add rule inet cut in tcp sport {PORT} drop'"
    ))?.ok()?;
    // Otherwise both ends would notice only after the keep-alive timeout.
    limerick.sh(&format!("ss --kill dport = :{PORT}"))?.ok()?;
    ask(munster, limerick).run()?.ok()?;
    // It waits for limerick, or has given it up.
    colby
        .sh("dsictl node quarantine munster --timeout 170s")?
        .says("limerick")?;
    limerick.wait_line("/var/log/dsi-test/smd.log", "another manager reports")?;
    until("its kernel to forget the node", || {
        Ok(status(limerick)?["nodes"] == 2)
    })?;
    let before = Counters::of(limerick)?;
    blocked(ask(munster, limerick), || {
        until("it to be refused as a blocked node's", || {
            Ok(Counters::of(limerick)?.rise(&before, "refused-blocked-node")? > 0)
        })?;
        ask(colby, limerick).run()?.ok()
    })?;
    limerick.sh("nft delete table inet cut")?.ok().map(drop)
}

fn not_restored(cluster: &mut Cluster) -> TestResult {
    join_all(cluster)?;
    let [munster, colby, _] = nodes(cluster)?;
    if status(colby)?["nodes"] == 3 {
        colby
            .sh("dsictl node quarantine munster --timeout 170s")?
            .ok()?;
    }
    munster
        .sh("echo rootkit | tpm2 pcrevent --tcti device:/dev/tpmrm0 9")?
        .ok()?;
    token(colby, "munster --again", &[munster])?;
    munster.sh(JOIN)?.exits_with(1)?.says("PCRs 7,9")?;
    let restore = || colby.sh("dsictl node restore munster --timeout 170s");
    restore()?
        .exits_with(1)?
        .says("prove its machine identity again")?;
    // Its twin: the administrator takes what it has started for sound.
    let tpm = munster.sh("smd tpm --pcrs 7,9")?.ok()?.stdout;
    token(colby, &format!("munster --again --tpm {tpm}"), &[munster])?;
    munster.sh(JOIN)?.ok()?;
    for _ in 0..2 {
        restore()?.exits_with(1)?.says("key rotate")?;
        // The second change is refused until limerick is back, and has the first.
        until("the keys to be changed", || {
            Ok(colby.sh("dsictl key rotate --timeout 170s")?.ok().is_ok())
        })?;
    }
    restore()?.ok()?;
    wait_connected(colby, "munster")
}
