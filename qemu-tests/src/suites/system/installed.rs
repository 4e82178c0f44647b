//! Tests that the Debian packages alone make a working cluster, as docs/getting-started/install.md describes. systemd starts the
//! module, the manager and the server, reloads a manager, restarts a killed daemon, and activates the policy before the
//! services that it confines.
//!
//! These nodes are ordinary machines: systemd is process 1, and their files are on disk. Two instances of a template
//! unit run the same program and get the zones of their units.

use serde_json::Value;

use crate::support::deployment::{
    PORT, wait_connected, wait_for_keys, wait_serving, without_fail_safe,
};
use crate::support::enrol::{in_zone, status};
use crate::support::packages::{MODULE, PROGRAMS, install, install_all, join, show};
use crate::support::policies::{Denial, WITHIN_10, ZONES, document, until};
use crate::support::traffic::{self, ALLOWED_MS, Traffic, blocked};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_BIN;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};

use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "installed",
    proves: "the packages make a cluster that enforces from boot and recovers by itself",
    nodes: &[
        NodeSpec::new("munster").installed().memory_mib(768),
        NodeSpec::new("colby").installed().tpm().memory_mib(768),
    ],
    needs: &[Need::Module, Need::Packages],
    setup,
    tests: tests! {
        "services-run-and-stay-within-their-permissions-ok" => services_run,
        "sealed-keys-are-of-no-use-without-the-tpm-denied" => sealed,
        "service-has-the-zone-of-its-unit-ok" => |c| in_the_zone_of_its_unit(c),
        "request-of-another-zone-denied" => |c| asks(c, DENIED),
        "request-of-its-own-zone-ok" => |c| asks(c, ALLOWED),
        "reload-makes-a-relay-and-a-whole-policy-goes-through-it-ok" => relayed,
        "whole-policy-goes-around-a-relay-that-is-gone-ok" => not_relayed,
        "manager-that-is-killed-comes-back-ok" => |c| killed(c, "colby", "smd"),
        "server-that-is-killed-comes-back-ok" => |c| killed(c, "munster", "ssd"),
        "nginx-serves-through-the-token-after-reloads-and-a-crash-of-smd-ok" => |c| super::nginx_token::recipe(c, POLICY),
        "upgrade-loses-no-request-ok" => upgraded,
        "node-that-starts-without-a-server-enforces-before-its-services-begin-ok" => started_alone,
        "node-whose-policy-is-damaged-starts-no-zone-until-a-server-gives-it-anew-ok" => damaged,
        "node-without-its-manager-enforces-denied" => removed,
    },
};

/// The program of the services, which bears label 20.
const ANSWER: &str = "/usr/local/bin/answer";
/// A service for each port.
const UNIT: &str = "[Service]\nExecStart=/usr/local/bin/answer udp-server --bind 0.0.0.0:%i\n\
[Install]\nWantedBy=multi-user.target\n";
/// The instance of port 7010 gets zone 10 by its unit, and may write into the journal; the other one is of zone 20, as its
/// program's label says.
const INSTANCES: &str = "<transition unit=\"answer@7010.service\"><parent_ScID>2</parent_ScID>\
<binary_ScID>20</binary_ScID><new_ScID>10</new_ScID></transition>\
<process_permission><source_ScID>10</source_ScID><target_ScID>2</target_ScID><grant>unix_send</grant></process_permission>\
<process_permission><source_ScID>20</source_ScID><target_ScID>2</target_ScID><grant>unix_send</grant></process_permission>";
const SERVICE: &str = "answer@7010";
const POLICY: &str = "/root/policy.xml";

/// The zone that may reach the service, and one that may not.
const ALLOWED: &str = "10";
const DENIED: &str = "20";

fn setup(cluster: &mut Cluster) -> TestResult {
    install_all(cluster.nodes(), PROGRAMS)?;
    for node in cluster.nodes() {
        // Nothing runs on a machine that belongs to no cluster.
        for service in ["smd", "ssd"] {
            check_eq!(show(node, service, "ActiveState")?, "inactive", "{service}");
        }
    }
    let munster = cluster.node("munster")?;
    let files = munster.run(&["dpkg", "--listfiles", "dsi"])?;
    files
        .says("/man1/dsictl-policy-apply.1.gz")?
        .says("/completions/dsictl.bash")?;
    let address = format!("{}:{PORT}", munster.ip);
    let init = ["dsictl", "cluster", "init", "telecom", "--server", &address];
    // `Traffic` counts frames on the wire.
    let direct = ["--transport", "direct"];
    munster.run(&[&init[..], &direct].concat())?.ok()?;
    without_fail_safe(munster)?;
    munster.run(&["ssd", "seal"])?.ok()?.says("no TPM")?;
    munster.run(&["systemctl", "start", "ssd"])?.ok()?;
    // The server is there before the module: it makes its sockets anew then, or a policy would cut them off.
    install_all(cluster.nodes(), MODULE)?;
    munster.run(&["modprobe", "dsm"])?.ok()?;
    let journal = ["journalctl", "--no-pager", "-u", "ssd"];
    munster.poll(&journal, "restarting to reopen sockets")?;
    wait_serving(munster)?;
    for node in cluster.nodes() {
        join(munster, node)?;
        if node.name == "colby" {
            // As udev does where there is one.
            node.sh("chown tss:tss /dev/tpmrm0 && smd seal")?
                .ok()?
                .says("machine's TPM")?;
        }
        node.run(&["systemctl", "start", "smd"])?.ok()?;
        wait_for_keys(node)?;
        wait_connected(munster, &node.name)?;
    }
    munster.write(
        POLICY,
        document("enforcing", &[ZONES, WITHIN_10, INSTANCES]),
    )?;
    munster
        .run(&["dsictl", "policy", "apply", "--timeout", "170s", POLICY])?
        .ok()?;
    let colby = cluster.node("colby")?;
    colby.write("/etc/systemd/system/answer@.service", UNIT)?;
    let script = format!(
        "cp {GUEST_BIN}/dsi-traffic {ANSWER} && dsictl label set --scid 20 {ANSWER} && systemctl daemon-reload &&
         systemctl enable --now {SERVICE} answer@7020"
    );
    colby.sh(&script)?.ok()?;
    wait_bound(colby)
}

/// Waits until both instances have bound their ports. systemd counts them as active before that.
fn wait_bound(colby: &Node) -> TestResult {
    until("the services to bind their ports", || {
        let sockets = colby.read("/proc/net/udp")?;
        let sockets = String::from_utf8_lossy(&sockets);
        Ok([7010, 7020]
            .iter()
            .all(|port| sockets.contains(&format!(":{port:04X} "))))
    })
}

fn services_run(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    for (node, service) in [(munster, "ssd"), (munster, "smd"), (colby, "smd")] {
        check_eq!(show(node, service, "ActiveState")?, "active", "{service}");
        check_eq!(show(node, service, "NRestarts")?, "0", "{service}");
        let mut log = node
            .run(&["journalctl", "--no-pager", "-u", service])?
            .ok()?;
        for bad in ["ERROR", "FATAL", "Permission denied", "not permitted"] {
            log = log.says_not(bad)?;
        }
    }
    check!(
        show(colby, "smd", "StatusText")?.contains("colby (SnID 2)"),
        "systemd should be told whose manager it is"
    );
    Ok(())
}

/// All other tests here run with colby's keys and the server's sealed; munster's own are not.
fn sealed(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let search = ["grep", "-rl", "PRIVATE KEY", "/var/lib/dsi"];
    check_eq!(
        munster.run(&search)?.stdout,
        "/var/lib/dsi/node/node.key\n",
        "keys in the clear"
    );
    colby.run(&search)?.exits_with(1)?;
    // The label keys lie beside the nodes' names.
    let search = ["grep", "-q", "munster", "/var/lib/dsi/node/peers.bin"];
    munster.run(&search)?.ok()?;
    colby.run(&search)?.exits_with(1)?;
    // Its whole disk in another machine.
    let script = "mount --bind /dev/null /dev/tpmrm0 && smd run";
    colby
        .run(&["unshare", "--mount", "sh", "-c", script])?
        .exits_with(1)?
        .says("machine seal error")
        .map(drop)
}

/// The ScID of a service's process on colby.
fn zone_of(colby: &Node, service: &str) -> Result<String, Failure> {
    let pid = show(colby, service, "MainPID")?.parse().ok();
    let output = colby.run(&["dsictl", "--json", "ps"])?.ok()?;
    let list: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    let mut processes = list["processes"].as_array().into_iter().flatten();
    let process = processes.find(|process| process["pid"].as_u64() == pid);
    let process = process.ok_or_else(|| Failure::new(output.describe()))?;
    Ok(process["scid"].to_string())
}

fn in_the_zone_of_its_unit(cluster: &Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    wait_bound(colby)?;
    for (service, zone) in [(SERVICE, "10"), ("answer@7020", "20")] {
        check_eq!(zone_of(colby, service)?, zone, "zone of {service}");
        // What it says goes where a service's output goes.
        colby.poll(&["journalctl", "--no-pager", "-u", service], "serving")?;
    }
    Ok(())
}

/// Has a process of a zone on munster ask the service on colby.
fn asks(cluster: &Cluster, zone: &str) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let (mark, to) = (colby.kernel_mark(), format!("{}:7010", colby.ip));
    let run = ["dsictl", "run", "--scid", zone, "--", "dsi-traffic"];
    let ask = ["udp-client", "--to", &to, "--timeout-ms", ALLOWED_MS];
    let client = munster.command(&[&run[..], &ask].concat());
    if zone == ALLOWED {
        return client.run()?.ok()?.says("result=ok").map(drop);
    }
    blocked(client, || {
        Denial::wait(colby, mark, "denied sscid=20 ssnid=1 tscid=10 tsnid=2 udp")?
            .says("reason", "no-permission")
    })
}

/// Where Prometheus asks a server, and a manager.
const METRICS: &str = "http://127.0.0.1:7431/metrics http://127.0.0.1:7432/metrics";
const IS_RELAY: &str = "dsi_smd_service_up{service=\"relay\"}";

/// Figures of a node's server and manager; 0 of those that are not shown.
fn figures<const N: usize>(node: &Node, names: [&str; N]) -> Result<[u64; N], Failure> {
    // As the management: its answers bear no label, and this policy lets nothing from outside in.
    let scrape = in_zone(1, &format!("busybox wget -qO- {METRICS}"));
    let shown = node.sh(&scrape)?.ok()?.stdout;
    let figure = |name| {
        let mut lines = shown.lines();
        lines.find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    };
    Ok(names.map(|name| figure(name).unwrap_or(0)))
}

/// Gives a manager other settings, while it runs.
fn reload(node: &Node, settings: &str) -> TestResult {
    node.write("/etc/dsi/smd.toml", settings)?;
    node.run(&["systemctl", "reload", "smd"])?.ok().map(drop)
}

/// Applies a policy that no delta leads to. How often the server has announced it, has sent it whole, and munster handed it on.
fn goes_whole(cluster: &Cluster, file: &str) -> Result<[u64; 3], Failure> {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let names = [
        "dsi_ssd_policies_sent_total{form=\"announced\"}",
        "dsi_ssd_policies_sent_total{form=\"whole\"}",
        "dsi_smd_policies_relayed_total",
    ];
    let (before, mark) = (figures(munster, names)?, colby.kernel_mark());
    check_eq!(status(colby)?["mode"], "enforcing", "mode of colby");
    munster
        .run(&["dsictl", "policy", "apply", "--timeout", "170s", file])?
        .ok()?;
    colby.wait_kernel_line(mark, " is active")?;
    let after = figures(munster, names)?;
    Ok(std::array::from_fn(|at| after[at] - before[at]))
}

/// Makes munster the relay of colby, and applies a long policy. Returns the figures of [`goes_whole`].
fn use_relay(cluster: &Cluster) -> Result<[u64; 3], Failure> {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let pids = || {
        Ok::<_, Failure>([
            show(munster, "smd", "MainPID")?,
            show(colby, "smd", "MainPID")?,
        ])
    };
    let before = pids()?;
    let address = format!("\"{}:7434\"", munster.ip);
    reload(munster, &format!("relay_listen = {address}"))?;
    munster.poll(&["ss", "-tln"], ":7434")?;
    check_eq!(figures(munster, [IS_RELAY])?, [1], "relays");
    // A manager tells of its relay when it connects.
    let connections = || {
        let log = colby.run(&["journalctl", "--no-pager", "-u", "smd"])?;
        let (_, since) = log
            .stdout
            .split_once("configuration reloaded")
            .unwrap_or_default();
        Ok(since.contains("connected to a server"))
    };
    reload(
        colby,
        &format!("relay = {{ snid = 1, address = {address} }}"),
    )?;
    until("colby to connect anew", connections)?;
    check_eq!(pids()?, before, "processes of the managers");

    // Of so many lines no delta is made, to it or from it.
    let long =
        format!("{{ cat {POLICY}; head -c 1100000 /dev/zero | tr '\\0' '\\n'; }} >/root/long.xml");
    munster.sh(&long)?.ok()?;
    goes_whole(cluster, "/root/long.xml")
}

fn relayed(cluster: &mut Cluster) -> TestResult {
    let sent = use_relay(cluster)?;
    check_eq!(sent, [1, 1, 1], "announced, sent whole, relayed");
    Ok(())
}

fn not_relayed(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    if figures(munster, [IS_RELAY])? == [0] {
        use_relay(cluster)?;
    }
    reload(munster, "")?;
    until("the relay to be gone", || {
        Ok(figures(munster, [IS_RELAY])? == [0])
    })?;
    let sent = goes_whole(cluster, POLICY)?;
    check_eq!(sent, [1, 2, 0], "announced, sent whole, relayed");
    reload(cluster.node("colby")?, "")
}

/// Waits until systemd runs another process for a service, which is ready.
fn another(node: &Node, service: &str, before: &str) -> TestResult {
    let script = format!("systemctl show --property ActiveState,MainPID {service} | sort");
    until(&format!("another {service}"), || {
        let output = node.sh(&script)?.ok()?;
        let running = output
            .stdout
            .trim()
            .strip_prefix("ActiveState=active\nMainPID=");
        Ok(running.is_some_and(|pid| pid != "0" && pid != before))
    })
}

fn killed(cluster: &Cluster, name: &str, service: &str) -> TestResult {
    let (munster, node) = (cluster.node("munster")?, cluster.node(name)?);
    let before = show(node, service, "MainPID")?;
    node.run(&["systemctl", "kill", "--signal", "KILL", service])?
        .ok()?;
    another(node, service, &before)?;
    // The next policy goes through it.
    for node in cluster.nodes() {
        wait_connected(munster, &node.name)?;
    }
    let version = |node| Ok::<_, Failure>(status(node)?["policy-version"].as_u64());
    let before = version(node)?;
    munster
        .run(&["dsictl", "policy", "apply", "--timeout", "170s", POLICY])?
        .ok()?;
    for node in cluster.nodes() {
        let name = &node.name;
        until(&format!("{name} to enforce it"), || {
            Ok(version(node)? > before)
        })?;
    }
    asks(cluster, DENIED)?;
    asks(cluster, ALLOWED)
}

fn upgraded(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let _answering = traffic::serve(colby)?;
    let traffic = Traffic::start(cluster, "munster", "colby", 200)?;
    for node in [colby, munster] {
        let (before, mark) = (show(node, "smd", "MainPID")?, node.kernel_mark());
        install(node, "")?;
        node.wait_kernel_line(mark, "has replaced dsm_next")?;
        another(node, "smd", &before)?;
        wait_connected(munster, &node.name)?;
    }
    traffic.flows(cluster)?;
    traffic.lost_nothing(cluster)
}

/// Starts colby anew, when there is no server.
fn start_alone(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    munster.run(&["systemctl", "stop", "ssd"])?.ok()?;
    cluster.node("colby")?.sh("sync")?.ok()?;
    cluster.power_off("colby");
    Ok(cluster.power_on("colby")?)
}

/// The policy's file is lost but for its name.
fn damaged(cluster: &mut Cluster) -> TestResult {
    let spoil = "echo nonsense >/var/lib/dsi/node/policy.bin";
    cluster.node("colby")?.sh(spoil)?.ok()?;
    start_alone(cluster)?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    until("the service to be refused", || {
        Ok(show(colby, SERVICE, "ActiveState")? == "failed")
    })?;
    munster.run(&["systemctl", "start", "ssd"])?.ok()?;
    wait_connected(munster, "colby")?;
    until("the policy to be there", || {
        Ok(status(colby)?["policy-version"] == status(munster)?["policy-version"])
    })?;
    colby
        .run(&["systemctl", "restart", SERVICE, "answer@7020"])?
        .ok()?;
    in_the_zone_of_its_unit(cluster)?;
    asks(cluster, DENIED)?;
    asks(cluster, ALLOWED)
}

fn started_alone(cluster: &mut Cluster) -> TestResult {
    let version = status(cluster.node("munster")?)?["policy-version"].clone();
    start_alone(cluster)?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    until("the services to be started", || {
        Ok(show(colby, SERVICE, "ActiveState")? == "active")
    })?;
    check_eq!(status(colby)?["policy-version"], version, "policy in force");
    // Had there been none, the node would have refused everything.
    colby
        .run(&["cat", "/sys/module/dsm/parameters/enrolled"])?
        .says("Y")?;
    in_the_zone_of_its_unit(cluster)?;
    asks(cluster, DENIED)?;
    asks(cluster, ALLOWED)?;
    munster.run(&["systemctl", "start", "ssd"])?.ok()?;
    wait_connected(munster, "colby")
}

fn removed(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    colby.run(&["dpkg", "--purge", "dsi"])?.ok()?;
    asks(cluster, DENIED)?;
    asks(cluster, ALLOWED)?;
    // What the node is stays, and is taken up again.
    install(colby, PROGRAMS)?;
    wait_connected(cluster.node("munster")?, "colby")
}
