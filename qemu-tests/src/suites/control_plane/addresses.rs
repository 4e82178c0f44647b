//! Tests that the node map follows the nodes' addresses, and that an address outside the map bypasses no deny. On every
//! address, `app` must reach `db` and `other` must not.
//!
//! `colby` runs the server and joins with twelve addresses, so its further ones reach the module as networks. `munster`
//! joins with the defaults.

use serde_json::Value;

use dsi_harness::cluster::{Cluster, NodeSpec, address6};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_MODULE;
use dsi_harness::node::{CommandOn, Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

use super::names::replace_module;
use crate::support::deployment::{Control, Families, insmod, start_smd};
use crate::support::enrol::in_zone;
use crate::support::policies::{self, Counters, until};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "addresses",
    proves: "the node map follows the nodes' addresses, and no address bypasses a deny",
    nodes: &[NodeSpec::new("colby"), NodeSpec::new("munster")],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests![
        "twelve-addresses-at-join-app-ok-other-denied" => twelve,
        "added-address-app-ok-other-denied" => added,
        "devices-and-temporary-addresses-app-ok-other-denied" => devices,
        "floating-address-follows-keepalived-app-ok-other-denied" => floating,
        "container-bridge-stays-private-app-ok-other-denied" => private,
        "routed-prefix-app-ok-other-denied" => routed,
        "reloaded-module-gets-networks-back-app-ok-other-denied" => reloaded,
        "taken-named-and-foreign-addresses-refused-added-ok" => refusals,
        "unaccepted-address-denied-accepted-ok" => unaccepted,
        "second-subnet-is-not-learned-denied-accepted-and-encrypted-ok" => second_subnet,
        "link-local-address-of-a-node-denied-of-another-machine-ok" => on_link,
        "quarantined-node-denied-at-all-its-addresses-restored-ok" => quarantined,
        "renumbering-by-dhcp-app-ok-other-denied" => renumbered,
        // This comes last, because munster is no node afterwards.
        "removed-node-denied-unblocked-ok" => removed,
    ],
};

const APP: &str = "10";
const DB: &str = "20";
const OTHER: &str = "30";
const MANAGEMENT: &str = "1";
const SIGHUP: i32 = 1;
const SIGCONT: i32 = 18;
const SIGSTOP: i32 = 19;

const RULES: &str = "<allow from='app' to='db' tcp='5432'/><allow from='default outside' to='default'/>\
    <allow from='default' to='outside'/><allow from='app' to='10.77.0.53 fd77::53' udp='53'/>";

struct Kept {
    control: Control,
    servers: [Process; 2],
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    Ok(&policies::kept::<Kept>(cluster)?.control)
}

fn nodes(cluster: &Cluster) -> Result<(&Node, &Node), Failure> {
    Ok((cluster.node("colby")?, cluster.node("munster")?))
}

fn sh(node: &Node, script: &str) -> Result<Output, Failure> {
    node.run(&["sh", "-ec", script])?.ok()
}

fn dsictl(cluster: &Cluster, arguments: &str) -> Result<Output, Failure> {
    let arguments: Vec<_> = arguments.split(' ').collect();
    control(cluster)?.dsictl(cluster, &arguments)?.ok()
}

fn apply(cluster: &Cluster, default: &str, rules: &str) -> TestResult {
    let settings = format!("mode='enforcing' default='{default}' encryption='optional'");
    apply_with(cluster, &settings, rules)
}

fn apply_with(cluster: &Cluster, settings: &str, rules: &str) -> TestResult {
    let policy = format!(
        "<DSP xmlns='urn:dsi:dsp:1' {settings} unload='permit' files='open'><zone name='app' ScID='{APP}'/>\
         <zone name='db' ScID='{DB}'/><zone name='other' ScID='{OTHER}'/>{rules}</DSP>"
    );
    cluster.node("colby")?.write("/root/policy.xml", policy)?;
    control(cluster)?
        .apply(cluster, "/root/policy.xml")
        .map(drop)
}

/// Starts `db`'s echo server. `prefix` is the command that runs it.
fn serve(node: &Node, prefix: &[&str]) -> Result<Process, Failure> {
    let listen = "TCP6-LISTEN:5432,ipv6only=0,reuseaddr,fork";
    let command = ["dsictl", "run", "--scid", DB, "--", "socat", listen, "PIPE"];
    let server = node.spawn("db", &[prefix, &command].concat())?;
    node.poll(&[prefix, &["ss", "-lnt"]].concat(), ":5432")?;
    Ok(server)
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    insmod(colby, &[])?;
    insmod(munster, &[])?;
    let mut control = Control::start(cluster, "colby", &[], Families::Found)?;
    let token = control.dsictl(cluster, &["node", "join-token", "colby"])?;
    colby.write_mode("/root/join.token", token.ok()?.stdout, 0o600)?;
    let script = format!(
        "for n in $(seq 21 30); do ip address add 10.77.0.$n/24 dev eth0; more=\"$more --address 10.77.0.$n\"; done
         smd join --token-file /root/join.token --address {} --address {} $more",
        colby.ip,
        address6(colby.index)
    );
    sh(colby, &script)?;
    control.smd.push(("colby".into(), start_smd(colby)?));
    control.join(cluster, "munster", 2)?;
    control.wait_connected(cluster, "colby")?;
    let servers = [serve(colby, &[])?, serve(munster, &[])?];
    cluster.kept = Some(Box::new(Kept { control, servers }));
    apply(cluster, "deny", RULES)
}

/// A connection to `db`.
#[derive(Clone, Copy)]
struct Path<'a> {
    client: &'a Node,
    /// The command that runs the client.
    prefix: &'a [&'a str],
    source: Option<&'a str>,
    server: &'a Node,
    address: &'a str,
}

fn path<'a>(client: &'a Node, server: &'a Node, address: &'a str) -> Path<'a> {
    Path {
        client,
        prefix: &[],
        source: None,
        server,
        address,
    }
}

impl<'a> Path<'a> {
    /// A client that sends a line and prints the answer.
    fn client(self, zone: &str, connect_timeout: u32) -> CommandOn<'a> {
        let host = |address: &str| match address.contains(':') {
            true => format!("[{address}]"),
            false => address.to_owned(),
        };
        let bind = self.source.map(|it| format!(",bind={}", host(it)));
        let (to, bind) = (host(self.address), bind.unwrap_or_default());
        let socat = format!(
            "exec socat -t170 - 'TCP:{to}:5432,connect-timeout={connect_timeout}{bind}' <<END\nechoed\nEND"
        );
        let script = in_zone(zone, &socat);
        self.client
            .command(&[self.prefix, &["sh", "-c", &script]].concat())
    }

    /// Waits until the zone gets an answer. The address may be on its way to the nodes, so the timeout starts short.
    fn allows(self, zone: &str) -> TestResult {
        let mut timeout = 1;
        until(&format!("zone {zone} to reach {}", self.address), || {
            timeout = 32.min(2 * timeout);
            Ok(self.client(zone, timeout).run()?.stdout == "echoed\n")
        })
    }

    /// The zone never gets an answer, and one of the two kernels counts a denial for this reason.
    fn denies(self, zone: &str, reason: &str) -> TestResult {
        let counter = format!("refused-{reason}");
        let count = || {
            let of = |node| Counters::of(node)?.value(&counter);
            Ok::<_, Failure>(of(self.server)? + of(self.client)?)
        };
        let before = count()?;
        let start = || self.client(zone, 170).spawn("denied");
        let mut client = start()?;
        until(&format!("{counter} on {}", self.address), || {
            let is_counted = count()? > before;
            // It exits if its own node denies it, or if an address is not usable yet.
            if !client.is_running()? {
                check!(
                    client.join()? != Some(0),
                    "zone {zone} reached {}",
                    self.address
                );
                if !is_counted {
                    client = start()?;
                }
            }
            Ok(is_counted)
        })?;
        check!(
            !client.output()?.contains("echoed"),
            "zone {zone} reached {}",
            self.address
        );
        Ok(())
    }

    /// Under [`RULES`], only a verified label lets `app` in.
    fn is_labelled(self) -> TestResult {
        self.allows(APP)?;
        self.denies(OTHER, "no-permission")
    }
}

/// What `dsictl node address ls` lists.
fn listed(cluster: &Cluster, node: &str) -> Result<Vec<Value>, Failure> {
    let output = dsictl(cluster, &format!("--json node address ls {node}"))?;
    let json: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    let addresses = json["addresses"].as_array().cloned();
    addresses.ok_or_else(|| Failure::new(output.describe()))
}

/// Waits until all these addresses of a node are in this state, or `absent`.
fn wait_state(cluster: &Cluster, node: &str, addresses: &[&str], state: &str) -> TestResult {
    until(&format!("{addresses:?} of {node} to be {state}"), || {
        let all = listed(cluster, node)?;
        Ok(addresses.iter().all(|address| {
            let entry = all.iter().find(|entry| entry["address"] == *address);
            entry.map_or(state == "absent", |entry| entry["state"] == state)
        }))
    })
}

/// Adds or deletes addresses of `eth0`, in a /24 or a /64.
fn change(node: &Node, verb: &str, addresses: &[&str]) -> TestResult {
    let command = |address: &&str| {
        let length = if address.contains(':') { 64 } else { 24 };
        format!("ip address {verb} {address}/{length} dev eth0\n")
    };
    sh(node, &addresses.iter().map(command).collect::<String>()).map(drop)
}

/// Replaces a manager's configuration, and makes it reload.
fn configure(cluster: &Cluster, name: &str, settings: &str) -> TestResult {
    cluster
        .node(name)?
        .write("/var/lib/dsi/node/smd.toml", settings)?;
    manager(cluster, name)?.signal(SIGHUP)
}

fn manager<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Process, Failure> {
    let found = control(cluster)?.smd.iter().find(|(of, _)| of == name);
    let found = found.map(|(_, process)| process);
    found.ok_or_else(|| Failure::new(format!("{name} has no manager")))
}

fn twelve(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    check_eq!(listed(cluster, "colby")?.len(), 12, "colby's addresses");
    dsictl(cluster, "phase set activation --node munster")?;
    munster
        .run(&["dsictl", "status", "--local"])?
        .says("activation")?;
    dsictl(cluster, "phase set execution --node munster")?;
    path(munster, colby, "10.77.0.30").is_labelled()?;
    path(colby, munster, &address6(munster.index).to_string()).is_labelled()
}

fn added(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let addresses = ["10.77.0.40", "fd77::40"];
    // An ordinary address can move once its node has given it up.
    for (client, server) in [(munster, colby), (colby, munster)] {
        change(server, "add", &addresses)?;
        sh(client, "ip neigh flush all")?;
        for address in addresses {
            path(client, server, address).is_labelled()?;
        }
        change(server, "del", &addresses)?;
        wait_state(cluster, &server.name, &addresses, "absent")?;
    }
    Ok(())
}

fn devices(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let script = "ip address add 10.77.0.41/32 dev lo
        ip link add link eth0 name eth0.7 up type vlan id 7
        ip address add fd77::42/128 dev eth0.7 nodad preferred_lft 0
        echo 2 >/proc/sys/net/ipv6/conf/eth0/use_tempaddr
        ip address add fd77::43/64 dev eth0 mngtmpaddr
        ip -6 -o address show dev eth0 temporary | awk '{print $4}' | cut -d/ -f1";
    let temporary = sh(munster, script)?.stdout.trim().to_owned();
    let addresses = ["10.77.0.41", "fd77::42", &temporary];
    wait_state(cluster, "munster", &addresses, "active")?;
    path(colby, munster, "10.77.0.41").is_labelled()?;
    let to = address6(colby.index).to_string();
    let source = Some(temporary.as_str());
    Path {
        source,
        ..path(munster, colby, &to)
    }
    .is_labelled()?;

    configure(cluster, "munster", "exclude_interfaces = ['eth0.*']")?;
    wait_state(cluster, "munster", &["fd77::42"], "absent")?;
    let script = "ip address del 10.77.0.41/32 dev lo; ip link del eth0.7; ip address del fd77::43/64 dev eth0";
    sh(munster, script)?;
    wait_state(cluster, "munster", &addresses, "absent")
}

fn keepalived(node: &Node, priority: u8) -> Result<Process, Failure> {
    let instance = |family, address| {
        format!(
            "vrrp_instance v{family} {{\n interface eth0\n virtual_router_id {family}\n priority {priority}\n \
             advert_int 0.5\n virtual_ipaddress {{\n {address}\n }}\n}}\n"
        )
    };
    let global = "global_defs {\n vrrp_version 3\n}\n";
    let instances = [instance(4, "10.77.0.100"), instance(6, "fd77::100")];
    node.write(
        "/root/keepalived.conf",
        global.to_owned() + &instances.concat(),
    )?;
    let command = ["keepalived", "--dont-fork", "--log-console", "--vrrp"];
    node.spawn(
        "keepalived",
        &[&command[..], &["-f", "/root/keepalived.conf"]].concat(),
    )
}

fn floating(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let addresses = ["10.77.0.100", "fd77::100"];
    let served_by = |server: &Node, client: &Node| {
        wait_state(cluster, &server.name, &addresses, "active")?;
        wait_state(cluster, &client.name, &addresses, "absent")?;
        let check = |address| path(client, server, address).is_labelled();
        addresses.into_iter().try_for_each(check)
    };
    dsictl(cluster, "net float 10.77.0.100 fd77::100")?;
    let backup = keepalived(colby, 100)?;
    served_by(colby, munster)?;
    let master = keepalived(munster, 200)?;
    served_by(munster, colby)?;
    dsictl(cluster, "net show")?.says("munster")?;

    // A node that has crashed never reports that it has lost the addresses.
    let frozen = manager(cluster, "munster")?.pid().to_string();
    sh(munster, &format!("kill -STOP {frozen}"))?;
    let moved = master
        .stop()
        .and_then(|_| wait_state(cluster, "munster", &addresses, "standby"));
    sh(munster, &format!("kill -CONT {frozen}"))?;
    moved?;
    served_by(colby, munster)?;
    backup.stop()?;
    dsictl(cluster, "net unfloat 10.77.0.100 fd77::100").map(drop)
}

const IN_BOX: &[&str] = &["ip", "netns", "exec", "box"];

/// Creates a container on a bridge like Docker's.
fn container(node: &Node) -> TestResult {
    let script = "test ! -e /run/netns/box || exit 0
        ip netns add box
        ip link add docker0 up type bridge
        ip link add veth0 master docker0 up type veth peer name eth0 netns box
        ip address add 172.17.0.1/16 dev docker0
        ip address add fd17::1/64 dev docker0 nodad
        ip -n box address add 172.17.0.2/16 dev eth0
        ip -n box address add fd17::2/64 dev eth0 nodad
        ip -n box link set eth0 up";
    sh(node, script).map(drop)
}

fn container_is_labelled(node: &Node) -> TestResult {
    let check = |address| {
        Path {
            prefix: IN_BOX,
            ..path(node, node, address)
        }
        .is_labelled()
    };
    ["172.17.0.1", "fd17::1"].into_iter().try_for_each(check)
}

fn private(cluster: &mut Cluster) -> TestResult {
    for (node, marker) in cluster.nodes().iter().zip(["10.77.0.44", "10.77.0.45"]) {
        container(node)?;
        container_is_labelled(node)?;
        // The report that has this address is newer than the bridge.
        change(node, "add", &[marker])?;
        wait_state(cluster, &node.name, &[marker], "active")?;
        wait_state(cluster, &node.name, &["172.17.0.1", "fd17::1"], "absent")?;
    }
    dsictl(cluster, "status")?.says_not("REFUSED").map(drop)
}

fn routed(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let script = "ip netns add pod
        ip link add pod0 up type veth peer name eth0 netns pod
        ip address add 10.244.1.1/24 dev pod0
        ip address add fd44:1::1/64 dev pod0 nodad
        ip -n pod address add 10.244.1.2/24 dev eth0
        ip -n pod address add fd44:1::2/64 dev eth0 nodad
        ip -n pod link set eth0 up
        ip -n pod route add default via 10.244.1.1
        ip -n pod route add default via fd44:1::1
        echo 1 >/proc/sys/net/ipv4/ip_forward
        echo 1 >/proc/sys/net/ipv6/conf/all/forwarding";
    sh(colby, script)?;
    let (v4, v6) = (colby.ip, address6(colby.index));
    sh(
        munster,
        &format!("ip route add 10.244.1.0/24 via {v4}; ip route add fd44:1::/64 via {v6}"),
    )?;
    let _server = serve(colby, &["ip", "netns", "exec", "pod"])?;
    path(munster, colby, "10.244.1.2").denies(APP, "no-permission")?;

    configure(
        cluster,
        "colby",
        "routed_networks = ['10.244.1.0/24', 'fd44:1::/64']",
    )?;
    wait_state(
        cluster,
        "colby",
        &["10.244.1.0/24", "fd44:1::/64"],
        "refused",
    )?;
    dsictl(cluster, "net accept 10.244.0.0/16 fd44::/16")?;
    path(munster, colby, "10.244.1.2").is_labelled()?;
    path(munster, colby, "fd44:1::2").is_labelled()
}

fn reloaded(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    container(munster)?;
    container_is_labelled(munster)?;
    sh(munster, &format!("rmmod dsm; insmod {GUEST_MODULE}"))?;
    munster.poll(&["dsictl", "status", "--local"], "enforcing")?;
    path(munster, colby, "10.77.0.30").is_labelled()?;
    // The server has lost its zone with the module.
    policies::kept::<Kept>(cluster)?.servers[1].stop()?;
    let server = serve(munster, &[])?;
    container_is_labelled(munster)?;
    if let Some(kept) = cluster
        .kept
        .as_mut()
        .and_then(|it| it.downcast_mut::<Kept>())
    {
        kept.servers[1] = server;
    }
    Ok(())
}

fn refusals(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let attempts = [
        (["10.77.0.30", "fd77::30"], "refused", "address-taken"),
        (["10.77.0.53", "fd77::53"], "refused", "address-in-rule"),
        (["10.98.0.2", "fd98::2"], "unlisted", "address-not-accepted"),
    ];
    change(colby, "add", &["fd77::30"])?;
    wait_state(cluster, "colby", &["fd77::30"], "active")?;
    let tail = [
        "dsictl", "--json", "audit", "tail", "--alarms", "--replay", "100",
    ];
    let alarms = colby.spawn("alarms", &tail)?;
    for (addresses, state, reason) in attempts {
        change(munster, "add", &addresses)?;
        wait_state(cluster, "munster", &addresses, state)?;
        let status = dsictl(cluster, "status")?;
        let [v4, v6] = addresses.map(|it| format!("munster: ADDRESS REFUSED: {it}"));
        status.says(&v4)?.says(&v6)?;
        until(&format!("the alarms {reason}"), || {
            let output = alarms.output()?;
            let raised = |it: &str| {
                output
                    .lines()
                    .any(|line| line.contains(reason) && line.contains(it))
            };
            Ok(addresses.into_iter().all(raised))
        })?;
    }
    wait_state(cluster, "colby", &attempts[0].0, "active")?;
    change(munster, "del", &attempts[0].0)?;

    dsictl(cluster, "node address add munster 10.77.0.53 fd77::53")?;
    for address in attempts[1].0 {
        path(colby, munster, address).is_labelled()?;
    }
    change(munster, "del", &[attempts[1].0, attempts[2].0].concat())?;
    dsictl(cluster, "node address remove munster 10.77.0.53 fd77::53")?;
    wait_state(
        cluster,
        "munster",
        &attempts.map(|it| it.0).concat(),
        "absent",
    )?;
    dsictl(cluster, "status")?.says_not("REFUSED").map(drop)
}

fn unaccepted(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let (servers, clients) = (["10.99.0.1", "fd99::1"], ["10.99.0.2", "fd99::2"]);
    change(colby, "add", &servers)?;
    change(munster, "add", &clients)?;
    wait_state(cluster, "colby", &servers, "unlisted")?;
    wait_state(cluster, "munster", &clients, "unlisted")?;
    let ends = |node: &Node| [node.ip.to_string(), address6(node.index).to_string()];
    let (known_servers, known_clients) = (ends(colby), ends(munster));
    let between = |source, address| Path {
        source: Some(source),
        ..path(munster, colby, address)
    };
    let to_unlisted = [0, 1].map(|n| between(known_clients[n].as_str(), servers[n]));
    let from_unlisted = [0, 1].map(|n| between(clients[n], known_servers[n].as_str()));
    let both_unlisted = [0, 1].map(|n| between(clients[n], servers[n]));
    apply(cluster, "allow", "")?;
    for path in [to_unlisted, from_unlisted, both_unlisted].concat() {
        path.denies(OTHER, "unknown-node")?;
    }
    // The receiver does not rely on the sender's check.
    both_unlisted[0].denies(MANAGEMENT, "unknown-node")?;
    apply(cluster, "allow", "<deny from='other' to='db'/>")?;
    dsictl(cluster, "net accept 10.99.0.0/24 fd99::/64")?;
    for path in both_unlisted {
        path.allows(APP)?;
        path.denies(OTHER, "denied-by-rule")?;
    }
    dsictl(cluster, "net unaccept 10.99.0.0/24 fd99::/64")?;
    both_unlisted[0].denies(OTHER, "unknown-node")?;
    change(colby, "del", &servers)?;
    change(munster, "del", &clients)?;
    apply(cluster, "deny", RULES)
}

fn second_subnet(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    change(colby, "add", &["10.96.0.1"])?;
    change(munster, "add", &["10.96.0.2"])?;
    wait_state(cluster, "colby", &["10.96.0.1"], "unlisted")?;
    wait_state(cluster, "munster", &["10.96.0.2"], "unlisted")?;
    let to_db = path(munster, colby, "10.96.0.1");

    // `policy learn` proposes no rule for this reason.
    apply_with(cluster, "mode='permissive' encryption='optional'", "")?;
    let marks = [colby, munster].map(|node| (node, node.kernel_mark()));
    to_db.allows(APP)?;
    for (node, mark) in marks {
        node.wait_kernel_line(mark, "reason=unknown-node")?;
        let mut lines = node.kernel_lines_since(mark);
        lines.retain(|line| line.contains("class=network") && line.contains("10.96.0."));
        let is_unknown = |line: &String| line.contains("reason=unknown-node");
        check!(lines.iter().all(is_unknown), "{lines:#?}");
    }

    apply_with(cluster, "mode='enforcing'", OPEN)?;
    to_db.denies(APP, "unknown-node")?;
    dsictl(cluster, "net accept 10.96.0.0/24")?;
    to_db.allows(APP)?;
    sh(munster, "ip route get 10.96.0.1")?.says("dsi0")?;

    apply(cluster, "deny", RULES)?;
    change(colby, "del", &["10.96.0.1"])?;
    change(munster, "del", &["10.96.0.2"])?;
    dsictl(cluster, "net unaccept 10.96.0.0/24").map(drop)
}

/// Lets any machine reach `db`, and `app` reach any machine.
const OPEN: &str = "<allow from='outside app' to='db' tcp='5432'/><allow from='app' to='outside'/>\
    <allow from='default outside' to='default'/><allow from='default' to='outside'/>";

/// The link-local address of a node's `eth0`, as another node names it.
fn link_local(node: &Node) -> Result<String, Failure> {
    let listed = sh(node, "ip -brief -6 address show dev eth0 scope link")?.stdout;
    let mut words = listed.split([' ', '/']);
    let address = words.find(|word| word.starts_with("fe80:"));
    let address =
        address.ok_or_else(|| Failure::new(format!("no link-local address: {listed}")))?;
    Ok(format!("{address}%eth0"))
}

fn on_link(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    apply(cluster, "deny", OPEN)?;
    let address = link_local(colby)?;
    sh(munster, "ip neigh flush all")?;
    for zone in [APP, MANAGEMENT] {
        path(munster, colby, &address).denies(zone, "unknown-node")?;
    }
    // No manager reports the addresses of this namespace.
    let machine = "ip netns add lan; ip link add link eth0 name lan netns lan type macvlan
                   ip -n lan link set lan up; ip -n lan address add fe80::50/64 dev lan nodad";
    sh(munster, machine)?;
    let from_lan = address.replace("eth0", "lan");
    let from_outside = Path {
        prefix: &["ip", "netns", "exec", "lan"],
        ..path(munster, colby, &from_lan)
    };
    from_outside.allows(MANAGEMENT)?;
    sh(munster, "ip netns delete lan")?;

    // DHCPv6 follows the rules for `outside`.
    let server = colby.spawn("dhcp", &["socat", "UDP6-RECVFROM:547,fork", "PIPE"])?;
    let ask = format!("echo solicit | socat -t5 - 'UDP6:[{address}]:547,sourceport=546'");
    until("an answer from the DHCP port", || {
        Ok(munster.sh(&ask)?.stdout == "solicit\n")
    })?;
    server.stop()?;
    apply(cluster, "deny", RULES)
}

fn quarantined(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    change(colby, "add", &["10.97.0.1"])?;
    change(munster, "add", &["10.97.0.2"])?;
    wait_state(cluster, "munster", &["10.97.0.2"], "unlisted")?;
    apply(cluster, "deny", OPEN)?;
    let (v4, v6) = (colby.ip.to_string(), address6(colby.index).to_string());
    let on_link = link_local(colby)?;
    // Management sends no label, and its own node stops nothing, as on a machine that has unloaded its module.
    path(munster, colby, &v4).allows(MANAGEMENT)?;
    let hold = format!("(echo held; exec sleep 600) | socat - TCP:{v4}:5432");
    let held = munster.spawn("held", &["sh", "-c", &in_zone(MANAGEMENT, &hold)])?;
    held.wait_line("held")?;
    let connections = || sh(colby, "ss -Hnt state established sport = :5432");
    connections()?.says(":5432")?;

    dsictl(cluster, "node quarantine munster --timeout 170s")?;
    connections()?.says_not(":5432")?;
    held.stop()?;
    for address in [&v4, &v6, &on_link, "10.97.0.1"] {
        path(munster, colby, address).denies(MANAGEMENT, "blocked-node")?;
    }
    path(munster, colby, &v4).denies(APP, "blocked-node")?;
    path(colby, munster, &munster.ip.to_string()).denies(APP, "blocked-node")?;
    // Its manager still reaches the server.
    manager(cluster, "munster")?.wait_line("is quarantined")?;

    dsictl(cluster, "node restore munster --timeout 170s")?;
    control(cluster)?.wait_connected(cluster, "munster")?;
    path(munster, colby, &v4).allows(APP)?;
    change(colby, "del", &["10.97.0.1"])?;
    change(munster, "del", &["10.97.0.2"])?;
    apply(cluster, "deny", RULES)
}

fn removed(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    apply(cluster, "deny", OPEN)?;
    dsictl(cluster, "node remove munster --timeout 170s")?;
    let address = colby.ip.to_string();
    let to_db = path(munster, colby, &address);
    to_db.denies(MANAGEMENT, "blocked-node")?;
    // The manager is stopped, so only the former module can pass the addresses on.
    manager(cluster, "colby")?.signal(SIGSTOP)?;
    replace_module(colby)?;
    to_db.denies(MANAGEMENT, "blocked-node")?;
    manager(cluster, "colby")?.signal(SIGCONT)?;
    dsictl(cluster, "node unblock munster --timeout 170s")?;
    to_db.allows(MANAGEMENT)
}

fn renumbered(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    let leases = "interface eth0\nstart 10.77.0.150\nend 10.77.0.150\nlease_file /tmp/leases\n";
    colby.write("/root/udhcpd.conf", leases)?;
    let _server = colby.spawn("udhcpd", &["busybox", "udhcpd", "-f", "/root/udhcpd.conf"])?;
    let hook = "#!/bin/sh\ntest $1 = bound || exit 0\nip -4 address flush dev eth0\nip address add $ip/24 dev eth0\n";
    munster.write_mode("/root/dhcp-hook", hook, 0o700)?;
    let old = [munster.ip.to_string(), address6(munster.index).to_string()];
    change(munster, "add", &["fd77::150"])?;
    change(munster, "del", &[&old[1]])?;
    sh(munster, "busybox udhcpc -i eth0 -f -q -s /root/dhcp-hook")?;

    manager(cluster, "munster")?.wait_line("the connection's address was removed")?;
    wait_state(cluster, "munster", &[&old[0], &old[1]], "absent")?;
    path(colby, munster, "10.77.0.150").is_labelled()?;
    path(colby, munster, "fd77::150").is_labelled()?;
    path(munster, colby, &colby.ip.to_string()).is_labelled()
}
