//! Runs `dsictl bench` as docs/operate/benchmark.md describes: before two machines become nodes, and afterwards.

use std::net::Ipv4Addr;

use dsi_harness::{
    Cluster, Failure, Need, Node, NodeSpec, Output, Suite, TestResult, check, tests,
};

use crate::support::deployment::{Control, Families, insmod};
use crate::support::traffic::words;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "comparison",
    proves: "the operator's benchmark compares two machines with and without DSI, and refuses a run that is neither",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module, Need::Servers, Need::Timers],
    setup: dsi_harness::suite::no_setup,
    tests: tests!["half-a-cluster-denied-before-and-after-ok" => compare,],
};

const POLICY: &str = "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' encryption='optional'><allow from='default' to='default outside'/>\
    <allow from='outside' to='default'/></DSP>";

/// Measures from a node to one of another node's addresses.
fn measure(client: &Node, server: &Node, to: Ipv4Addr) -> Result<Output, Failure> {
    let from = if to.is_loopback() { to } else { client.ip };
    let server = server.spawn("serve", &["dsictl", "bench", "serve", &from.to_string()])?;
    server.wait_line("waiting for")?;
    let run = format!("dsictl bench run {to} --rounds 1 --duration 100ms");
    let output = client.command(&words(&run)).cwd("/root").run()?;
    server.stop()?;
    Ok(output)
}

fn compare(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let across = || measure(munster, colby, colby.ip);
    across()?.ok()?.says("rounds: 1 without DSI, 0 with DSI")?;
    insmod(colby, &[])?;
    across()?.exits_with(1)?.says("both need a policy")?;

    insmod(munster, &[])?;
    let control = Control::start_direct(
        cluster,
        "colby",
        &[("colby", 1), ("munster", 2)],
        Families::Found,
    )?;
    colby.write("/root/policy.xml", POLICY)?;
    control.apply(cluster, "/root/policy.xml")?;
    let report = across()?.ok()?.says("rounds: 1 without DSI, 1 with DSI")?;
    let last_words = report
        .stdout
        .lines()
        .filter_map(|line| line.split(' ').next_back());
    let ratios = last_words.filter(|it| it.parse::<f64>().is_ok_and(|ratio| ratio > 0.0));
    check!(ratios.count() == 6, "{}", report.stdout);
    report.says("transport: direct")?;

    let unlabelled = measure(munster, munster, Ipv4Addr::LOCALHOST)?;
    unlabelled.exits_with(1)?.says("is not a node's address")?;

    control
        .dsictl(cluster, &words("net set --transport wireguard"))?
        .ok()?;
    for (from, to) in [(munster, colby), (colby, munster)] {
        from.poll(&["ip", "route", "get", &to.ip.to_string()], "dsi0")?;
    }
    across()?
        .exits_with(1)?
        .says("another module, mode or transport")?;
    munster.remove("/root/dsi-bench.json")?;
    across()?.ok()?.says("transport: wireguard").map(drop)
}
