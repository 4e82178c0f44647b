//! Two operators run unchanged signalling programs on both links, under the manual's recipe. The cluster has its
//! managers and the default settings, so the links carry the tunnel.

use super::{LINKS, with_cut};
use crate::support::deployment::{Control, Families, insmod};
use crate::support::enrol::in_zone;
use crate::support::policies::{Denial, until};
use crate::support::probe::nodes;
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "carriers",
    proves: "signalling programs of two operators stay apart in the tunnel, and survive the loss of its link",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests! {
        "freediameter-other-operator-denied-own-peer-and-cut-link-ok" => diameter,
        "osmo-stp-other-operator-denied-own-peer-and-cut-link-ok" => sigtran,
    },
};

/// Each operator's name, client zone, server zone, and what it adds to the standard port.
const OPERATORS: [(&str, u32, u32, u16); 2] = [("north", 30, 31, 0), ("south", 40, 41, 10)];

/// The network of the management carries neither the tunnel nor probes.
const ONLY_MANAGEMENT: &str =
    "nft 'add table inet m; add chain inet m in { type filter hook input priority 0; }
add rule inet m in iifname eth0 udp dport 7434-7436 drop'";

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        let script = format!("set -e; me={}\n{LINKS}\n{ONLY_MANAGEMENT}", node.index);
        node.sh(&script)?.ok()?;
        insmod(node, &[])?;
    }
    let members = [("munster", 1), ("colby", 2)];
    let control = Control::start(cluster, "munster", &members, Families::Found)?;
    for link in ["10.71.0.0/24", "10.72.0.0/24"] {
        control.dsictl(cluster, &["net", "accept", link])?.ok()?;
    }
    for (_, snid) in members {
        until("the addresses of both links", || {
            let list = control
                .dsictl(cluster, &["--json", "node", "ls"])?
                .ok()?
                .stdout;
            Ok([71, 72]
                .iter()
                .all(|link| list.contains(&format!("10.{link}.0.{snid}"))))
        })?;
    }
    let page = include_str!("../../../../../docs/policy/recipes.md");
    let section = page.split("## Separate carriers' signalling").nth(1);
    let rules = section.and_then(|it| it.split("```").nth(1)?.strip_prefix("xml"));
    let rules = rules.ok_or_else(|| Failure::new("the manual has no recipe for carriers"))?;
    let policy = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">{rules}
             <allow from="default" to="default outside"/><allow from="outside" to="default"/></DSP>"#
    );
    control.ensure_policy(cluster, "/root/policy.xml", &policy)?;
    cluster.kept = Some(Box::new(control));
    Ok(())
}

/// Cuts the link that carries the tunnel, and runs `f` once the tunnel is on the other.
fn with_tunnel_cut(cluster: &Cluster, f: impl FnOnce() -> TestResult) -> TestResult {
    let (munster, endpoints) = (
        cluster.node("munster")?,
        ["wg", "show", "dsi0", "endpoints"],
    );
    let is_on_first = munster.run(&endpoints)?.ok()?.stdout.contains("10.71.0.2:");
    let [used, other] = if is_on_first { [71, 72] } else { [72, 71] };
    munster.run(&endpoints)?.says(&format!("10.{used}.0.2:"))?;
    with_cut(cluster, used, || {
        let began = std::time::Instant::now();
        munster.poll(&endpoints, &format!("10.{other}.0.2:"))?;
        println!(
            "     the tunnel changed its link after {:.1?}",
            began.elapsed()
        );
        f()
    })
}

fn start(node: &Node, zone: u32, program: &str, settings: &str) -> Result<Process, Failure> {
    let name = format!("{program}-{zone}");
    let name = name.replace(' ', "");
    node.write(&format!("/etc/{name}.conf"), settings)?;
    let script = in_zone(zone, &format!("exec {program} -c /etc/{name}.conf"));
    node.spawn(&name, &["sh", "-c", &script])
}

/// The sum of some counters of SCTP.
fn counted(node: &Node, pattern: &str) -> Result<u64, Failure> {
    let lines = node.run(&["grep", "-E", pattern, "/proc/net/sctp/snmp"])?;
    let text = lines.ok()?.stdout;
    Ok(text
        .split_whitespace()
        .filter_map(|it| it.parse::<u64>().ok())
        .sum())
}

/// North's client has tried south's server, too.
fn other_operator_is_denied(colby: &Node, mark: u64) -> TestResult {
    let denial = Denial::wait(colby, mark, "denied sscid=30 ssnid=1 tscid=41 tsnid=2")?;
    denial.says("reason", "no-permission")
}

fn diameter_settings(name: &str, node: u8, port: u16, rest: &str) -> String {
    let load = |it| format!("LoadExtension = \"/usr/lib/freeDiameter/{it}.fdx\";\n");
    let dictionaries = ["dict_nasreq", "dict_dcca"].map(load).concat();
    format!(
        r#"Identity = "{name}.example"; Port = {port}; SecPort = 0; No_TCP; No_IPv6; TcTimer = 5;
           ListenOn = "10.71.0.{node}"; ListenOn = "10.72.0.{node}";
           {dictionaries}{rest}"#
    )
}

fn diameter_peer(name: &str, node: u8, port: u16) -> String {
    format!(
        r#"ConnectPeer = "{name}.example" {{ ConnectTo = "10.71.0.{node}"; ConnectTo = "10.72.0.{node}"; Port = {port}; No_TLS; }};"#
    )
}

/// A client's latest count of its requests and their answers.
fn summary(client: &Process) -> Result<String, Failure> {
    let output = client.output()?;
    let line = output.lines().rfind(|it| it.contains("CCR messages sent"));
    Ok(line.unwrap_or_default().to_owned())
}

fn diameter(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    // freeDiameter closes an association whose send buffer stays full for a second, as it can during the failover.
    for node in [munster, colby] {
        node.sh("sysctl net.core.wmem_default=67108864")?.ok()?;
    }
    munster
        .sh("modprobe sctp && sysctl net.sctp.rto_initial=1000 net.sctp.rto_max=2000")?
        .ok()?;
    let (mark, mut peers) = (colby.kernel_mark(), Vec::new());
    // Both servers would accept both clients.
    colby.write("/etc/accepted", "ALLOW_IPSEC *.example\n")?;
    let server = r#"LoadExtension = "/usr/lib/freeDiameter/acl_wl.fdx" : "/etc/accepted";
                    LoadExtension = "/usr/lib/freeDiameter/test_cc.fdx";"#;
    let known =
        OPERATORS.map(|(name, .., more)| diameter_peer(&format!("hss.{name}"), 2, 3868 + more));
    for (name, client_zone, server_zone, more) in OPERATORS {
        let settings = diameter_settings(&format!("hss.{name}"), 2, 3868 + more, server);
        let hss = start(colby, server_zone, "freeDiameterd", &settings)?;
        hss.wait_line("Local server address")?;
        let client = format!(
            r#"LoadExtension = "/usr/lib/freeDiameter/test_ccload.fdx" : "hss.{name}.example";{}"#,
            known.concat()
        );
        let settings = diameter_settings(&format!("mme.{name}"), 1, 3868 + more, &client);
        let mme = start(munster, client_zone, "freeDiameterd", &settings)?;
        mme.wait_line("-> 'STATE_OPEN'")?;
        peers.push((name, mme, hss));
    }
    other_operator_is_denied(colby, mark)?;

    let (mme, received) = (&peers[0].1, || {
        counted(munster, "SctpIn(Order|Unorder)Chunks")
    });
    let sent = || counted(munster, "SctpOut(Order|Unorder)Chunks");
    let answers_come = || {
        let before = received()?;
        until("answers", || Ok(received()? > before + 200))
    };
    mme.signal(12)?;
    answers_come()?;
    mme.wait_line("CCR messages sent")?;
    with_tunnel_cut(cluster, || {
        answers_come()?;
        answers_come()?;
        mme.signal(12)?;
        mme.wait_line("CCRs off")?;
        let mut last = 0;
        until("the last answer", || {
            let now = sent()?;
            Ok(std::mem::replace(&mut last, now) == now && summary(mme)?.contains(" 0 missing"))
        })
    })?;
    for (name, mme, hss) in &peers {
        for output in [mme.output()?, hss.output()?] {
            let opened = Vec::from_iter(output.lines().filter(|it| it.contains("'STATE_OPEN'")));
            check!(opened.len() == 1 && opened[0].contains(name), "{output}");
        }
    }
    mme.stop()?;
    let summary = summary(mme)?;
    check!(
        summary.contains(" 0 errors") && summary.contains(" 0 missing"),
        "{summary}"
    );
    println!("     {summary}");
    Ok(())
}

fn sigtran_settings(zone: u32, rest: &str) -> String {
    format!(
        "log stderr\n logging filter all 1\n logging color 0\n logging level lss7 debug\n logging level lm3ua debug\n\
         line vty\n bind 127.0.0.{zone}\ncs7 instance 0\n point-code 0.0.{}\n{rest}",
        zone % 7 + 1
    )
}

fn sigtran(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    munster.sh("modprobe sctp && sysctl net.sctp.hb_interval=500 net.sctp.rto_max=2000 net.sctp.path_max_retrans=2")?.ok()?;
    let (mark, mut peers) = (colby.kernel_mark(), Vec::new());
    let links = OPERATORS.map(|(name, .., more)| {
        format!(
            " asp {name} {} 0 m3ua\n  local-ip 10.71.0.1\n  local-ip 10.72.0.1\n  remote-ip 10.71.0.2\n  remote-ip 10.72.0.2\n  \
             role asp\n  sctp-role client\n as {name} m3ua\n  asp {name}\n  routing-key 0 0.1.{}\n",
            2905 + more,
            more / 10 + 1
        )
    });
    for (name, client_zone, server_zone, more) in OPERATORS {
        let listener = format!(
            " xua rkm routing-key-allocation dynamic-permitted\n listen m3ua {}\n  accept-asp-connections dynamic-permitted\n  \
             local-ip 10.71.0.2\n  local-ip 10.72.0.2\n",
            2905 + more
        );
        let stp = start(
            colby,
            server_zone,
            "osmo-stp",
            &sigtran_settings(server_zone, &listener),
        )?;
        colby.poll(
            &["cat", "/proc/net/sctp/eps"],
            &format!(" {} ", 2905 + more),
        )?;
        let client = start(
            munster,
            client_zone,
            "osmo-stp",
            &sigtran_settings(client_zone, &links.concat()),
        )?;
        stp.wait_line("ASP_ACTIVE")?;
        peers.push((name, client, stp));
    }
    other_operator_is_denied(colby, mark)?;
    let established = || {
        let script = "awk '$5 == 3 { print $7 }' /proc/net/sctp/assocs | sort";
        Ok::<_, Failure>(munster.sh(script)?.ok()?.stdout)
    };
    let before = established()?;
    check_eq!(before.lines().count(), 2, "associations");
    with_tunnel_cut(cluster, || {
        let active = "awk '$1 ~ /^10.7[12].0.2$/ && $NF == 2 { n++ } END { print n \" active\" }' /proc/net/sctp/remaddr";
        let heard = counted(munster, "SctpInCtrlChunks")?;
        until("heartbeats", || {
            Ok(counted(munster, "SctpInCtrlChunks")? > heard + 20)
        })?;
        munster.poll(&["sh", "-c", active], "4 active")?;
        check_eq!(established()?, before, "associations with one link");
        Ok(())
    })
}
