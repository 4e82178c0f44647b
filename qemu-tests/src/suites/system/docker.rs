//! Tests that Docker's networks change no verdict, over IPv4 and IPv6.
//!
//! munster and colby are full Debian machines with Docker, and gateway is outside the cluster. munster uses Docker's
//! userland proxy, which is the default, and colby does not. The zone db serves on each machine, and in a container on
//! each. The policy and the machines' scripts are in `qemu-tests/guest/docker`.

pub(super) mod clients;

use super::services::denials;
use crate::support::deployment::{PORT, wait_connected};
use crate::support::machines::{COLBY, MUNSTER, Processes, apply, in_parallel, provisioning};
use crate::support::policies::until;
use crate::support::traffic::{V4, V6};
use dsi_harness::cluster::{Cluster, NodeSpec, address6};
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

use clients::Client::{Container, Outside, Zone};
use clients::{Client, DENIED_MS};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "docker",
    proves: "Docker's networks change no verdict, also in the tunnel and behind a closed perimeter and firewalld",
    nodes: &[MUNSTER, COLBY, NodeSpec::new("gateway")],
    needs: &[Need::Packages, Need::Machine],
    setup,
    tests: tests! {
        "cgroup-parent-and-user-select-the-zone-ok" => |c| audited(c, zones),
        "container-networks-are-not-in-the-node-map-ok" => |c| audited(c, node_map),
        "names-under-a-policy-that-forbids-nothing-ok" => names_without_rules,
        "names-without-a-rule-denied-with-a-rule-ok" => |c| audited(c, names),
        "same-network-another-zone-denied-app-ok" => |c| audited(c, same_network),
        "container-to-its-host-another-zone-denied-app-ok" => |c| audited(c, own_host),
        "masquerading-another-zone-denied-app-ok" => |c| audited(c, masquerading),
        "published-port-from-the-other-node-another-zone-denied-app-ok" => |c| audited(c, published),
        "published-port-from-the-host-another-zone-denied-app-ok" => |c| audited(c, from_the_host),
        "hairpin-another-zone-denied-app-ok" => |c| audited(c, hairpin),
        "userland-proxy-another-zone-denied-app-ok" => |c| audited(c, userland_proxy),
        "outside-without-a-rule-denied-with-a-rule-ok" => |c| audited(c, outside),
        "required-encryption-another-zone-denied-app-ok" => |c| is_encrypted(c),
        "perimeter-with-docker-non-member-denied-rule-ok" => perimeter,
        "perimeter-with-firewalld-non-member-denied-rule-ok" => firewalld,
        "perimeter-after-a-firewalld-reload-non-member-denied-rule-ok" => reload,
        "tunnel-through-firewalld-another-zone-denied-app-ok" => tunnel_through_firewalld,
    },
};

const POLICY: &str = include_str!("../../../guest/docker/policy.xml");
const INSTALL: &str = include_str!("../../../guest/docker/install.sh");
const CONTAINERS: &str = include_str!("../../../guest/docker/containers.sh");
const FIREWALLD: &str = include_str!("../../../guest/docker/firewalld.sh");
const RELOAD: &str = include_str!("../../../guest/docker/reload.sh");

const DEFAULT: &str = "2";
const APP: &str = "10";
const INTRUDER: &str = "11";
const DB: &str = "20";

/// The port that rules name.
const RULED: u16 = 5432;
/// A port of db that no rule names.
const UNRULED: u16 = 5433;
/// Where Docker publishes these two.
const PUBLISHED: [u16; 2] = [8432, 8433];
/// The addresses of the container db, on either machine.
const DB_CONTAINER: [&str; 2] = ["172.18.1.1", "fd00:18::1:1"];

/// Edits of the policy: a text and its replacement.
type Edit<'a> = (&'a str, &'a str);
const CLOSED: Edit<'_> = ("<DSP ", "<DSP perimeter=\"closed\" ");

/// munster, colby and gateway.
fn machines(cluster: &Cluster) -> Result<[&Node; 3], Failure> {
    let node = |name| cluster.node(name);
    Ok([node("munster")?, node("colby")?, node("gateway")?])
}

/// A port on both addresses of a machine.
fn at(node: &Node, port: u16) -> [String; 2] {
    [V4, V6].map(|family| family.at(node, port))
}

fn db_container() -> [String; 2] {
    let [v4, v6] = DB_CONTAINER;
    [format!("{v4}:{RULED}"), format!("[{v6}]:{RULED}")]
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    for node in [munster, colby] {
        node.write("/root/install.sh", INSTALL)?;
        node.write("/root/containers.sh", CONTAINERS)?;
    }
    let install = |proxy| format!("{}\nsh -e /root/install.sh {proxy}", provisioning(""));
    in_parallel(&[(munster, &install(true)), (colby, &install(false))])?;

    let server = V4.at(munster, PORT);
    let init = ["dsictl", "cluster", "init", "shop", "--server", &server];
    munster.run(&init)?.ok()?;
    munster.run(&["systemctl", "start", "ssd"])?.ok()?;
    for node in [munster, colby] {
        // Without `--address`, so that the manager must tell Docker's addresses from the node's.
        let token = munster.run(&["dsictl", "node", "join-token", &node.name])?;
        node.write_mode("/root/join.token", token.ok()?.stdout, 0o600)?;
        node.sh("smd join --token-file /root/join.token && systemctl restart smd")?
            .ok()?;
        wait_connected(munster, &node.name)?;
    }
    enforce(cluster, &[])?;

    let mut servers = Vec::new();
    for mode in ["tcp-server", "udp-server"] {
        for port in [RULED, UNRULED] {
            let argv = ["dsi-traffic", mode, "--bind", &format!("[::]:{port}")];
            servers.push(gateway.spawn(mode, &argv)?);
        }
    }
    let start = "sh -e /root/containers.sh db app intruder";
    let started = in_parallel(&[
        (munster, &format!("{start} app0 intruder0")),
        (colby, start),
    ]);
    cluster.kept = Some(Box::new(servers));
    started
}

/// Applies the suite's policy with these edits.
fn enforce(cluster: &Cluster, edits: &[Edit<'_>]) -> TestResult {
    let mut policy = POLICY.to_owned();
    for (old, new) in edits {
        check!(policy.contains(old), "the policy has no '{old}'");
        policy = policy.replace(old, new);
    }
    let munster = cluster.node("munster")?;
    munster.write("/root/policy.xml", policy)?;
    apply(munster, "/root/policy.xml").map(drop)
}

/// Runs a test under an edited policy.
fn under(
    cluster: &Cluster,
    edits: &[Edit<'_>],
    test: impl FnOnce(&Cluster) -> TestResult,
) -> TestResult {
    enforce(cluster, edits)?;
    let result = test(cluster);
    result.and(enforce(cluster, &[]))
}

/// Runs a test, which also fails if anything is denied meanwhile, except to the intruder or on the port without a rule.
fn audited(cluster: &Cluster, test: impl FnOnce(&Cluster) -> TestResult) -> TestResult {
    let marks = cluster.console_marks();
    test(cluster)?;
    let (intruder, port) = (format!(" sscid={INTRUDER} "), format!(":{UNRULED} "));
    denials::only(cluster, &marks, &[&[&intruder], &[&port]])
}

/// The clients of app and of the intruder in a machine's network `shop`.
fn containers(node: &Node) -> [Client<'_>; 2] {
    ["app", "intruder"].map(|name| Container(node, name))
}

/// The same on the machine itself.
fn processes(node: &Node) -> [Client<'_>; 2] {
    [APP, INTRUDER].map(|zone| Zone(node, zone))
}

/// app reaches db at these addresses, and db's node denies the intruder.
fn only_app([app, intruder]: [Client<'_>; 2], addresses: &[String], node: &Node) -> TestResult {
    app.reaches(addresses)?;
    intruder.is_denied(addresses, node, [INTRUDER, DB])
}

fn zones(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    for node in [munster, colby] {
        let zones = Processes::of(node)?.zones("db.slice");
        check_eq!(zones, [20], "db.slice of {}", node.name);
    }
    let [to, _] = db_container();
    let exec = |name| {
        colby.sh(&format!(
            "docker exec {name} dsi-traffic tcp-client --to {to} --timeout-ms 60000"
        ))
    };
    exec("app")?.says("result=ok")?;
    let mark = colby.kernel_mark();
    exec("intruder")?.says_not("result=ok")?;
    denials::denied(colby, mark, INTRUDER, DB).map(drop)
}

fn node_map(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    for node in [munster, colby] {
        let list = ["dsictl", "--json", "node", "address", "ls", &node.name];
        let listed = munster.poll(&list, &address6(node.index).to_string())?;
        let mut listed = listed.says(&node.ip.to_string())?;
        for private in ["172.17.", "172.18.", "fd00:17:", "fd00:18:"] {
            node.run(&["ip", "address"])?.says(private)?;
            listed = listed.says_not(private)?;
        }
    }
    Ok(())
}

/// Docker's resolver gives a client both addresses of db.
fn resolves(client: Client<'_>) -> TestResult {
    let [v4, v6] = DB_CONTAINER;
    client.sh("nslookup db.")?.says(v4)?.says(v6).map(drop)
}

fn names_without_rules(cluster: &mut Cluster) -> TestResult {
    let open = [("default=\"deny\"", "default=\"allow\"")];
    under(cluster, &open, |cluster| {
        let (munster, marks) = (cluster.node("munster")?, cluster.console_marks());
        resolves(Container(munster, "intruder"))?;
        denials::only(cluster, &marks, &[])
    })
}

fn names(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let [app, intruder] = containers(munster);
    resolves(app)?;
    app.reaches(&[format!("db:{RULED}")])?;
    let mark = munster.kernel_mark();
    intruder.sh("nslookup db.")?.says_not(DB_CONTAINER[0])?;
    denials::denied(munster, mark, INTRUDER, DEFAULT).map(drop)
}

fn same_network(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    only_app(containers(munster), &db_container(), munster)?;
    only_app(containers(colby), &db_container(), colby)
}

fn own_host(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let bridge = [
        format!("172.18.0.1:{RULED}"),
        format!("[fd00:18::1]:{RULED}"),
    ];
    only_app(containers(munster), &bridge, munster)?;
    only_app(processes(munster), &db_container(), munster)
}

fn masquerading(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    let on_docker0 = ["app0", "intruder0"].map(|name| Container(munster, name));
    only_app(containers(munster), &at(colby, RULED), colby)?;
    only_app(on_docker0, &at(colby, RULED), colby)?;
    Container(munster, "app").is_denied(&at(colby, UNRULED), colby, [APP, DB])
}

/// From a process, and from a container, whose packets both nodes translate.
fn published(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    only_app(processes(munster), &at(colby, PUBLISHED[0]), colby)?;
    only_app(containers(colby), &at(munster, PUBLISHED[0]), munster)
}

fn from_the_host(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    for node in [munster, colby] {
        only_app(processes(node), &at(node, PUBLISHED[0]), node)?;
    }
    let loopback = [format!("127.0.0.1:{}", PUBLISHED[0])];
    only_app(processes(colby), &loopback, colby)
}

fn hairpin(cluster: &Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    only_app(containers(colby), &at(colby, PUBLISHED[0]), colby)
}

/// docker-proxy serves loopback and hairpin connections. The manager's scan moves it into the zone of db's container.
fn userland_proxy(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let port = PUBLISHED[0];
    // The proxy answers datagrams from the bridge's address, whichever one the client has used.
    let [hairpin, loopback] = ["172.18.0.1", "127.0.0.1"].map(|host| [format!("{host}:{port}")]);
    let [app, intruder] = containers(munster);
    until("the proxies to enter the zone", || {
        let listing = "test $(dsictl ps | grep -c docker-proxy) = $(pgrep -c docker-proxy)";
        Ok(munster.sh(listing)?.code == Some(0))
    })?;
    app.reaches(&hairpin)?;
    Zone(munster, APP).reaches(&loopback)?;
    intruder.is_denied(&hairpin, munster, [INTRUDER, DB])
}

fn outside(cluster: &Cluster) -> TestResult {
    let [munster, _, gateway] = machines(cluster)?;
    let [app, intruder] = containers(munster);
    app.reaches(&at(gateway, RULED))?;
    app.is_denied(&at(gateway, UNRULED), munster, [APP, "outside"])?;
    intruder.is_denied(&at(gateway, RULED), munster, [INTRUDER, "outside"])?;
    Outside(gateway).reaches(&at(munster, PUBLISHED[0]))
}

/// The packets on the wire since a mark from or to one of db's ports.
fn in_the_clear(cluster: &Cluster, mark: u64) -> Result<usize, Failure> {
    let frames = cluster.switch.frames_since(mark)?;
    let ports = frames.iter().filter_map(|frame| match frame.ipv4() {
        Some(packet) => packet.ports(),
        None => frame.ipv6()?.ports(),
    });
    let is_dbs = |port| port == RULED || port == PUBLISHED[0];
    Ok(ports.filter(|(a, b)| is_dbs(*a) || is_dbs(*b)).count())
}

/// Masquerading and published ports work between the nodes, and the wire shows none of app's packets.
fn is_encrypted(cluster: &Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    let paths = [
        (containers(munster), at(colby, RULED), colby),
        (processes(munster), at(colby, PUBLISHED[0]), colby),
        (containers(colby), at(munster, PUBLISHED[0]), munster),
    ];
    let mark = cluster.switch.mark();
    for ([app, _], addresses, _) in &paths {
        app.wait_for(addresses)?;
    }
    audited(cluster, |cluster| {
        for (clients, addresses, node) in &paths {
            only_app(*clients, addresses, node)?;
        }
        check_eq!(in_the_clear(cluster, mark)?, 0, "packets in the clear");
        hairpin(cluster)?;
        Container(munster, "app").reaches(&at(gateway, RULED))?;
        check!(
            in_the_clear(cluster, mark)? > 0,
            "the capture lacks the traffic with outside"
        );
        Ok(())
    })
}

/// The packets that a node's perimeter has dropped.
fn dropped(node: &Node) -> Result<u64, Failure> {
    let listed = node.sh("nft --json list counter inet dsi refused")?.ok()?;
    let json: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
    let packets = json["nftables"][1]["counter"]["packets"].as_u64();
    packets.ok_or_else(|| Failure::new(listed.describe()))
}

/// The perimeter drops a non-member's packets to a published port without a rule, and Docker's rules still apply.
fn is_closed(cluster: &Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    for node in [munster, colby] {
        node.poll(&["nft", "list", "table", "inet", "dsi"], "\"refused\" drop")?;
        Outside(gateway).wait_for(&at(node, PUBLISHED[0]))?;
    }
    Container(munster, "app").wait_for(&at(colby, RULED))?;
    for to in at(colby, PUBLISHED[1]) {
        let before = dropped(colby)?;
        Outside(gateway)
            .send("tcp", &to, DENIED_MS)?
            .says("result=timeout")?;
        until("the perimeter to count", || Ok(dropped(colby)? > before))?;
    }
    // Docker isolates its networks from each other, although the policy allows this.
    Container(munster, "app0")
        .send("tcp", &db_container()[0], DENIED_MS)?
        .says("result=timeout")?;
    audited(cluster, |cluster| {
        resolves(Container(colby, "app"))?;
        only_app(containers(colby), &db_container(), colby)?;
        only_app(containers(munster), &at(colby, RULED), colby)?;
        published(cluster)?;
        hairpin(cluster)?;
        outside(cluster)
    })
}

fn perimeter(cluster: &mut Cluster) -> TestResult {
    under(cluster, &[CLOSED], is_closed)
}

/// firewalld rejects a port that the policy allows, and the rest works as without it.
fn is_closed_with_firewalld(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    is_closed(cluster)?;
    let mark = colby.kernel_mark();
    for to in at(colby, UNRULED) {
        let rejected = Container(munster, "app").send("tcp", &to, DENIED_MS)?;
        rejected.says("answered=0")?;
    }
    let denials = denials::since(colby, mark);
    check!(denials.is_empty(), "firewalld let it pass: {denials:?}");
    Ok(())
}

fn firewalld(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    under(cluster, &[CLOSED], |cluster| {
        in_parallel(&[(munster, FIREWALLD), (colby, FIREWALLD)])?;
        // A new connection to the server must pass too.
        colby.run(&["systemctl", "restart", "smd"])?.ok()?;
        wait_connected(munster, "colby")?;
        is_closed_with_firewalld(cluster)
    })
}

fn reload(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    under(cluster, &[CLOSED], |cluster| {
        in_parallel(&[(munster, RELOAD), (colby, RELOAD)])?;
        is_closed_with_firewalld(cluster)
    })
}

fn tunnel_through_firewalld(cluster: &mut Cluster) -> TestResult {
    under(cluster, &[CLOSED], is_encrypted)
}
