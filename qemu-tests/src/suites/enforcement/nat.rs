//! Checks that NAT on a node changes no verdict, with nftables, iptables and IPVS.
//!
//! Each node has two containers on a bridge, in the same private network, as with Docker. `stranger` is outside the
//! cluster. Ports differ before and after translation, and the policy names only the database's own.

mod queue;
mod unmapped;

use serde_json::json;

use crate::support::enrol::{tell, unload};
use crate::support::policies::{Counters, Denial, Regime, kept, until};
use crate::support::traffic::ALLOWED_MS;
use crate::support::verdicts::{
    self, APP, Addresses, COLBY, DB, IPVS_PORT, NODES, OTHER, PORT, Place, RULE, Route, Servers,
    at, denials, enforce,
};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::pcap::Frame;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "nat",
    proves: "NAT on a node changes no verdict, and an address that is not in the node map bypasses no deny",
    nodes: &[
        NodeSpec::new("munster"),
        NodeSpec::new("colby"),
        NodeSpec::new("stranger"),
    ],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "redirect-other-denied-app-ok" => |c| translated(c, "colby", REDIRECT, HOST, route(MUNSTER, COLBY, 81)),
        "iptables-redirect-other-denied-app-ok" => |c| translated(c, "colby", IPTABLES_REDIRECT, HOST, route(MUNSTER, COLBY, 81)),
        "service-address-other-denied-app-ok" => |c| translated(c, "munster", SERVICE_RULES, HOST, route(MUNSTER, SERVICE, 80)),
        "iptables-service-with-random-ports-other-denied-app-ok" => |c| translated(c, "munster", IPTABLES_SERVICE, HOST, route(MUNSTER, SERVICE, 80)),
        "masqueraded-container-other-denied-app-ok" => |c| translated(c, "munster", MASQUERADE, HOST, route(container("munster"), COLBY, PORT)),
        "published-port-other-denied-app-ok" => |c| translated(c, "colby", PUBLISH, CONTAINED, route(MUNSTER, COLBY, 81)),
        "hairpin-other-denied-app-ok" => |c| translated(c, "colby", PUBLISH, CONTAINED, route(container("colby"), COLBY, 81)),
        "between-containers-other-denied-app-ok" => |c| translated(c, "colby", "true", CONTAINED, route(container("colby"), TWO, PORT)),
        "service-of-a-container-other-denied-app-ok" => service_of_a_container,
        "resolver-on-loopback-other-denied-app-ok" => resolver,
        "every-packet-through-nat-other-denied-app-ok" => every_packet,
        "ipvs-at-the-client-other-denied-app-ok" => |c| translated(c, "munster", &ipvs(SERVICE, COLBY), HOST, route(MUNSTER, SERVICE, IPVS_PORT)),
        "ipvs-at-the-server-other-denied-app-ok" => |c| translated(c, "colby", &ipvs(COLBY, COLBY), HOST, route(MUNSTER, COLBY, IPVS_PORT)),
        "ipvs-to-a-container-other-denied-app-ok" => |c| translated(c, "colby", &ipvs(COLBY, TWO), CONTAINED, route(MUNSTER, COLBY, IPVS_PORT)),
        "ipvs-as-kube-proxy-other-denied-app-ok" => kube_proxy,
        "node-port-with-rules-for-nodes-denied-without-ok" => node_port,
        "outside-through-nat-denied-by-rule-ok" => outside,
        "unasked-datagram-to-outside-denied-the-answer-ok" => answer_after_refusal,
        "datagram-to-a-backend-outside-denied-its-service-ok" => backend_outside,
        "forwarded-in-a-user-namespace-denied-in-a-container-ok" => user_namespace,
        "replay-to-a-translated-port-denied-its-own-ok" => replay,
        "connection-to-a-service-aborted-when-its-rule-goes-its-twin-ok" => revoked,
        "filter-in-user-space-other-denied-app-ok" => queue::filter,
        "unmapped-source-denied-a-mapped-one-ok" => unmapped::source,
        "unmapped-destination-denied-once-mapped-ok" => unmapped::destination,
        "unmapped-behind-a-published-port-denied-a-mapped-one-ok" => unmapped::published,
        "unmapped-on-loopback-other-denied-app-ok" => unmapped::loopback,
        "unload-under-translated-traffic-ok" => unload_under_traffic,
    },
};

const MUNSTER: Place<'static> = Place::host("munster");
const HOST: Place<'static> = Place::host("colby");
/// The database's container, and its addresses.
const CONTAINED: Place<'static> = Place {
    node: "colby",
    prefix: "ip netns exec two",
};
const TWO: Addresses<'static> = ["172.17.0.3", "fd17::3"];
const SERVICE: Addresses<'static> = ["10.99.0.1", "fd99::1"];
const PRIVATE: [&str; 2] = ["172.17.0.0/24", "fd17::/64"];

const fn container(node: &str) -> Place<'_> {
    Place {
        node,
        prefix: "ip netns exec one",
    }
}

const fn route<'a>(from: Place<'a>, to: Addresses<'a>, port: u16) -> Route<'a> {
    Route { from, to, port }
}

const CONTAINERS: &str = "set -e; modprobe -a veth br_netfilter
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0
ip netns add one; ip netns add two
ip -batch - <<E
link add box up type bridge
addr add 172.17.0.1/24 dev box
addr add fd17::1/64 dev box nodad
link add one master box up type veth peer name eth0 netns one
link add two master box up type veth peer name eth0 netns two
route add 10.99.0.0/24 via 10.77.0.3
route add fd99::/64 via fd77::3
E
for box in one:2 two:3; do
ip netns exec ${box%:*} sysctl -qw net.ipv6.conf.eth0.accept_dad=0
ip -n ${box%:*} -batch - <<E
link set lo up
link set eth0 up
addr add 172.17.0.${box#*:}/24 dev eth0
addr add fd17::${box#*:}/64 dev eth0 nodad
route add 0.0.0.0/0 via 172.17.0.1
route add ::/0 via fd17::1
E
done";

/// Defines `nat CHAIN RULE...`, which adds rules to an nftables chain.
const NAT: &str = r#"set -e
nat() { chain=$1; shift; priority=-100; [ $chain != postrouting ] || priority=100
  { echo "add table inet t; add chain inet t $chain { type nat hook $chain priority $priority; }"
    printf "add rule inet t $chain meta l4proto { tcp, udp } %s\n" "$@"; } | $inside nft -f -; }"#;

const REDIRECT: &str = "nat prerouting 'th dport 81 redirect to :5432'";
const IPTABLES_REDIRECT: &str = "for tables in iptables ip6tables; do for protocol in tcp udp; do
  $tables -t nat -A PREROUTING -p $protocol --dport 81 -j REDIRECT --to-ports 5432; done; done";
const SERVICE_RULES: &str = "for chain in output prerouting; do
  nat $chain 'ip daddr 10.99.0.1 dnat ip to 10.77.0.2:5432' 'ip6 daddr fd99::1 dnat ip6 to [fd77::2]:5432'; done";
const IPTABLES_SERVICE: &str = "for protocol in tcp udp; do
  iptables -t nat -A OUTPUT -p $protocol -d 10.99.0.1 -j DNAT --to-destination 10.77.0.2:5432
  ip6tables -t nat -A OUTPUT -p $protocol -d fd99::1 -j DNAT --to-destination [fd77::2]:5432; done
for tables in iptables ip6tables; do $tables -t nat -A POSTROUTING -o eth0 -j MASQUERADE --random-fully; done";
const MASQUERADE: &str = "nat postrouting 'oifname eth0 masquerade'";
const PUBLISH: &str = "nat prerouting 'th dport 81 dnat ip to 172.17.0.3:5432' 'th dport 81 dnat ip6 to [fd17::3]:5432'
nat postrouting 'ip saddr 172.17.0.0/24 ct status dnat masquerade' 'ip6 saddr fd17::/64 ct status dnat masquerade'";

/// An IPVS service for the database.
fn ipvs(service: Addresses<'_>, real: Addresses<'_>) -> String {
    let lines = service.into_iter().zip(real).flat_map(|(service, real)| {
        let (service, real) = (at(service, IPVS_PORT), at(real, PORT));
        ["-t", "-u"]
            .map(|kind| format!("-A {kind} {service} -s rr\n-a {kind} {service} -r {real} -m\n"))
    });
    format!("ipvsadm --restore <<E\n{}E", lines.collect::<String>())
}

fn set_private(cluster: &Cluster, name: &str, networks: &[&str]) -> TestResult {
    let request = json!(["networks-set", {"networks": networks}]);
    tell(cluster.node(name)?, &[request])?.ok().map(drop)
}

/// NAT and IPVS are loaded after the module, by their first rules.
fn setup(cluster: &mut Cluster) -> TestResult {
    verdicts::setup(cluster)?;
    for name in NODES {
        cluster.node(name)?.sh(CONTAINERS)?.ok()?;
        set_private(cluster, name, &PRIVATE)?;
    }
    Ok(())
}

/// Runs a check while a node has these rules.
fn with_rules(
    cluster: &Cluster,
    name: &str,
    rules: &str,
    check: impl FnOnce() -> TestResult,
) -> TestResult {
    let node = cluster.node(name)?;
    node.sh(&format!("{NAT}\n{rules}"))?.ok()?;
    let result = check();
    // A later client that draws the same port must not get this translation.
    let clear =
        "nft flush ruleset && conntrack -F && { test ! -e /proc/net/ip_vs || ipvsadm --clear; }";
    node.sh(clear)?.ok()?;
    result
}

fn translated(
    cluster: &Cluster,
    name: &str,
    rules: &str,
    server: Place<'_>,
    route: Route<'_>,
) -> TestResult {
    enforce(cluster, "", RULE)?;
    let _servers = Servers::start(cluster, server)?;
    with_rules(cluster, name, rules, || route.gives_both_verdicts(cluster))
}

/// The node translates a service address for its containers, as kube-proxy does with iptables.
fn service_of_a_container(cluster: &mut Cluster) -> TestResult {
    set_private(
        cluster,
        "munster",
        &[&PRIVATE[..], &["10.99.0.0/24", "fd99::/64"]].concat(),
    )?;
    let rules = format!("{SERVICE_RULES}\n{MASQUERADE}");
    let result = translated(
        cluster,
        "munster",
        &rules,
        HOST,
        route(container("munster"), SERVICE, 80),
    );
    set_private(cluster, "munster", &PRIVATE)?;
    result
}

/// Docker's resolver listens on loopback in the container, behind a translated port.
fn resolver(cluster: &mut Cluster) -> TestResult {
    let rules = "inside='ip netns exec two'
        nat output 'ip daddr 127.0.0.11 dnat ip to 127.0.0.1:5432' 'ip6 daddr ::1 th dport 53 dnat ip6 to [::1]:5432'";
    translated(
        cluster,
        "colby",
        rules,
        CONTAINED,
        route(CONTAINED, ["127.0.0.11", "::1"], 53),
    )
}

/// Both nodes translate each packet.
fn every_packet(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, r#"tcp_labels="every-packet""#, RULE)?;
    let _servers = Servers::start(cluster, CONTAINED)?;
    let route = route(container("munster"), COLBY, 81);
    let check = || {
        with_rules(cluster, "colby", PUBLISH, || {
            route.gives_both_verdicts(cluster)
        })
    };
    with_rules(cluster, "munster", MASQUERADE, check)
}

/// The service address is local, and IPVS uses conntrack so that the node can masquerade.
fn kube_proxy(cluster: &mut Cluster) -> TestResult {
    let service = ["10.98.0.1", "fd98::1"];
    let rules = format!(
        "{}\n{MASQUERADE}\nsysctl -qw net.ipv4.vs.conntrack=1
         ip link add kube-ipvs0 up type dummy; ip addr add 10.98.0.1 dev kube-ipvs0; ip addr add fd98::1 dev kube-ipvs0 nodad",
        ipvs(service, COLBY)
    );
    enforce(cluster, "", RULE)?;
    let _servers = Servers::start(cluster, HOST)?;
    with_rules(cluster, "munster", &rules, || {
        route(MUNSTER, service, IPVS_PORT).gives_both_verdicts(cluster)?;
        route(container("munster"), service, IPVS_PORT).gives_both_verdicts(cluster)
    })
}

/// munster passes another node's packets on, under its own address and SnID.
fn node_port(cluster: &mut Cluster) -> TestResult {
    let rules = format!(
        "nat prerouting 'th dport 81 dnat ip to 10.77.0.2:5432' 'th dport 81 dnat ip6 to [fd77::2]:5432'\n{MASQUERADE}"
    );
    let route = route(HOST, ["10.77.0.1", "fd77::1"], 81);
    let [munster, colby] = [cluster.node("munster")?, cluster.node("colby")?];
    enforce(cluster, "", RULE)?;
    let _servers = Servers::start(cluster, HOST)?;
    with_rules(cluster, "munster", &rules, || {
        route.allows(cluster, APP)?;
        let head = format!("denied sscid={OTHER} ssnid=1 tscid={DB} tsnid=2");
        route.denies(cluster, OTHER, colby, &head, "no-permission")?;
        let from_munster = "<rules><network_permission><source_ScID>other</source_ScID><source_SnID>1</source_SnID>\
             <target_ScID>db</target_ScID><grant>send connect</grant></network_permission>";
        verdicts::install(
            cluster,
            &verdicts::policy("", RULE).replace("<rules>", from_munster),
        )?;
        let head = format!("denied sscid={OTHER} ssnid=2 tscid=2 tsnid=1");
        route.denies(cluster, OTHER, munster, &head, "wrong-source")?;
        route.allows(cluster, APP)
    })
}

/// A container, and a node's port that leads outside. The rule names the address that the program uses.
fn outside(cluster: &mut Cluster) -> TestResult {
    let [munster, stranger] = [cluster.node("munster")?, cluster.node("stranger")?];
    stranger
        .sh(&format!("install -D -t /srv/{DB} /opt/dsi/bin/dsi-traffic"))?
        .ok()?;
    let _servers = Servers::start(cluster, Place::host("stranger"))?;
    let allowed = r#"<allow from="app" to="outside" tcp="81 5432" udp="81 5432"/>"#;
    enforce(cluster, "", allowed)?;
    let rules = format!(
        "nat prerouting 'th dport 81 dnat ip to 10.77.0.3:5432' 'th dport 81 dnat ip6 to [fd77::3]:5432'\n{MASQUERADE}"
    );
    with_rules(cluster, "munster", &rules, || {
        let direct = route(container("munster"), ["10.77.0.3", "fd77::3"], PORT);
        let forwarded = route(container("munster"), ["10.77.0.1", "fd77::1"], 81);
        let (wire, mark) = (cluster.switch.mark(), munster.kernel_mark());
        let head = format!("denied sscid={OTHER} ssnid=1 tscid=outside tsnid=0");
        direct.allows(cluster, APP)?;
        direct.clients(cluster, OTHER, "", verdicts::FAILS_AT_ONCE)?;
        denials(munster, mark, &head, "no-permission")?;
        forwarded.allows(cluster, APP)?;
        forwarded.denies(cluster, OTHER, munster, &head, "no-permission")?;
        let frames = cluster.switch.frames_since(wire)?;
        let packets: Vec<_> = frames.iter().filter_map(Frame::ipv4).collect();
        check!(!packets.is_empty(), "nothing was captured");
        check!(
            packets.iter().all(|packet| packet.options.is_empty()),
            "a label left the cluster"
        );
        Ok(())
    })
}

/// With NAT, a datagram is refused only after its call was allowed. That does not make its sender the flow's client.
fn answer_after_refusal(cluster: &mut Cluster) -> TestResult {
    let [colby, stranger] = [cluster.node("colby")?, cluster.node("stranger")?];
    enforce(cluster, "", r#"<allow from="outside" to="db" udp="7110"/>"#)?;
    with_rules(cluster, "colby", REDIRECT, || {
        let (peer, mark) = (format!("{}:7111", stranger.ip), colby.kernel_mark());
        let steps = format!(
            "exec /srv/{DB}/dsi-sock-probe socket,s,2,2,0 bind,s,0.0.0.0:7110 \
             failing,send,s,unasked,{peer} recv,s send,s,answer,{peer}"
        );
        let server = colby.spawn("asked", &["sh", "-c", &steps])?;
        server.wait_line("failing ok")?;
        Denial::wait(
            colby,
            mark,
            &format!("denied sscid={DB} ssnid=2 tscid=outside"),
        )?;
        let client = format!(
            "dsi-sock-probe socket,s,2,2,0 bind,s,{peer} timeout,s,{ALLOWED_MS} send,s,question,{}:7110 recv,s",
            colby.ip
        );
        stranger.sh(&client)?.ok()?.says("answer").map(drop)
    })
}

/// After NAT, both datagrams have the same addresses and ports. The verdict for one is not the other's.
fn backend_outside(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let [service, backend] = ["10.99.0.1:80", "10.77.0.3:5432"];
    let rules = format!("nat output 'ip daddr 10.99.0.1 dnat ip to {backend}'");
    for (allowed, denied) in [(service, backend), (backend, service)] {
        let to = allowed.replace(':', r#"" udp=""#);
        enforce(cluster, "", &format!(r#"<allow from="app" to="{to}"/>"#))?;
        let steps = format!(
            "/srv/{APP}/dsi-sock-probe socket,s,2,2,0 send,s,first,{allowed} send,s,cached,{allowed} \
             failing,send,s,other,{denied} send,s,last,{allowed}"
        );
        let mark = munster.kernel_mark();
        with_rules(cluster, "munster", &rules, || {
            munster.sh(&steps)?.ok().map(drop)
        })?;
        Denial::wait(
            munster,
            mark,
            &format!("denied sscid={APP} ssnid=1 tscid=outside"),
        )?;
    }
    Ok(())
}

/// Whoever owns a namespace writes its NAT rules, and must not turn app's packets to it into packets to the database.
fn user_namespace(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    enforce(cluster, "", RULE)?;
    let _servers = Servers::start(cluster, CONTAINED)?;
    let owner = [
        "unshare",
        "-Un",
        "sh",
        "-c",
        "echo ready; exec sleep infinity",
    ];
    let owner = colby.spawn("owner", &owner)?;
    owner.wait_line("ready")?;
    let script = format!(
        "{NAT}
ip netns attach owned {}
ip link add owned master box up type veth peer name eth0 netns owned
ip netns exec owned sysctl -qw net.ipv6.conf.eth0.accept_dad=0
ip -n owned link set eth0 up
ip -n owned addr add 172.17.0.4/24 dev eth0
ip -n owned addr add fd17::4/64 dev eth0 nodad
for name in one owned; do inside=\"ip netns exec $name\"
$inside sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
{PUBLISH}
done",
        owner.pid()
    );
    colby.sh(&script)?.ok()?;
    route(HOST, ["172.17.0.2", "fd17::2"], 81).allows(cluster, APP)?;
    let head = format!("denied sscid={APP} ssnid=2 tscid={DB} tsnid=2");
    route(HOST, ["172.17.0.4", "fd17::4"], 81).denies(cluster, APP, colby, &head, "bad-mac")?;
    colby
        .sh("ip netns del owned && ip netns exec one nft flush ruleset")?
        .ok()
        .map(drop)
}

/// A label for one port opens no other, even if both lead to the same server.
fn replay(cluster: &mut Cluster) -> TestResult {
    let [colby, stranger] = [cluster.node("colby")?, cluster.node("stranger")?];
    enforce(cluster, "", RULE)?;
    let _servers = Servers::start(cluster, HOST)?;
    let rules = "nat prerouting 'th dport { 81, 82 } redirect to :5432'";
    with_rules(cluster, "colby", rules, || {
        let wire = cluster.switch.mark();
        let client = format!(
            "/srv/{APP}/dsi-traffic udp-client --to 10.77.0.2:81 --timeout-ms {ALLOWED_MS}"
        );
        cluster.node("munster")?.sh(&client)?.ok()?;
        let frames = cluster.switch.frames_since(wire)?;
        let is_request = |frame: &&Frame| {
            frame
                .ipv4()
                .and_then(|packet| packet.ports())
                .is_some_and(|(_, to)| to == 81)
        };
        let request = frames
            .iter()
            .find(is_request)
            .ok_or_else(|| Failure::new("the request was not captured"))?;
        // The offsets of the destination port and of the UDP checksum, behind a header with a label.
        let (port, checksum) = (14 + 40 + 2, 14 + 40 + 6);
        let source = stranger.mac()?;
        for (to, is_genuine) in [(81_u16, true), (82, false), (PORT, false)] {
            let mut frame = request.0.clone();
            frame[6..12].copy_from_slice(&source);
            frame[port..port + 2].copy_from_slice(&to.to_be_bytes());
            frame[checksum..checksum + 2].fill(0);
            if to == PORT {
                // Some kernels drop a flow that clashes with a translated one, before the module sees it.
                colby.sh("conntrack -F")?.ok()?;
            }
            let before = Counters::of(colby)?;
            stranger
                .command(&["socat", "-u", "-", "INTERFACE:eth0"])
                .stdin(frame)
                .run()?
                .ok()?;
            let counter = if is_genuine {
                "in-labelled"
            } else {
                "refused-bad-mac"
            };
            until(counter, || {
                Ok(Counters::of(colby)?.rise(&before, counter)? > 0)
            })?;
            let delivered = Counters::of(colby)?.rise(&before, "in-labelled")?;
            check!(
                is_genuine || delivered == 0,
                "a replay to port {to} was delivered"
            );
        }
        Ok(())
    })
}

/// The client's socket sees only the service's address and port, and must still follow the rule for the database.
fn revoked(cluster: &mut Cluster) -> TestResult {
    const GO: &str = "/tmp/go";
    const ECONNABORTED: i32 = 103;
    let munster = cluster.node("munster")?;
    let regime: &Regime = kept(cluster)?;
    let _servers = Servers::start(cluster, HOST)?;
    with_rules(cluster, "munster", SERVICE_RULES, || {
        for (rule, expected) in [
            (RULE, "recv ok another".to_owned()),
            ("", format!("send errno={ECONNABORTED}")),
        ] {
            for (address, family) in SERVICE.into_iter().zip([2, 10]) {
                enforce(cluster, "", RULE)?;
                munster.remove(GO)?;
                let steps = format!(
                    "/srv/{APP}/dsi-sock-probe socket,s,{family},1,0 connect,s,{} send,s,question recv,s say,ready \
                     until,{GO} send,s,another recv,s",
                    at(address, 80)
                );
                let client = munster.spawn("stream", &steps.split(' ').collect::<Vec<_>>())?;
                client.wait_line("say ok ready")?;
                regime.enforce(munster, &verdicts::policy(r#"version_label="next""#, rule))?;
                munster.write(GO, "")?;
                client.join()?;
                let output = client.output()?;
                check!(output.contains(&expected), "{output}");
            }
        }
        Ok(())
    })
}

/// Unloading removes the hooks for NAT and IPVS while packets pass them. The harness fails a test if the kernel warns.
fn unload_under_traffic(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, "", RULE)?;
    let _servers = Servers::start(cluster, HOST)?;
    let [munster, colby] = [cluster.node("munster")?, cluster.node("colby")?];
    let rules = format!("{}\n{MASQUERADE}", ipvs(SERVICE, COLBY));
    with_rules(cluster, "munster", &rules, || {
        let before = Counters::of(munster)?;
        let client = format!(
            "exec /srv/{APP}/dsi-traffic udp-client --to {} --until-file /tmp/unloaded --keep-going",
            at(SERVICE[0], IPVS_PORT)
        );
        let client = munster.spawn("load", &["sh", "-c", &client])?;
        until("translated traffic", || {
            Ok(Counters::of(munster)?.rise(&before, "resealed")? > 100)
        })?;
        unload(munster)?;
        unload(colby)?;
        munster.write("/tmp/unloaded", "")?;
        client.join()?;
        let route = route(MUNSTER, SERVICE, IPVS_PORT);
        route.clients(cluster, APP, "", [0, 0]).map(drop)
    })
}
