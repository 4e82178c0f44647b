//! Tests keys on demand, in the network of the parent suite. The server gives no key in advance, and a test that needs a
//! new peer joins a node again. Clients send each packet once, and the sender's counters show a lost SYN.

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::images::{GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::{Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

use super::encryption::{REQUIRED, nothing_in_the_clear};
use super::{
    APP, COLBY, DB_PORT, LIMERICK, MUNSTER, OTHER, apply, dsictl, kept, managers, reaches, request,
    send_in_vain, setup_with, start_manager, stop_manager,
};
use crate::support::deployment::{SETTINGS, start_ssd, wait_connected};
use crate::support::enrol::{in_zone, load, status, tell_all, unload};
use crate::support::policies::{Counters, until};
use crate::support::traffic::{ALLOWED_MS, blocked};
use crate::support::verdicts::at;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "on-demand",
    proves: "a node of a large cluster fetches the keys of its contacts, and loses no first packet",
    setup,
    tests: tests![
        "first-datagram-and-first-syn-ok" => first_packets,
        "first-packet-of-another-zone-denied" => other_zone,
        "first-packet-of-a-container-through-nat-ok" => container,
        "first-packet-from-behind-nat-and-to-there-ok" => behind_nat,
        "key-rotation-loses-no-datagram-ok" => rotation,
        "without-a-server-new-peer-denied-stored-key-ok" => without_server,
        "overflow-and-unload-send-nothing-denied-with-a-key-ok" => overflow,
        "first-packet-under-required-encryption-ok" => encrypted,
        "cluster-shrinks-below-the-limit-and-grows-past-it-ok" => limit_crossed,
    ],
    ..super::SUITE
};

const SIGCONT: i32 = 18;
const SIGSTOP: i32 = 19;
const ENFORCING: &str = "mode='enforcing'";

fn setup(cluster: &mut Cluster) -> TestResult {
    setup_with(cluster, "keys_in_advance = 0")?;
    apply(cluster, ENFORCING, "")
}

/// The nodes that a module has a key for.
fn contacts(node: &Node) -> Result<Vec<u64>, Failure> {
    let own = status(node)?["snid"].clone();
    let dump = tell_all(node, &[serde_json::json!(["node-get", {}, "dump"])])?;
    let entries = dump.iter().filter_map(|it| it.as_array()).flatten();
    let keyed = entries.filter(|it| it["key-epoch"].as_u64() > Some(0) && it["snid"] != own);
    Ok(keyed.filter_map(|it| it["snid"].as_u64()).collect())
}

/// Joins a node under a new SnID, so that it has no contact and is nobody's.
fn join<'a>(cluster: &'a Cluster, name: &str, [v4, v6]: [&str; 2]) -> Result<&'a Node, Failure> {
    let (node, colby) = (cluster.node(name)?, cluster.node("colby")?);
    if managers(cluster)?.contains_key(name) {
        stop_manager(cluster, name)?;
        dsictl(cluster, &["node", "remove", name])?.ok()?;
    }
    let token = dsictl(cluster, &["node", "join-token", name])?.ok()?;
    node.write_mode("/root/join.token", token.stdout, 0o600)?;
    let join = format!("smd join --token-file /root/join.token --address {v4} --address {v6}");
    let as_manager = in_zone(1, &format!("rm -rf /var/lib/dsi/node && {join}"));
    node.sh(&as_manager)?.ok()?;
    start_manager(cluster, name)?;
    wait_connected(colby, name)?;
    until("both modules to have the same nodes and policy", || {
        let (here, there) = (status(node)?, status(colby)?);
        Ok(["nodes", "policy-version"]
            .iter()
            .all(|it| here[it] == there[it]))
    })?;
    check_eq!(contacts(node)?, [0; 0], "contacts of a new node");
    Ok(node)
}

/// One exchange of `app` with `db`, which may take long.
fn client(kind: &str, to: &str) -> String {
    in_zone(APP, &super::client(kind, to, 1000, ALLOWED_MS))
}

/// Counts the datagrams and SYNs for `db` that pass these netfilter hooks.
fn start_counting(node: &Node, hooks: &[&str]) -> TestResult {
    let mut rules = "add table inet first; delete table inet first; add table inet first; add counter inet first n\n".to_owned();
    for hook in hooks {
        rules += &format!(
            "add chain inet first at_{hook} {{ type filter hook {hook} priority 0; }}
            add rule inet first at_{hook} udp dport {DB_PORT} counter name n
            add rule inet first at_{hook} tcp dport {DB_PORT} tcp flags == syn counter name n\n"
        );
    }
    let nft = node.command(&["nft", "-f", "-"]);
    nft.stdin(rules).run()?.ok().map(drop)
}

fn counted(node: &Node) -> Result<String, Failure> {
    let script = "nft list counter inet first n | grep -o 'packets [1-9][0-9]*'";
    Ok(node.sh(script)?.ok()?.stdout)
}

/// Checks that a first exchange succeeds, that its sender held a packet, and that none was lost or denied.
fn first_contact(
    from: &Node,
    to: &Node,
    exchange: impl FnOnce() -> Result<Output, Failure>,
) -> TestResult {
    let (before, marks) = (Counters::of(from)?, [from.kernel_mark(), to.kernel_mark()]);
    start_counting(from, &["output", "forward"])?;
    start_counting(to, &["input"])?;
    let said = exchange()?.ok()?.stdout;
    println!("     {}", said.trim());
    let held = Counters::of(from)?.rise(&before, "out-held")?;
    check!(held > 0, "{} held no packet", from.name);
    // An ICMP error for an early probe may be denied as plaintext, so only the exchange's own packets count.
    let port = format!(":{DB_PORT} ");
    for (node, mark) in [from, to].into_iter().zip(marks) {
        let mut denials = node.kernel_lines_since(mark);
        denials.retain(|line| line.contains("denied") && line.contains(&port));
        check!(denials.is_empty(), "{}: {denials:?}", node.name);
    }
    // A slow key fetch makes TCP repeat its SYN, which would hide the loss of the first.
    until("every first packet to arrive", || {
        Ok(counted(from)? == counted(to)?)
    })
}

fn first_packets(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    check_eq!(contacts(munster)?, [0; 0], "contacts before any packet");
    first_contact(munster, colby, || Ok(munster.sh(&client("udp", COLBY[0]))?))?;
    check_eq!(
        (contacts(munster)?, contacts(colby)?),
        (vec![1], vec![2]),
        "contacts"
    );

    join(cluster, "munster", MUNSTER)?;
    // The new module has to go on fetching.
    let replace = format!(
        "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} && rmmod dsm_next"
    );
    munster.sh(&replace)?.ok()?;
    first_contact(munster, colby, || Ok(munster.sh(&client("tcp", COLBY[1]))?))?;
    let before = Counters::of(munster)?;
    reaches(munster, COLBY)?;
    for name in ["out-held", "resealed"] {
        check_eq!(Counters::of(munster)?.rise(&before, name)?, 0, "{name}");
    }
    Ok(())
}

fn other_zone(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = (cluster.node("colby")?, join(cluster, "munster", MUNSTER)?);
    let mark = colby.kernel_mark();
    let denial = blocked(request(munster, OTHER, "udp", COLBY[1]), || {
        colby.wait_kernel_line(mark, &format!("sscid={OTHER}"))
    })?;
    check!(denial.contains("no-permission"), "{denial}");
    reaches(munster, COLBY)
}

/// The container sends to a service address, so only its node knows the receiver.
fn container(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    let service = format!(
        "{}\nmodprobe br_netfilter\nnft 'table ip box {{ chain in {{ type nat hook prerouting priority -100; ip daddr 172.17.0.1 dnat to {}; }}; }}'",
        super::CONTAINER,
        COLBY[0]
    );
    munster.sh(&service)?.ok()?;
    for (kind, to) in [("udp", "172.17.0.1"), ("tcp", COLBY[0])] {
        join(cluster, "munster", MUNSTER)?;
        let inside = ["nsenter", "--net=/run/netns/box", "sh", "-c"];
        first_contact(munster, colby, || {
            Ok(munster.run(&[&inside[..], &[&client(kind, to)]].concat())?)
        })?;
    }
    munster.sh(super::REMOVE_CONTAINER)?.ok().map(drop)
}

/// The router drops labels, so a first packet waits for the tunnel. Only the node behind NAT can open that.
fn behind_nat(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    let before = contacts(munster)?;
    let limerick = join(cluster, "limerick", LIMERICK)?;
    first_contact(limerick, colby, || {
        Ok(limerick.sh(&client("udp", COLBY[0]))?)
    })?;
    check_eq!(contacts(munster)?, before, "contacts of a third node");
    first_contact(munster, limerick, || {
        Ok(munster.sh(&client("udp", LIMERICK[0]))?)
    })
}

fn rotation(cluster: &mut Cluster) -> TestResult {
    const STOP: &str = "/tmp/stop-rotation";
    let munster = cluster.node("munster")?;
    reaches(munster, COLBY)?;
    let to = at(COLBY[0], DB_PORT);
    let client = format!(
        "exec dsi-traffic udp-client --to {to} --until-file {STOP} --interval-ms 50 --timeout-ms {ALLOWED_MS}"
    );
    let client = munster.spawn("rotation", &["sh", "-c", &in_zone(APP, &client)])?;
    let epoch = status(munster)?["key-epoch"].as_u64().unwrap_or(0);
    // The second one retires the keys that were fetched.
    for _ in 0..2 {
        until("a rotation", || {
            Ok(dsictl(cluster, &["key", "rotate"])?.code == Some(0))
        })?;
    }
    check_eq!(status(munster)?["key-epoch"], epoch + 2, "key epoch");
    reaches(munster, COLBY)?;
    munster.write(STOP, "")?;
    check_eq!(client.join()?, Some(0), "{}", client.output()?);
    let result = client.wait_line("result=ok")?;
    check!(result.ends_with("lost=0"), "{result}");
    Ok(())
}

fn without_server(cluster: &mut Cluster) -> TestResult {
    let (munster, limerick) = (
        cluster.node("munster")?,
        join(cluster, "limerick", LIMERICK)?,
    );
    reaches(munster, COLBY)?;
    let server = &kept(cluster)?.control.ssd;
    stop_manager(cluster, "munster")?;
    server.signal(SIGSTOP)?;
    let without = (|| {
        unload(munster)?;
        load(munster, &[])?;
        start_manager(cluster, "munster")?;
        reaches(munster, COLBY)?;
        let before = Counters::of(limerick)?;
        send_in_vain(limerick, COLBY[0])?;
        until("the held packet to time out", || {
            Ok(Counters::of(limerick)?.rise(&before, "out-no-key")? > 0)
        })
    })();
    server.signal(SIGCONT)?;
    without?;
    // No further packet is needed: the module repeats its request.
    until("the key to arrive", || Ok(contacts(limerick)? == [1]))?;
    reaches(limerick, COLBY)
}

/// A packet that left without a label would count as `outside` at its receiver.
fn overflow(cluster: &mut Cluster) -> TestResult {
    let munster = join(cluster, "munster", MUNSTER)?;
    // Nothing fetches the key from here on.
    stop_manager(cluster, "munster")?;
    let (mark, before) = (cluster.switch.mark(), Counters::of(munster)?);
    let has_left = || {
        let frames = cluster.switch.frames_since(mark)?;
        let mut ports = frames.iter().filter_map(|it| it.ipv4()?.ports());
        Ok::<_, Failure>(ports.any(|(_, to)| to == DB_PORT))
    };
    // Held packets count against their socket's buffer. The module scans all held packets whenever its worker gets the CPU,
    // so the sender has real-time priority.
    let send = format!(
        "chrt --fifo 1 dd if=/dev/zero bs=1 count=5000 >/dev/udp/{}/{DB_PORT}; true",
        COLBY[0]
    );
    let flood = format!(
        "sysctl -qw net.core.wmem_default=16777216 && {}",
        in_zone(APP, &format!("{{ {send}; }}"))
    );
    munster.sh(&flood)?.ok()?;
    let after = Counters::of(munster)?;
    unload(munster)?;
    let overflowed = after.rise(&before, "out-hold-failed")?;
    check!(overflowed > 0, "the queue did not overflow");
    let dropped = after.rise(&before, "out-no-key")?;
    check!(dropped <= overflowed, "the held packets have timed out");
    load(munster, &[])?;
    start_manager(cluster, "munster")?;
    wait_connected(cluster.node("colby")?, "munster")?;
    check!(!has_left()?, "a packet left without its key");
    reaches(munster, COLBY)?;
    until("the capture to show the allowed packets", has_left)
}

fn encrypted(cluster: &mut Cluster) -> TestResult {
    apply(cluster, REQUIRED, "")?;
    let (colby, munster) = (cluster.node("colby")?, join(cluster, "munster", MUNSTER)?);
    let mark = cluster.switch.mark();
    first_contact(munster, colby, || Ok(munster.sh(&client("udp", COLBY[0]))?))?;
    nothing_in_the_clear(cluster, mark)
}

/// The limit moves instead of the number of nodes. This replaces the suite's server, so it comes last.
fn limit_crossed(cluster: &mut Cluster) -> TestResult {
    apply(cluster, REQUIRED, "")?;
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    let limerick = join(cluster, "limerick", LIMERICK)?;
    let start_with_limit = |limit: u32| {
        let set = format!("1c keys_in_advance = {limit}");
        colby.run(&["sed", "-i", &set, SETTINGS])?.ok()?;
        start_ssd(colby)
    };
    kept(cluster)?.control.ssd.stop()?;
    let server = start_with_limit(3)?;
    until("every node to have every key", || {
        Ok(contacts(limerick)?.len() == 2 && contacts(munster)?.len() == 2)
    })?;
    reaches(munster, LIMERICK)?;

    server.stop()?;
    let _server = start_with_limit(2)?;
    for name in ["colby", "munster", "limerick"] {
        wait_connected(colby, name)?;
    }
    // This returns when the modules have the new node map, and so fetch keys again.
    dsictl(
        cluster,
        &["net", "accept", "10.99.0.0/24", "--timeout", "170s"],
    )?
    .ok()?;
    check_eq!(contacts(munster)?.len(), 2, "keys kept past the limit");
    // This key arrived while munster still fetched keys, so one packet is held until the module has checked the path.
    reaches(munster, LIMERICK)?;
    // The existing pairs are contacts, so they get the next keys too.
    let epoch = status(munster)?["key-epoch"].as_u64().unwrap_or(0);
    until("a rotation", || {
        Ok(dsictl(cluster, &["key", "rotate"])?.code == Some(0))
    })?;
    check_eq!(status(munster)?["key-epoch"], epoch + 1, "key epoch");
    let before = Counters::of(munster)?;
    reaches(munster, LIMERICK)?;
    let held = Counters::of(munster)?.rise(&before, "out-held")?;
    check_eq!(held, 0, "packets held for an existing pair");
    // A new node starts without contacts.
    let munster = join(cluster, "munster", MUNSTER)?;
    first_contact(munster, colby, || Ok(munster.sh(&client("udp", COLBY[0]))?))
}
