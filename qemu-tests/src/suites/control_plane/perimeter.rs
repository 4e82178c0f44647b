//! Tests that `perimeter="closed"` keeps a non-member's packets from a node's sockets, and leaves open what the policy
//! allows and what the node needs. Most policies here allow by default, so only the perimeter can drop a packet.

use crate::support::traffic::blocked;
use dsi_harness::cluster::{Cluster, NodeSpec, address6};
use dsi_harness::fault::Failure;
use dsi_harness::node::{CommandOn, Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};

use crate::support::deployment::{Control, Families, insmod, start_smd, start_ssd};
use crate::support::policies::{self, Counters, until};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "perimeter",
    proves: "a closed node drops packets from non-members before any socket sees them",
    nodes: &[NodeSpec::new("colby"), NodeSpec::new("munster")],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests![
        "open-node-loads-no-packet-filter-ok" => open,
        "permissive-policy-only-counts-ok" => permissive,
        "port-without-a-rule-denied-with-a-rule-ok" => ports,
        "replies-dhcp-and-vrrp-ok" => basics,
        "sctp-without-a-rule-denied-with-a-rule-ok" => sctp,
        "published-container-port-without-a-rule-denied-with-a-rule-ok" => container,
        "table-is-restored-after-a-flush-and-a-failure-is-reported-ok" => flushed,
        "fail-safe-port-ok" => fail_safe,
        "denied-before-the-module-sees-it-rule-ok" => before_the_module,
        "enrolled-node-ok-quarantined-node-denied" => enrolment,
        "table-is-removed-when-the-policy-opens-the-node-ok" => reopened,
        "without-the-module-port-without-a-rule-denied-with-a-rule-ok" => without_module,
    ],
};

/// Has a rule for `outside`, for TCP and UDP.
const RULED: u16 = 8000;
/// Has a server and no rule.
const UNRULED: u16 = 8001;
/// Has neither.
const UNUSED: u16 = 8002;

const CLOSED: &str = "mode='enforcing' default='allow' perimeter='closed'";
const LIST: [&str; 5] = ["nft", "list", "table", "inet", "dsi"];

struct Kept {
    control: Control,
    _servers: Vec<Process>,
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    Ok(&policies::kept::<Kept>(cluster)?.control)
}

/// The node, and the machine that is not a member until the last tests.
fn nodes(cluster: &Cluster) -> Result<(&Node, &Node), Failure> {
    Ok((cluster.node("colby")?, cluster.node("munster")?))
}

fn addresses(node: &Node) -> [String; 2] {
    [node.ip.to_string(), format!("[{}]", address6(node.index))]
}

/// Starts a TCP and a UDP echo server for both families. `prefix` is the command that runs them.
fn serve(node: &Node, prefix: &[&str], port: u16) -> Result<Vec<Process>, Failure> {
    let mut servers = Vec::new();
    for (kind, flag) in [("TCP6-LISTEN", "-lnt"), ("UDP6-RECVFROM", "-lnu")] {
        let listen = format!("{kind}:{port},ipv6only=0,reuseaddr,fork");
        servers.push(node.spawn("echo", &[prefix, &["socat", &listen, "PIPE"]].concat())?);
        node.poll(&[prefix, &["ss", flag]].concat(), &format!(":{port}"))?;
    }
    Ok(servers)
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = nodes(cluster)?;
    insmod(colby, &[])?;
    let control = Control::start(cluster, "colby", &[("colby", 1)], Families::Both)?;
    let mut servers = serve(colby, &[], RULED)?;
    servers.extend(serve(colby, &[], UNRULED)?);
    servers.extend(serve(munster, &[], UNRULED)?);
    cluster.kept = Some(Box::new(Kept {
        control,
        _servers: servers,
    }));
    Ok(())
}

/// Applies the policy with these settings, unless it is active.
fn apply(cluster: &Cluster, settings: &str) -> TestResult {
    let policy = format!(
        "<DSP xmlns='urn:dsi:dsp:1' encryption='optional' {settings}><allow from='default' to='default'/>\
         <allow from='outside' to='default' tcp='{RULED}' udp='{RULED}'/></DSP>"
    );
    control(cluster)?.ensure_policy(cluster, "/root/perimeter.xml", &policy)
}

fn close(cluster: &Cluster) -> TestResult {
    apply(cluster, CLOSED)?;
    cluster
        .node("colby")?
        .poll(&LIST, "\"refused\" drop")
        .map(drop)
}

/// Sends a line to an address of `socat`, and prints the reply. `timeout` is in seconds.
fn client<'a>(from: &'a Node, to: &str, timeout: u32) -> CommandOn<'a> {
    let connect = match to.starts_with("TCP") {
        true => format!(",connect-timeout={timeout}"),
        false => String::new(),
    };
    let script =
        format!("exec socat -t {timeout} - '{to},readbytes=7{connect}' <<END\nechoed\nEND");
    from.command(&["sh", "-c", &script])
}

/// Waits until a client's output is as expected. The table may be changing, so the timeout starts short and doubles.
fn wait_for(from: &Node, to: &str, what: &str, is_expected: fn(&Output) -> bool) -> TestResult {
    let mut timeout = 1;
    until(&format!("{what} from {to}"), || {
        timeout = 32.min(2 * timeout);
        Ok(is_expected(&client(from, to, timeout).run()?))
    })
}

fn rejects(from: &Node, to: &str) -> TestResult {
    wait_for(from, to, "a rejection", |it| it.stderr.contains("refused"))
}

fn answers(from: &Node, to: &str) -> TestResult {
    wait_for(from, to, "a reply", |it| it.stdout == "echoed\n")
}

/// The packets that a node's perimeter has counted.
fn refused(node: &Node) -> Result<u64, Failure> {
    let listed = node
        .run(&["nft", "--json", "list", "counter", "inet", "dsi", "refused"])?
        .ok()?;
    let json: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
    json["nftables"][1]["counter"]["packets"]
        .as_u64()
        .ok_or_else(|| Failure::new(listed.describe()))
}

/// The perimeter counts the packet, and neither a reply nor a rejection comes back.
fn is_dropped(colby: &Node, from: &Node, to: &str) -> TestResult {
    let before = refused(colby)?;
    blocked(client(from, to, 170), || {
        until(&format!("{to} to be counted"), || {
            Ok(refused(colby)? > before)
        })
    })
}

fn open(cluster: &mut Cluster) -> TestResult {
    apply(cluster, "mode='enforcing' default='allow'")?;
    let (colby, munster) = nodes(cluster)?;
    for address in addresses(colby) {
        answers(munster, &format!("TCP:{address}:{UNRULED}"))?;
        answers(munster, &format!("UDP:{address}:{UNRULED}"))?;
        rejects(munster, &format!("TCP:{address}:{UNUSED}"))?;
    }
    let modules = colby.run(&["cat", "/proc/modules"])?.says("dsm")?;
    modules
        .says_not("nf_tables")?
        .says_not("nf_conntrack")
        .map(drop)
}

fn permissive(cluster: &mut Cluster) -> TestResult {
    apply(cluster, "mode='permissive' perimeter='closed'")?;
    let (colby, munster) = nodes(cluster)?;
    colby.poll(&LIST, "\"refused\" accept")?;
    let (before, mark) = (refused(colby)?, colby.kernel_mark());
    answers(munster, &format!("TCP:{}:{UNRULED}", colby.ip))?;
    check!(refused(colby)? > before, "the connection was not counted");
    colby
        .wait_kernel_line(mark, "dsi perimeter would drop")
        .map(drop)
}

fn ports(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    let (colby, munster) = nodes(cluster)?;
    for node in [colby, munster] {
        node.run(&["ip", "neigh", "flush", "all"])?.ok()?;
    }
    for address in addresses(colby) {
        for protocol in ["TCP", "UDP"] {
            answers(munster, &format!("{protocol}:{address}:{RULED}"))?;
            is_dropped(colby, munster, &format!("{protocol}:{address}:{UNRULED}"))?;
        }
        is_dropped(colby, munster, &format!("TCP:{address}:{UNUSED}"))?;
    }
    answers(colby, &format!("TCP:127.0.0.1:{UNRULED}"))
}

fn basics(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    let (colby, munster) = nodes(cluster)?;
    for address in addresses(munster) {
        answers(colby, &format!("TCP:{address}:{UNRULED}"))?;
        answers(colby, &format!("UDP:{address}:{UNRULED}"))?;
    }
    let [v4, v6] = addresses(colby);
    let _clients = [serve(colby, &[], 68)?, serve(colby, &[], 546)?];
    answers(munster, &format!("UDP:{v4}:68,sourceport=67"))?;
    answers(munster, &format!("UDP:{v6}:546,sourceport=547"))?;

    let vrrp = colby.spawn("vrrp", &["socat", "-u", "IP6-RECV:112", "-"])?;
    let advert = |hops| format!("IP6-SENDTO:{v6}:112,ipv6-unicast-hops={hops}");
    is_dropped(colby, munster, &advert(64))?;
    until("a VRRP packet from the link", || {
        client(munster, &advert(255), 0).run()?;
        Ok(vrrp.output()?.contains("echoed"))
    })
}

/// A container on a bridge, with both its ports published by iptables, as Docker does it.
const CONTAINER: &str = "set -e
    ip netns add box
    ip link add docker0 type bridge
    ip link add veth0 master docker0 up type veth peer name eth0 netns box
    ip address add 172.17.0.1/16 dev docker0
    ip link set docker0 up
    ip -n box address add 172.17.0.2/16 dev eth0
    ip -n box link set eth0 up
    ip -n box route add default via 172.17.0.1
    echo 1 >/proc/sys/net/ipv4/ip_forward
    iptables -t nat -A PREROUTING -p tcp --dport 9000 -j DNAT --to 172.17.0.2:8000
    iptables -t nat -A PREROUTING -p tcp --dport 9001 -j DNAT --to 172.17.0.2:8001
    iptables -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
    iptables -A FORWARD -j ACCEPT";

fn container(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    let (colby, munster) = nodes(cluster)?;
    colby.sh(CONTAINER)?.ok()?;
    let inside = ["ip", "netns", "exec", "box"];
    let _servers = [
        serve(colby, &inside, RULED)?,
        serve(colby, &inside, UNRULED)?,
    ];
    // The table is replaced for the new private network, and iptables' rules stay.
    colby.poll(&LIST, "172.17.0.0/16")?;
    answers(munster, &format!("TCP:{}:9000", colby.ip))?;
    is_dropped(colby, munster, &format!("TCP:{}:9001", colby.ip))?;
    for to in ["172.17.0.1".to_owned(), munster.ip.to_string()] {
        let script = format!(
            "echo echoed | ip netns exec box socat -t 170 - TCP:{to}:{UNRULED},connect-timeout=30"
        );
        colby.poll(&["sh", "-c", &script], "echoed")?;
    }
    // What the perimeter accepts, another table can still reject.
    let reject = |verb| {
        colby
            .sh(&format!(
                "iptables {verb} INPUT -p tcp --dport {RULED} -j REJECT"
            ))?
            .ok()
    };
    let ruled = format!("TCP:{}:{RULED}", colby.ip);
    reject("-A")?;
    rejects(munster, &ruled)?;
    reject("-D")?;
    answers(munster, &ruled)?;
    colby
        .sh("ip netns delete box && ip link delete docker0")?
        .ok()?;
    until("the private network to go", || {
        Ok(!colby.run(&LIST)?.stdout.contains("172.17."))
    })
}

fn flushed(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    let (colby, munster) = nodes(cluster)?;
    let unruled = format!("TCP:{}:{UNRULED}", colby.ip);
    let status = ["dsictl", "--json", "node", "list"];
    colby.sh("nft=$(command -v nft) && mv $nft /usr/sbin/nft.moved && /usr/sbin/nft.moved flush ruleset")?.ok()?;
    let reported = colby.poll(&status, "cannot close the perimeter: cannot run nft");
    let was_open = answers(munster, &unruled);
    colby
        .run(&["mv", "/usr/sbin/nft.moved", "/usr/sbin/nft"])?
        .ok()?;
    reported.and(was_open)?;
    until("the error to be cleared", || {
        Ok(!colby.run(&status)?.ok()?.stdout.contains("perimeter"))
    })?;
    is_dropped(colby, munster, &unruled)?;

    colby
        .run(&["nft", "flush", "chain", "inet", "dsi", "check"])?
        .ok()?;
    colby.poll(&LIST, "\"refused\" drop")?;
    is_dropped(colby, munster, &unruled)
}

/// Runs a step that starts or stops daemons.
fn with_control(
    cluster: &mut Cluster,
    step: impl FnOnce(&Cluster, &mut Control) -> TestResult,
) -> TestResult {
    let kept = cluster
        .kept
        .take()
        .and_then(|kept| kept.downcast::<Kept>().ok());
    let mut kept = kept.ok_or_else(|| Failure::new("the setup has left nothing"))?;
    let result = step(cluster, &mut kept.control);
    cluster.kept = Some(kept);
    result
}

fn fail_safe(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    with_control(cluster, |cluster, control| {
        let (colby, munster) = nodes(cluster)?;
        let _sshd = serve(colby, &[], 2222)?;
        let ssh = format!("TCP:{}:2222", colby.ip);
        is_dropped(colby, munster, &ssh)?;
        for ports in ["2222", ""] {
            let edit = format!("s/^fail_safe_ports = .*/fail_safe_ports = [{ports}]/");
            colby
                .run(&["sed", "-i", &edit, "/var/lib/dsi/server/ssd.toml"])?
                .ok()?;
            control.ssd.stop()?;
            control.ssd = start_ssd(colby)?;
            match ports {
                "" => until("the port to close", || {
                    Ok(!colby.run(&LIST)?.stdout.contains("2222"))
                })?,
                _ => answers(munster, &ssh)?,
            }
        }
        Ok(())
    })
}

fn before_the_module(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    apply(
        cluster,
        "mode='enforcing' default='deny' refusal='reject' perimeter='closed'",
    )?;
    let (colby, munster) = nodes(cluster)?;
    let before = Counters::of(colby)?;
    is_dropped(colby, munster, &format!("TCP:{}:{UNRULED}", colby.ip))?;
    let denials = Counters::of(colby)?.refusals(&before)?;
    check!(denials.is_empty(), "the module saw the packet: {denials:?}");
    answers(munster, &format!("TCP:{}:{RULED}", colby.ip))
}

fn enrolment(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    with_control(cluster, |cluster, control| {
        insmod(cluster.node("munster")?, &[])?;
        control.join(cluster, "munster", 2)
    })?;
    let (colby, munster) = nodes(cluster)?;
    for address in addresses(colby) {
        answers(munster, &format!("TCP:{address}:{UNRULED}"))?;
    }
    let command = |verb| {
        control(cluster)?
            .dsictl(cluster, &["node", verb, "munster"])?
            .ok()
    };
    let member = address6(munster.index).to_string();
    command("quarantine")?;
    until("munster to leave the set", || {
        Ok(!colby.run(&LIST)?.stdout.contains(&member))
    })?;
    let probe = format!("TCP:{}:{UNUSED}", colby.ip);
    is_dropped(colby, munster, &probe)?;
    command("restore")?;
    control(cluster)?.wait_connected(cluster, "munster")
}

/// The table outlives the manager that loaded it, and the next one removes it.
fn reopened(cluster: &mut Cluster) -> TestResult {
    close(cluster)?;
    with_control(cluster, |cluster, control| {
        let colby = cluster.node("colby")?;
        colby.run(&["nft", "add", "table", "inet", "other"])?.ok()?;
        control.smd[0].1.stop()?;
        colby.run(&LIST)?.ok()?;
        control.smd[0].1 = start_smd(colby)?;
        control.wait_connected(cluster, "colby")
    })?;
    apply(cluster, "mode='enforcing' default='allow'")?;
    let colby = cluster.node("colby")?;
    let tables = || colby.run(&["nft", "list", "tables"])?.says("inet other");
    until("the table to go", || {
        Ok(!tables()?.stdout.contains("inet dsi"))
    })
}

fn sctp(cluster: &mut Cluster) -> TestResult {
    let policy = format!(
        "<DSP xmlns='urn:dsi:dsp:1' encryption='optional' {CLOSED}><allow from='default' to='default'/>\
         <allow from='outside' to='default' sctp='{RULED}'/><allow from='default' to='outside' sctp='{UNRULED}'/></DSP>"
    );
    control(cluster)?.ensure_policy(cluster, "/root/perimeter.xml", &policy)?;
    let (colby, munster) = nodes(cluster)?;
    colby.poll(&LIST, "sctp")?;
    let mut servers = Vec::new();
    for (node, port) in [(colby, RULED), (colby, UNRULED), (munster, UNRULED)] {
        let listen = format!("SCTP4-LISTEN:{port},fork");
        servers.push(node.spawn("sctp", &["socat", &listen, "PIPE"])?);
        node.poll(&["cat", "/proc/net/sctp/eps"], &format!(" {port} "))?;
    }
    let to = |node: &Node, port| format!("SCTP4:{}:{port},shut-none", node.ip);
    answers(munster, &to(colby, RULED))?;
    answers(colby, &to(munster, UNRULED))?;
    is_dropped(colby, munster, &to(colby, UNRULED))
}

/// Runs the boot guard as its unit does after a boot without the module. munster is a member by now.
fn without_module(cluster: &mut Cluster) -> TestResult {
    apply(cluster, "mode='enforcing' unload='permit'")?;
    with_control(cluster, |cluster, control| {
        for (name, smd) in &mut control.smd {
            smd.stop()?;
            cluster.node(name)?.run(&["rmmod", "dsm"])?.ok()?;
        }
        let (colby, munster) = nodes(cluster)?;
        colby.sh("rm -f /run/dsi/policy-in-force")?.ok()?;
        control.smd[0].1 = start_smd(colby)?;
        let to = |port| format!("TCP:{}:{port}", colby.ip);
        answers(munster, &to(UNRULED))?;
        colby
            .run(&["smd", "guard"])?
            .exits_with(1)?
            .says("dsm is not loaded, so only")?;
        answers(munster, &to(RULED))?;
        let counter = ["nft", "list", "counter", "inet", "dsi-guard", "refused"];
        colby.run(&["nft", "flush", "ruleset"])?.ok()?;
        colby.poll(&counter, "packets")?;
        let before = colby.run(&counter)?.ok()?.stdout;
        blocked(client(munster, &to(UNRULED), 170), || {
            until("the packet to be counted", || {
                Ok(colby.run(&counter)?.ok()?.stdout != before)
            })
        })?;
        insmod(colby, &[])?;
        until("the table to go", || {
            Ok(!colby
                .run(&["nft", "list", "tables"])?
                .ok()?
                .stdout
                .contains("dsi-guard"))
        })
    })
}
