//! Tests rules with `names` against a scripted name server. The suite `resolvers` has the real programs.
//!
//! colby is the only node. gateway is outside: it is the name server, and has every address in its answers. A name's first
//! label says what the server answers (`qemu-tests/guest/names/server.py`).

use std::net::Ipv4Addr;

use dsi_harness::cluster::{Cluster, NodeSpec, address6};
use dsi_harness::fault::Failure;
use dsi_harness::images::{GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::node::{Node, PATIENCE, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

use crate::support::deployment::{Control, Families, insmod, start_smd};
use crate::support::policies::{self, until};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "names",
    proves: "a zone reaches the addresses that trusted resolvers give for its names, and no others",
    nodes: &[NodeSpec::new("colby"), NodeSpec::new("gateway")],
    needs: &[Need::Module, Need::Servers, Need::Timers],
    setup,
    tests: tests![
        // This comes first, because it would learn from the flows of the others.
        "learned-names-keep-the-connection-ok-another-denied" => learned,
        "another-name-port-zone-or-bare-address-denied-own-name-ok" => by_name,
        "hostile-replies-denied-honest-one-ok" => hostile,
        "private-address-denied-listed-ok" => private,
        "own-or-unlisted-resolver-denied-listed-ok" => resolvers,
        "kept-address-of-an-exact-name-ok-another-denied" => exact,
        "connection-under-all-of-outside-stays-ok-under-its-name-another-aborted" => narrowed,
        "connections-right-after-their-lookups-ok" => |c| burst(c, 250),
        "without-the-manager-unknown-denied-known-ok" => without_manager,
        "address-beside-a-service-denied-its-target-ok" => service,
        "connect-returns-while-the-manager-hangs-unknown-denied-known-ok" => never_sleeps,
        "connections-held-across-a-replacement-unknown-denied-known-ok" => held_syns,
        "lookups-on-one-connection-across-a-restart-ok" => one_connection,
        "metadata-service-denied-named-ok" => metadata_service,
        // These come last, because the many names that they leave slow every change of the policy.
        "connection-without-its-rule-aborted-without-its-address-ok" => outlives,
        "ten-thousand-connections-right-after-their-lookups-ok" => |c| burst(c, 10_000),
        "address-unused-for-a-week-denied-used-ok" => week,
    ],
};

/// The scripted server and client.
pub const SERVER: &str = include_str!("../../../guest/names/server.py");
/// See [`SERVER`].
pub const CLIENT: &str = include_str!("../../../guest/names/client.py");
/// Where the nodes have it. A strict zone may read it there.
pub const CLIENT_PATH: &str = "/opt/client.py";

const APP: &str = "10";
const OTHER: &str = "11";
/// The addresses of gateway's servers.
const NETWORKS: &str = "198.18.0.0/15 2001:db8:5::/64 192.168.7.0/24 169.254.169.254 fd00:ec2::254";
const RULE: &str = "<allow from='app' to='outside' names='*.allowed.example.com exact.example.com' tcp='80' udp='80'/>";

struct Kept {
    control: Control,
    _servers: [Process; 2],
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    Ok(&policies::kept::<Kept>(cluster)?.control)
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let (colby, gateway) = (cluster.node("colby")?, cluster.node("gateway")?);
    let (v4, v6) = (gateway.ip, address6(gateway.index));
    gateway.write("/root/server.py", SERVER)?;
    let local = format!("for it in {NETWORKS}; do ip route add local $it dev lo; done");
    gateway.sh(&local)?.ok()?;
    let serve =
        |argv: &[&str]| gateway.spawn("dns", &[&["python3", "/root/server.py"], argv].concat());
    let servers = [
        serve(&[&v4.to_string(), "80", "81"])?,
        serve(&["198.19.0.53"])?,
    ];
    colby.write("/root/server.py", SERVER)?;
    colby.write(CLIENT_PATH, CLIENT)?;
    colby.write(
        "/etc/resolv.conf",
        format!("nameserver {v4}\noptions timeout:30\n"),
    )?;
    let routes = format!("ip route replace default via {v4} && ip route replace default via {v6}");
    colby.sh(&routes)?.ok()?;
    insmod(colby, &["log_lines=1000000"])?;
    let control = Control::start(cluster, "colby", &[("colby", 1)], Families::Both)?;
    for server in &servers {
        server.wait_line("serving")?;
    }
    cluster.kept = Some(Box::new(Kept {
        control,
        _servers: servers,
    }));
    Ok(())
}

fn policy(settings: &str, rules: &str) -> String {
    format!(
        "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' refusal='reject' unload='permit' encryption='optional' files='open' {settings}>\
         <zone name='app' ScID='{APP}'/><zone name='other' ScID='{OTHER}'/>\
         <allow from='app other' to='outside' udp='53' tcp='53'/>{rules}</DSP>"
    )
}

/// Applies a policy unless it is active, and returns the node.
fn enforce<'c>(cluster: &'c Cluster, policy: &str) -> Result<&'c Node, Failure> {
    control(cluster)?.ensure_policy(cluster, "/root/names.xml", policy)?;
    Ok(cluster.node("colby")?)
}

fn client<'a>(zone: &'a str, steps: &[&'a str]) -> Vec<&'a str> {
    [
        &[
            "dsictl",
            "run",
            "--scid",
            zone,
            "--",
            "python3",
            CLIENT_PATH,
        ],
        steps,
    ]
    .concat()
}

/// Runs the steps of these lines in a zone. Each line ends with the result that its step must have.
pub fn expect(node: &Node, zone: &str, lines: &str) -> TestResult {
    let lines = Vec::from_iter(lines.lines().map(str::trim).filter(|it| !it.is_empty()));
    let steps = Vec::from_iter(lines.iter().filter_map(|it| it.split(' ').next()));
    let ran = node
        .command(&client(zone, &steps))
        .timeout(PATIENCE * 10)
        .run()?
        .ok()?;
    check_eq!(
        Vec::from_iter(ran.stdout.lines()),
        lines,
        "results in zone {zone}"
    );
    Ok(())
}

fn until_ok(node: &Node, step: &str) -> TestResult {
    until(step, || {
        Ok(node.run(&client(APP, &[step]))?.stdout.ends_with(" ok\n"))
    })
}

/// A metric of the node's manager or server, by its name and a space.
pub fn metric(node: &Node, name: &str) -> Result<u64, Failure> {
    let port = if name.starts_with("dsi_ssd") {
        7431
    } else {
        7432
    };
    let get = format!("printf 'GET /metrics HTTP/1.0\\r\\n\\r\\n' | nc 127.0.0.1 {port}");
    let page = node.sh(&get)?.ok()?;
    let mut values = page
        .stdout
        .lines()
        .filter_map(|it| it.strip_prefix(name)?.trim().parse().ok());
    values.next().ok_or_else(|| Failure::new(page.describe()))
}

fn by_name(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    let mark = colby.kernel_mark();
    let allowed = "tcp/plain-198-18-1-1.allowed.example.com/80 ok
        tcp6/plain-198-18-1-2.allowed.example.com/80 ok
        udp/plain-198-18-1-3.allowed.example.com/80 ok
        udp6/plain-198-18-1-4.allowed.example.com/80 ok
        any/plain-198-18-1-5.deep.below.ALLOWED.example.com/80 ok
        tcp/alias-198-18-1-6.allowed.example.com/80 ok
        tcp6/alias-198-18-1-7.allowed.example.com/80 ok
        tcp/many-198-19-16-0.allowed.example.com/80 ok
        tcp/198.19.16.199/80 ok";
    expect(colby, APP, allowed)?;
    let logged = colby.kernel_lines_since(mark);
    check!(
        logged.iter().all(|it| !it.contains("dsm: denied")),
        "{logged:?}"
    );
    let denied = "tcp/plain-198-18-1-8.example.net/80 denied
        tcp6/plain-198-18-1-8.example.net/80 denied
        udp/plain-198-18-1-8.example.net/80 denied
        tcp/plain-198-18-1-9.notallowed.example.com/80 denied
        tcp/plain-198-18-1-1.allowed.example.com/81 denied
        tcp/198.19.16.200/80 denied";
    expect(colby, APP, denied)?;
    expect(
        colby,
        OTHER,
        "tcp/plain-198-18-1-1.allowed.example.com/80 denied",
    )
}

fn hostile(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    let server = cluster.node("gateway")?.ip;
    let kinds = "failed request unrelated additional cut pointer looping".split(' ');
    let asked =
        kinds.map(|kind| format!("ask/{kind}-198-18-2-1.allowed.example.com/{server} ok\n"));
    let before = metric(colby, "dsi_smd_host_addresses ")?;
    let steps = format!(
        "{}ask/target-198-18-2-1.example.net/{server} ok
         tcp/198.18.2.1/80 denied
         tcp/plain-169-254-169-254.allowed.example.com/80 denied",
        String::from_iter(asked)
    );
    expect(colby, APP, &steps)?;
    check_eq!(
        metric(colby, "dsi_smd_host_addresses ")?,
        before,
        "addresses"
    );
    let honest =
        format!("ask/plain-198-18-2-1.allowed.example.com/{server} ok\ntcp/198.18.2.1/80 ok");
    expect(colby, APP, &honest)
}

fn private(cluster: &mut Cluster) -> TestResult {
    let step = "tcp/plain-192-168-7-7.allowed.example.com/80";
    expect(
        enforce(cluster, &policy("", RULE))?,
        APP,
        &format!("{step} denied"),
    )?;
    let listed = RULE.replace("'outside'", "'outside 192.168.7.0/24 10.0.0.0/8'");
    let colby = enforce(cluster, &policy("", &listed))?;
    // A node's address belongs to its zones.
    let own = colby.spawn(
        "echo",
        &["dsi-traffic", "tcp-server", "--bind", "0.0.0.0:80"],
    )?;
    colby.poll(&["ss", "-lnt"], ":80")?;
    let node = colby.ip.to_string().replace('.', "-");
    let refused = "OSError(113, 'No route to host')";
    expect(
        colby,
        APP,
        &format!("{step} ok\ntcp/plain-{node}.allowed.example.com/80 {refused}"),
    )?;
    own.stop().map(drop)
}

fn resolvers(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    // The node's configuration even names the zone's server.
    let configured = colby.read("/etc/resolv.conf")?;
    colby.write(
        "/etc/resolv.conf",
        [&configured[..], b"nameserver 127.0.0.9\n"].concat(),
    )?;
    let serve = [
        "dsictl",
        "run",
        "--scid",
        APP,
        "--",
        "python3",
        "/root/server.py",
        "127.0.0.9",
    ];
    let own = colby.spawn("dns", &serve)?;
    own.wait_line("serving")?;
    let steps = "ask/plain-198-18-3-1.allowed.example.com/127.0.0.9 ok
        tcp/198.18.3.1/80 denied";
    expect(colby, APP, steps)?;
    own.stop()?;
    colby.write("/etc/resolv.conf", configured)?;
    let unlisted = "ask/plain-198-18-3-2.allowed.example.com/198.19.0.53 ok\ntcp/198.18.3.2/80";
    // The manager asks the node's own resolver about the name, which confirms only an honest answer.
    let gateway = cluster.node("gateway")?;
    let block = format!(
        "iptables -I INPUT -d {} -p udp --dport 53 -j REJECT",
        gateway.ip
    );
    gateway.sh(&block)?.ok()?;
    let denied = expect(colby, APP, &format!("{unlisted} denied"));
    gateway.sh(&block.replace(" -I ", " -D "))?.ok()?;
    denied?;
    enforce(cluster, &policy("resolvers='198.19.0.53'", RULE))?;
    let steps = format!("{unlisted} ok\ntcp/plain-198-18-3-3.allowed.example.com/80 denied");
    expect(colby, APP, &steps)
}

/// A program uses an address without a lookup, as one does that has resolved its name long ago.
fn exact(cluster: &mut Cluster) -> TestResult {
    let gateway = cluster.node("gateway")?;
    let colby = enforce(cluster, &policy("", RULE))?;
    gateway.write("/run/exact", "198.18.4.1")?;
    until_ok(colby, "tcp/198.18.4.1/80")?;
    gateway.write("/run/exact", "198.18.4.2")?;
    let steps = "tcp/exact.example.com/80 ok
        tcp/198.18.4.1/80 ok
        tcp/198.18.4.3/80 denied
        tcp/plain-198-18-4-4.exact.example.com/80 denied";
    expect(colby, APP, steps)
}

/// Every name has another address, and a TTL of one second.
fn burst(cluster: &mut Cluster, count: u32) -> TestResult {
    let count = match cluster.images.is_debug() {
        true => count.min(1_000),
        false => count,
    };
    let colby = enforce(
        cluster,
        &policy("", &RULE.replace("*.allowed", &format!("*.n{count}"))),
    )?;
    let step = format!("burst/plain-198-18-{{}}.n{count}.example.com/80/{count} ok");
    expect(colby, APP, &step)
}

/// Opens a connection that keeps sending. Each name has its own log, because [`goes_on`] counts the lines.
fn hold(node: &Node, name: &str) -> Result<Process, Failure> {
    let held = node.spawn(name, &client(APP, &[&format!("hold/{name}/80")]))?;
    held.wait_line("echo 0")?;
    Ok(held)
}

/// Waits for further messages on that connection.
fn goes_on(held: &Process) -> TestResult {
    let sent = held.output()?.lines().count();
    held.wait_line(&format!("echo {}", sent + 1)).map(drop)
}

/// A send may be denied just before the connection is aborted.
fn is_cut_off(held: &Process) -> TestResult {
    held.wait_line("hold/")?;
    let output = held.output()?;
    check!(
        output.contains("Aborted") || output.contains("denied"),
        "{output}"
    );
    Ok(())
}

/// The earlier policy has no names, so the manager has seen no lookup.
fn narrowed(cluster: &mut Cluster) -> TestResult {
    let gateway = cluster.node("gateway")?;
    gateway.write("/run/exact", "198.18.5.1")?;
    let open = "<allow from='app' to='outside' tcp='80'/>";
    let colby = enforce(cluster, &policy("", open))?;
    let kept = hold(colby, "exact.example.com")?;
    let other = colby.spawn("other", &client(APP, &["hold/198.18.5.2/80"]))?;
    other.wait_line("echo 0")?;
    enforce(cluster, &policy("", RULE))?;
    is_cut_off(&other)?;
    goes_on(&kept)?;
    kept.stop().map(drop)
}

/// Gateway stands in for the metadata service.
fn metadata_service(cluster: &mut Cluster) -> TestResult {
    let open = "<allow from='app other default' to='outside' tcp='80 81'/><allow from='other' to='169.254.0.0/16' tcp='80'/>\
                <allow from='app' to='169.254.169.254' tcp='81'/>";
    let named = format!("{open}<allow from='app' to='169.254.169.254 fd00:ec2::254' tcp='80'/>");
    let both = "tcp/169.254.169.254/80 ok\ntcp6/fd00:ec2::254/80 ok";
    let translated = "tcp/198.18.5.9/80 ok";
    let colby = enforce(cluster, &policy("", &named))?;
    let held = colby.spawn("held", &client(APP, &["hold/169.254.169.254/80"]))?;
    held.wait_line("echo 0")?;
    expect(colby, APP, both)?;
    enforce(cluster, &policy("", open))?;
    is_cut_off(&held)?;
    let denied = format!("{}\ntcp/198.18.5.2/80 ok", both.replace("ok", "denied"));
    expect(colby, OTHER, &denied)?;
    expect(colby, APP, &format!("{denied}\ntcp/169.254.169.254/81 ok"))?;
    expect(colby, "2", both)?;

    let redirect = "nft 'add table ip cloud; add chain ip cloud out { type nat hook output priority -100; }; \
                    add rule ip cloud out ip daddr 198.18.5.9 dnat to 169.254.169.254'";
    colby.sh(redirect)?.ok()?;
    // After NAT, the module can only refuse the SYN.
    let refused = "tcp/198.18.5.9/80 ConnectionRefusedError(111, 'Connection refused')";
    expect(colby, APP, &format!("{refused}\ntcp/198.18.5.9/81 ok"))?;
    expect(colby, "2", translated)?;
    colby.sh("nft delete table ip cloud")?.ok()?;
    let explain = "dmesg | grep 'dsm: denied.*169.254.169.254' | tail -n 1 | dsictl explain -";
    let explained = colby.sh(explain)?.ok()?.stdout;
    check!(
        explained.contains("no rule names its address"),
        "{explained}"
    );
    Ok(())
}

fn outlives(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    let held = hold(colby, "plain-198-18-200-1.allowed.example.com")?;
    cluster
        .node("gateway")?
        .write("/run/exact", "198.18.200.2")?;
    expect(colby, APP, "tcp/exact.example.com/80 ok")?;
    // These displace the connection's address, as its expiry would. glibc would ask seven times for each,
    // as its buffer grows, and an emulated manager takes seconds to read one such answer.
    let server = cluster.node("gateway")?.ip;
    let flood = [32, 48, 64, 80, 96]
        .map(|n| format!("ask-tcp/flood-198-19-{n}-0.allowed.example.com/{server} ok\n"));
    expect(colby, APP, &String::from_iter(flood))?;
    until_ok(colby, "tcp/198.19.111.159/80")?;
    // The manager sets the metric after it has loaded all addresses, in any order.
    until("as many addresses as the zone's quota", || {
        Ok(metric(colby, "dsi_smd_host_addresses ")? == 16_384)
    })?;
    // With `resolvers`, the manager does not look the name up again.
    let listed = format!("resolvers='{server}'");
    let changed = policy(&listed, RULE);
    expect(
        enforce(cluster, &changed)?,
        APP,
        "tcp/198.18.200.1/80 denied\ntcp/198.18.200.2/80 ok",
    )?;
    goes_on(&held)?;
    enforce(cluster, &changed.replace("*.allowed.example.com ", ""))?;
    is_cut_off(&held)
}

fn without_manager(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    let held = hold(colby, "plain-198-18-201-1.allowed.example.com")?;
    control(cluster)?.smd[0].1.stop()?;
    let steps = "tcp/plain-198-18-201-1.allowed.example.com/80 ok
        tcp/plain-198-18-201-2.allowed.example.com/80 denied";
    expect(colby, APP, steps)?;
    replace_module(colby)?;
    expect(colby, APP, steps)?;
    goes_on(&held)?;
    let smd = start_smd(colby)?;
    control(cluster)?.wait_connected(cluster, "colby")?;
    expect(colby, APP, &steps.replace("denied", "ok"))?;
    replace_module(colby)?;
    expect(
        colby,
        APP,
        "tcp/plain-198-18-201-3.allowed.example.com/80 ok\ntcp/198.18.201.1/80 ok",
    )?;
    goes_on(&held)?;
    held.stop()?;
    keep_manager(cluster, smd)
}

/// Replaces the module by its next version, and back.
pub fn replace_module(node: &Node) -> TestResult {
    let replace = format!(
        "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} && rmmod dsm_next"
    );
    node.sh(&replace)?.ok().map(drop)
}

fn keep_manager(cluster: &mut Cluster, smd: Process) -> TestResult {
    let kept = cluster
        .kept
        .as_mut()
        .and_then(|it| it.downcast_mut::<Kept>());
    kept.ok_or_else(|| Failure::new("the suite has no state"))?
        .control
        .smd[0]
        .1 = smd;
    Ok(())
}

fn restart_manager(cluster: &mut Cluster) -> TestResult {
    control(cluster)?.smd[0].1.stop()?;
    let smd = start_smd(cluster.node("colby")?)?;
    control(cluster)?.wait_connected(cluster, "colby")?;
    keep_manager(cluster, smd)
}

/// A policy under which only the answers that a zone gets can open an address, and none of the manager's own lookups.
fn without_own_lookups(cluster: &Cluster) -> Result<(&Node, Ipv4Addr), Failure> {
    let server = cluster.node("gateway")?.ip;
    let listed = format!("resolvers='{server}'");
    Ok((enforce(cluster, &policy(&listed, RULE))?, server))
}

fn service(cluster: &mut Cluster) -> TestResult {
    let (colby, server) = without_own_lookups(cluster)?;
    let steps = format!(
        "ask/glue-198-18-6-1.allowed.example.com/{server} ok
         tcp/198.18.6.1/80 denied
         ask/service-198-18-6-1.allowed.example.com/{server} ok
         tcp/198.18.6.1/80 ok"
    );
    expect(colby, APP, &steps)
}

fn never_sleeps(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    let mark = colby.kernel_mark();
    let steps = "blocking/plain-198-18-7-1.allowed.example.com/80 ok
        blocking/198.18.7.2/80 denied";
    expect(colby, APP, steps)?;
    let line = colby.wait_kernel_line(mark, "dsm: denied ")?;
    check!(line.contains(" comm=python3 "), "{line}");
    // A call that slept would end with a denial.
    colby.sh("kill -STOP $(pidof smd)")?.ok()?;
    let steps = "start/198.18.7.3/80 ok\ntcp/198.18.7.3/80 denied\ntcp/198.18.7.1/80 ok";
    let hung = expect(colby, APP, steps);
    colby.sh("kill -CONT $(pidof smd)")?.ok()?;
    hung?;
    until_ok(colby, "tcp/plain-198-18-7-4.allowed.example.com/80")
}

/// The module that is unloaded still has the first packets of these connections.
fn held_syns(cluster: &mut Cluster) -> TestResult {
    let colby = enforce(cluster, &policy("", RULE))?;
    expect(
        colby,
        APP,
        "tcp/plain-198-18-7-11.allowed.example.com/80 ok",
    )?;
    colby.sh("kill -STOP $(pidof smd)")?.ok()?;
    let starts = colby.spawn("starts", &client(APP, &["keep-starting/198.18.7.12/80"]));
    let replaced = starts.and_then(|starts| {
        starts.wait_line("started 20")?;
        replace_module(colby).map(|()| starts.stop())?
    });
    colby.sh("kill -CONT $(pidof smd)")?.ok()?;
    replaced?;
    let steps = "tcp/198.18.7.11/80 ok\ntcp/198.18.7.12/80 denied";
    expect(colby, APP, steps)?;
    until_ok(colby, "tcp/plain-198-18-7-12.allowed.example.com/80")
}

fn one_connection(cluster: &mut Cluster) -> TestResult {
    let (colby, server) = without_own_lookups(cluster)?;
    let name = |n: u8| format!("plain-198-18-8-{n}.allowed.example.com");
    let ask_for = |node: &Node, n| {
        node.sh(&format!(
            "echo {} >/run/next && mv /run/next /run/asked",
            name(n)
        ))?
        .ok()
    };
    ask_for(colby, 1)?;
    let follower = colby.spawn("follow", &client(APP, &[&format!("follow/asked/{server}")]))?;
    follower.wait_line(&format!("connection 0 {}", name(1)))?;
    expect(colby, APP, "tcp/198.18.8.1/80 ok")?;
    restart_manager(cluster)?;
    let colby = cluster.node("colby")?;
    follower.wait_line("connection 1 ")?;
    ask_for(colby, 2)?;
    follower.wait_line(&format!("connection 1 {}", name(2)))?;
    expect(colby, APP, "tcp/198.18.8.2/80 ok\ntcp/198.18.8.3/80 denied")?;
    follower.stop().map(drop)
}

/// It moves the clock, so no test may follow it.
fn week(cluster: &mut Cluster) -> TestResult {
    let (colby, _) = without_own_lookups(cluster)?;
    let steps = "tcp/plain-198-18-9-1.allowed.example.com/80 ok
        tcp/plain-198-18-9-2.allowed.example.com/80 ok";
    expect(colby, APP, steps)?;
    colby.poll(&["cat", "/run/dsi/host-names.json"], "plain-198-18-9-2")?;
    // The module reads the clock once a second.
    let later = "date -s @$(($(date +%s) + 4 * 86400)) && sleep 3";
    colby.sh(later)?.ok()?;
    expect(colby, APP, "tcp/198.18.9.1/80 ok")?;
    replace_module(colby)?;
    restart_manager(cluster)?;
    let colby = cluster.node("colby")?;
    colby.sh(later)?.ok()?;
    until("that only the used address is left", || {
        Ok(metric(colby, "dsi_smd_host_addresses ")? == 1)
    })?;
    expect(colby, APP, "tcp/198.18.9.1/80 ok\ntcp/198.18.9.2/80 denied")?;
    // The new manager knows the name, and so finds the address again.
    enforce(cluster, &policy("", RULE))?;
    until_ok(colby, "tcp/198.18.9.2/80")
}

/// The way of a new service: a permissive zone, `learn`, and enforcement.
fn learned(cluster: &mut Cluster) -> TestResult {
    let permissive = policy("", "").replace("name='app'", "name='app' mode='permissive'");
    let colby = enforce(cluster, &permissive)?;
    let name = "plain-198-18-202-1.api.example.org";
    let held = hold(colby, name)?;
    expect(colby, APP, &format!("any/{name}/80 ok"))?;
    colby.poll(
        &["dsictl", "flows", "--from", "app"],
        &format!("{name}, 198.18.202.1"),
    )?;
    let rule = format!("<allow from=\"app\" to=\"outside\" names=\"{name}\" tcp=\"80\" comment=");
    let learn = ["dsictl", "policy", "learn", "--policy", "/root/names.xml"];
    let document = colby.poll(&learn, &rule)?.says_not("198.18.202.1")?.stdout;
    let from_flows = ["dsictl", "policy", "learn", "--flows"];
    colby.run(&from_flows)?.ok()?.says(&rule)?;
    enforce(cluster, &document.replace(" mode='permissive'", ""))?;
    goes_on(&held)?;
    let (mark, other) = (colby.kernel_mark(), "plain-198-18-202-2.example.org");
    expect(
        colby,
        APP,
        &format!("any/{name}/80 ok\ntcp/{other}/80 denied"),
    )?;
    let line = colby.wait_kernel_line(mark, "dsm: denied ")?;
    let id = line
        .split(' ')
        .find_map(|it| it.strip_prefix("id="))
        .unwrap_or_default();
    let explained = colby.poll(&["dsictl", "explain", id.trim()], &format!("host {other}"))?;
    explained.says(&format!("names=\"{other}\" tcp=\"80\"/>"))?;
    held.stop().map(drop)
}
