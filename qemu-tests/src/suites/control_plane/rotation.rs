//! Tests that label keys rotate under traffic without packet loss, that a rotation continues after the server is
//! killed, and that keys from two rotations ago are rejected. Also tests that all nodes reject a removed node at once
//! without losing their own traffic, and that a reloaded module gets its whole configuration back.

use std::time::{Duration, Instant};

use crate::support::deployment::{Control, Families, insmod, start_ssd};
use crate::support::enrol::status;
use crate::support::policies::{self, Counters, document, network, until};
use crate::support::traffic::{
    self, ALLOWED_MS, Family, TCP, Traffic, UDP, V4, V6, ZONE_10, blocked, ends, frames,
};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_MODULE;
use dsi_harness::node::{CommandOn, Node, Process};
use dsi_harness::pcap::Frame;
use dsi_harness::suite::{Need, Suite, Test, TestResult};

use dsi_harness::{check, check_eq};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "rotation",
    proves: "keys rotate without packet loss, and a removed node is rejected at once",
    nodes: &[
        NodeSpec::new("munster"),
        NodeSpec::new("colby"),
        NodeSpec::new("limerick"),
    ],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: &[
        Test {
            name: "keys-changed-under-traffic-lose-nothing-ok",
            run: under_traffic,
        },
        Test {
            name: "keys-of-two-changes-ago-denied-those-in-use-ok",
            run: old_keys,
        },
        Test {
            name: "server-killed-during-a-change-goes-on-ok",
            run: killed,
        },
        Test {
            name: "module-loaded-anew-gets-everything-back-ok",
            run: reloaded,
        },
        Test {
            name: "node-in-quarantine-denied-until-restored-ok",
            run: held_off,
        },
        Test {
            name: "expelled-node-denied-at-once-its-twin-ok",
            run: expelled,
        },
    ],
};

const NAMES: [&str; 3] = ["munster", "colby", "limerick"];
/// Between two requests: dozens fall into each change of keys, and leave emulated machines time for it.
const PAUSE_MS: u32 = 250;
/// The server's patience with managers that are away when it starts.
const RETURN: Duration = Duration::from_secs(30);
const SMD_LOG: &str = "/var/log/dsi-test/smd.log";

/// What the tests share.
struct Kept {
    control: Control,
    servers: Vec<Process>,
    /// A datagram of either family under the first keys.
    first: Vec<(Family, Frame)>,
}

fn kept(cluster: &mut Cluster) -> Result<&mut Kept, Failure> {
    let kept = cluster.kept.as_mut().and_then(|kept| kept.downcast_mut());
    kept.ok_or_else(|| Failure::new("the setup has left nothing"))
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    let kept: &Kept = policies::kept(cluster)?;
    Ok(&kept.control)
}

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        insmod(node, &[])?;
    }
    let members = [("colby", 1), ("munster", 2), ("limerick", 3)];
    let control = Control::start_direct(cluster, "colby", &members, Families::Both)?;
    let own = network("2", "", "2", "send receive connect");
    let policy = document("enforcing", &[&own, ZONE_10]);
    cluster.node("colby")?.write("/root/rotation.xml", policy)?;
    control.apply(cluster, "/root/rotation.xml")?;
    let mut servers = Vec::new();
    for name in ["colby", "limerick"] {
        servers.extend(traffic::serve(cluster.node(name)?)?);
    }
    cluster.kept = Some(Box::new(Kept {
        control,
        servers,
        first: Vec::new(),
    }));
    Ok(())
}

/// Key epoch that a node's kernel stamps with.
fn epoch(node: &Node) -> Result<u64, Failure> {
    Ok(status(node)?["key-epoch"].as_u64().unwrap_or_default())
}

/// Answers of colby's datagram server to a node.
fn echoes(cluster: &Cluster, mark: u64, to: &str, family: Family) -> Result<Vec<Frame>, Failure> {
    traffic::echoes(cluster, mark, ["colby", to], family)
}

/// A datagram that was sent to colby's server and answered, with its answer's port.
fn answered(cluster: &Cluster, mark: u64, from: &str, family: Family) -> Result<Frame, Failure> {
    let answers = echoes(cluster, mark, from, family)?;
    let port = answers.last().and_then(ends).map(|(_, _, ports)| ports.1);
    let colby = family.of(cluster.node("colby")?);
    let requests = frames(cluster, mark, |(_, to, ports)| {
        to == colby && Some(ports.0) == port && ports.1 == UDP
    })?;
    let first = requests.into_iter().next();
    first.ok_or_else(|| Failure::new("no datagram was answered"))
}

fn rotate(cluster: &Cluster) -> TestResult {
    let epoch_after = epoch(cluster.node("colby")?)? + 1;
    // As soon as the nodes have come through the last change.
    until("the keys to be changed", || {
        let rotate = ["key", "rotate", "--timeout", "170s"];
        let output = control(cluster)?.dsictl(cluster, &rotate)?;
        if output.code == Some(1) && output.stderr.contains("are still in use because of") {
            return Ok(false);
        }
        output.ok()?.says("are in use on all 3 connected nodes")?;
        Ok(true)
    })?;
    for name in NAMES {
        check_eq!(
            epoch(cluster.node(name)?)?,
            epoch_after,
            "key epoch of {name}"
        );
    }
    Ok(())
}

fn counters(cluster: &Cluster) -> Result<Vec<Counters>, Failure> {
    let nodes = NAMES.iter().map(|name| cluster.node(name));
    nodes.map(|node| Counters::of(node?)).collect()
}

/// Reasons that only a label under the wrong keys has.
const KEYS: [&str; 3] = [
    "refused-unknown-epoch",
    "refused-bad-mac",
    "refused-unknown-node",
];

/// Since `before` the zone was refused on colby, and nobody anywhere for his keys.
fn no_key_refused(cluster: &Cluster, before: &[Counters]) -> TestResult {
    for (now, before) in counters(cluster)?.iter().zip(before) {
        for reason in KEYS {
            check_eq!(now.rise(before, reason)?, 0, "{reason} in {now:?}");
        }
    }
    let zone = counters(cluster)?[1].rise(&before[1], "refused-no-permission")?;
    check!(zone > 0, "nothing of the zone was refused");
    Ok(())
}

fn under_traffic(cluster: &mut Cluster) -> TestResult {
    let before = counters(cluster)?;
    let traffic = Traffic::start(cluster, "munster", "colby", PAUSE_MS)?;
    let first = [V4, V6]
        .map(|family| {
            Ok((
                family,
                answered(cluster, traffic.mark(), "munster", family)?,
            ))
        })
        .into_iter()
        .collect::<Result<_, Failure>>()?;
    rotate(cluster)?;
    traffic.flows(cluster)?;
    traffic.lost_nothing(cluster)?;
    no_key_refused(cluster, &before)?;
    kept(cluster)?.first = first;
    Ok(())
}

/// A replayed datagram is served, as all under a valid key are.
fn served(cluster: &Cluster, family: Family, frame: &Frame) -> TestResult {
    let before = Counters::of(cluster.node("colby")?)?;
    let mark = cluster.switch.mark();
    cluster.switch.inject(&frame.0);
    until("the datagram to be answered", || {
        Ok(!echoes(cluster, mark, "munster", family)?.is_empty())
    })?;
    let refusals = Counters::of(cluster.node("colby")?)?.refusals(&before)?;
    check!(refusals.is_empty(), "refused: {refusals:?}");
    Ok(())
}

fn old_keys(cluster: &mut Cluster) -> TestResult {
    let mut first = std::mem::take(&mut kept(cluster)?.first);
    if first.is_empty() {
        for family in [V4, V6] {
            let mark = cluster.switch.mark();
            message(cluster, "munster", "colby", family)?;
            first.push((family, answered(cluster, mark, "munster", family)?));
        }
        rotate(cluster)?;
    }
    // Valid for one change more: what is on its way must arrive.
    for (family, frame) in &first {
        served(cluster, *family, frame)?;
    }
    rotate(cluster)?;
    let colby = cluster.node("colby")?;
    for (family, frame) in first {
        let (before, mark) = (Counters::of(colby)?, cluster.switch.mark());
        cluster.switch.inject(&frame.0);
        until("the datagram to be refused", || {
            Ok(Counters::of(colby)?.rise(&before, "refused-unknown-epoch")? == 1)
        })?;
        // Its twin, under the keys in use.
        message(cluster, "munster", "colby", family)?;
        let now = answered(cluster, mark, "munster", family)?;
        check_eq!(
            echoes(cluster, mark, "munster", family)?.len(),
            1,
            "answers"
        );
        served(cluster, family, &now)?;
    }
    Ok(())
}

fn smd(cluster: &Cluster, name: &str) -> Result<String, Failure> {
    let smd = control(cluster)?.smd.iter().find(|(of, _)| of == name);
    smd.map(|(_, smd)| smd.pid().to_string())
        .ok_or_else(|| Failure::new("there is no such manager"))
}

/// The server is killed while a manager keeps it waiting.
fn killed(cluster: &mut Cluster) -> TestResult {
    let before = counters(cluster)?;
    let traffic = Traffic::start(cluster, "munster", "colby", PAUSE_MS)?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let manager = smd(cluster, "munster")?;
    let mut former = epoch(colby)?;
    until("the change to begin", || {
        munster.run(&["kill", "-STOP", &manager])?.ok()?;
        let rotate = colby.spawn("rotate", &["dsictl", "key", "rotate", "--timeout", "170s"])?;
        let progress = rotate.wait_line("waiting for ");
        if progress.is_ok_and(|line| line.contains("verify with") && line.contains("munster")) {
            return Ok(true);
        }
        // On a slow machine the server has given the manager up by now, and has gone on without it.
        let is_over = rotate.join()? == Some(0);
        former += u64::from(is_over);
        // Or the change before has not come to its end.
        let output = rotate.output()?;
        check!(
            is_over || output.contains("are still in use because of"),
            "{output}"
        );
        munster.run(&["kill", "-CONT", &manager])?.ok()?;
        control(cluster)?.wait_connected(cluster, "munster")?;
        Ok(false)
    })?;
    control(cluster)?.ssd.end_by(9)?;
    let started = Instant::now();
    let ssd = start_ssd(colby)?;
    // On a slow machine it may be over by now.
    colby.poll(&["dsictl", "status"], "keys     epoch")?;
    let again = control(cluster)?.dsictl(cluster, &["key", "rotate"])?;
    let epochs = [epoch(munster)?, epoch(colby)?];
    // After so long the new server does without the manager that is away.
    if started.elapsed() < RETURN {
        again.exits_with(1)?.says("is in progress")?;
        check_eq!(epochs, [former; 2], "key epochs");
    } else {
        println!("  too slow to see the change under way");
    }
    munster.run(&["kill", "-CONT", &manager])?.ok()?;
    for name in NAMES {
        let node = cluster.node(name)?;
        until("the new keys to be in use", || {
            Ok(epoch(node)? == former + 1)
        })?;
    }
    traffic.flows(cluster)?;
    traffic.lost_nothing(cluster)?;
    no_key_refused(cluster, &before)?;
    kept(cluster)?.control.ssd = ssd;
    for name in NAMES {
        control(cluster)?.wait_connected(cluster, name)?;
    }
    Ok(())
}

/// Unloaded and loaded again before its manager looks at it.
fn reloaded(cluster: &mut Cluster) -> TestResult {
    let limerick = cluster.node("limerick")?;
    for family in [V4, V6] {
        message(cluster, "limerick", "colby", family)?;
    }
    let before = status(limerick)?;
    check_eq!(before["mode"], "enforcing", "mode");
    // The kernel holds the module during each of the manager's netlink dumps.
    let reload = format!("until rmmod dsm; do sleep 0.1; done; insmod {GUEST_MODULE}");
    limerick.sh(&reload)?.ok()?;
    until("limerick to have everything back", || {
        let now = status(limerick)?;
        let same = |name: &str| now[name] == before[name];
        Ok([
            "mode",
            "policy-version",
            "snid",
            "cluster",
            "key-epoch",
            "nodes",
        ]
        .iter()
        .all(|name| same(name)))
    })?;
    check!(
        status(limerick)?["instance"] != before["instance"],
        "it is the same load"
    );
    for family in [V4, V6] {
        message(cluster, "limerick", "colby", family)?;
    }
    control(cluster)?.wait_connected(cluster, "limerick")
}

/// A client that sends one message to a node's datagram server.
fn client<'a>(
    cluster: &'a Cluster,
    from: &str,
    to: &str,
    family: Family,
) -> Result<CommandOn<'a>, Failure> {
    let address = family.at(cluster.node(to)?, UDP);
    let argv = [
        "dsi-traffic",
        "udp-client",
        "--to",
        &address,
        "--timeout-ms",
        ALLOWED_MS,
    ];
    Ok(cluster.node(from)?.command(&argv))
}

/// Checks that a message is answered.
fn message(cluster: &Cluster, from: &str, to: &str, family: Family) -> TestResult {
    client(cluster, from, to, family)?.run()?.ok().map(drop)
}

/// Checks that a node denies a message from munster, because that node is blocked.
fn munster_is_blocked(cluster: &Cluster, to: &str, family: Family) -> TestResult {
    let node = cluster.node(to)?;
    let before = Counters::of(node)?;
    blocked(client(cluster, "munster", to, family)?, || {
        until("it to be refused as a blocked node's", || {
            Ok(Counters::of(node)?.rise(&before, "refused-blocked-node")? > 0)
        })
    })
}

fn held_off(cluster: &mut Cluster) -> TestResult {
    message(cluster, "munster", "colby", V4)?;
    let control = control(cluster)?;
    let reason = ["--reason", "it scans", "--timeout", "170s"];
    control
        .dsictl(
            cluster,
            &[&["node", "quarantine", "munster"], &reason[..]].concat(),
        )?
        .ok()?
        .says("SnID 2 is quarantined, and rejected by 2 of 2 connected nodes")?;
    munster_is_blocked(cluster, "colby", V4)?;
    message(cluster, "limerick", "colby", V4)?;
    control
        .dsictl(
            cluster,
            &["node", "restore", "munster", "--timeout", "170s"],
        )?
        .ok()?
        .says("is restored, and accepted by")?;
    message(cluster, "munster", "colby", V4)?;
    // The tests behind this one count on its manager.
    control.wait_connected(cluster, "munster")
}

fn expelled(cluster: &mut Cluster) -> TestResult {
    for family in [V4, V6] {
        message(cluster, "munster", "limerick", family)?;
    }
    let to = format!("TCP:{}", V4.at(cluster.node("colby")?, TCP));
    let echo = format!("(echo echoed; exec sleep infinity) | socat - {to}");
    let connection = cluster
        .node("munster")?
        .spawn("connection", &["sh", "-c", &echo])?;
    connection.wait_line("echoed")?;
    let twin = Traffic::start(cluster, "limerick", "colby", PAUSE_MS)?;
    let before = counters(cluster)?;
    control(cluster)?
        .dsictl(cluster, &["node", "remove", "munster", "--timeout", "170s"])?
        .ok()?
        .says("SnID 2 is removed, and rejected by 2 of 2 connected nodes")?;
    // A connection whose socket a process holds is aborted after the command has returned.
    let colby = cluster.node("colby")?;
    until("its connections to be aborted", || {
        Ok(Counters::of(colby)?.rise(&before[1], "flows-aborted")? > 0)
    })?;
    for to in ["colby", "limerick"] {
        for family in [V4, V6] {
            munster_is_blocked(cluster, to, family)?;
        }
        check_eq!(status(cluster.node(to)?)?["nodes"], 2, "nodes of {to}");
    }
    twin.flows(cluster)?;
    twin.lost_nothing(cluster)?;
    drop(connection);
    // Its certificate opens nothing, and its SnID is not given out again.
    cluster
        .node("munster")?
        .wait_line(SMD_LOG, "is not a member of this cluster")?;
    let control = control(cluster)?;
    let list = control.dsictl(cluster, &["node", "list"])?.ok()?;
    list.says_not("munster")?;
    control
        .dsictl(cluster, &["node", "join-token", "cork", "--snid", "2"])?
        .exits_with(1)?
        .says("cannot be reused")?;
    let kept: &Kept = policies::kept(cluster)?;
    for server in &kept.servers {
        check!(server.is_running()?, "{}", server.output()?);
    }
    Ok(())
}
