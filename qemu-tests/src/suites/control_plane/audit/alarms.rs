//! Real scans and a lost module raise their alarms, and ordinary traffic raises none.

use std::collections::BTreeSet;

use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;

use super::{DB_TCP, DB_UDP, GUEST, WEB, WEB_TCP, allowed, control, json, machines, traffic};
use crate::support::deployment::insmod;
use crate::support::enrol::unload;
use crate::support::policies::until;
use crate::support::traffic::{V4, V6};

const NMAP: [&str; 6] = ["nmap", "-n", "-Pn", "-T5", "--max-retries", "0"];

/// The open alarms, each as its kind and subject.
fn open(cluster: &Cluster) -> Result<BTreeSet<String>, Failure> {
    let listed = json(cluster, &["alarms"])?;
    let alarms = listed["alarms"].as_array().into_iter().flatten();
    let describe = |alarm: &serde_json::Value| {
        let words = ["kind", "zone", "node", "address"].map(|key| alarm[key].as_str());
        let doubt = (alarm["authenticated"] == false).then_some("unauthenticated");
        Vec::from_iter(words.into_iter().chain([doubt]).flatten()).join(" ")
    };
    Ok(alarms.map(describe).collect())
}

/// Waits for one more alarm, and checks that there is no other.
fn expect(cluster: &Cluster, known: &mut BTreeSet<String>, alarm: &str) -> TestResult {
    let waited = until(alarm, || Ok(open(cluster)?.contains(alarm)));
    known.insert(alarm.to_owned());
    check_eq!(open(cluster)?, *known, "open alarms");
    waited
}

pub(super) fn scans(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, outside] = machines(cluster)?;
    let mut known = open(cluster)?;
    let [web, tcp, udp, stopped] = [WEB_TCP, DB_TCP, DB_UDP, 9].map(|port| V4.at(munster, port));
    let many = ["--connections", "40", "--count", "1"];
    allowed(
        outside,
        "",
        &[&["tcp-client", "--to", &web], &many[..]].concat(),
    )?;
    allowed(
        colby,
        WEB,
        &[&["tcp-client", "--to", &tcp], &many[..]].concat(),
    )?;
    allowed(colby, WEB, &["udp-client", "--to", &udp])?;
    traffic(
        outside,
        "",
        &[&["tcp-client", "--to", &stopped], &many[..]].concat(),
    )?;

    // munster reports in order, so this alarm comes after any that the ordinary traffic would raise.
    let (v4, v6) = (V4.of(munster).to_string(), V6.of(munster).to_string());
    let as_guest = ["dsictl", "run", "--scid", GUEST, "--"];
    let scan = [&as_guest[..], &NMAP, &["-sT", "-p", "100-199", &v4]].concat();
    colby.run(&scan)?.ok()?;
    expect(cluster, &mut known, "port-scan guest colby")?;

    let scan = [&NMAP[..], &["-sS", "-p", "100-199", &v4]].concat();
    outside.run(&scan)?.ok()?;
    let alarm = format!("port-scan {} unauthenticated", V4.of(outside));
    expect(cluster, &mut known, &alarm)?;

    let filter = "table inet scan { chain in { type filter hook input priority 0; tcp dport 200-299 drop; }; }";
    munster.run(&["nft", filter])?.ok()?;
    let scan = [&NMAP[..], &["-6", "-sS", "-p", "200-299", &v6]].concat();
    outside.run(&scan)?.ok()?;
    munster.run(&["nft", "delete table inet scan"])?.ok()?;
    let alarm = format!("port-scan {} unauthenticated", V6.of(outside));
    expect(cluster, &mut known, &alarm)?;

    // A quarantined node would not be reached.
    allowed(colby, WEB, &["tcp-client", "--to", &tcp])
}

/// The echo servers lose their zones, so this test is the suite's last.
pub(super) fn lost_module(cluster: &mut Cluster) -> TestResult {
    let [_, munster, _] = machines(cluster)?;
    let mut known = open(cluster)?;
    unload(munster)?;
    expect(cluster, &mut known, "module-lost munster")?;
    insmod(munster, &[])?;
    control(cluster)?.wait_connected(cluster, "munster")
}
