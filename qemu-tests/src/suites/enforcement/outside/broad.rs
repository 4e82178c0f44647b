//! Checks the rules that the image stores as sets: a long list of networks for many zones, and a group that reaches itself.

use super::{
    FAR, Kept, NEAR, NODE, OWN, PORT, PROBE, asks_in_vain, asks_well, at, is_asked_in_vain,
    is_asked_well, of_zone, policy, socket,
};
use crate::support::policies::{self, Denial};
use crate::support::traffic::{unanswered, words};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;
use std::net::Ipv4Addr;

/// Zone 10 is one of 5,000. They may reach everything outside but the list, only the list may reach them, and they may reach
/// each other on one port. The list has the networks of [`NEAR`] among 20,000 others.
fn enforce(cluster: &Cluster) -> TestResult {
    let others = (0..20_000).map(|n| format!("{}/24 ", Ipv4Addr::from_bits(0x0A80_0000 + 512 * n)));
    let rules = format!(
        "<context ScID='100-5098' name='others'/><group name='all'>ten others</group></contexts>\
         <addresses name='listed'>10.77.0.96/28 fd77::100/120 {}</addresses>\
         <allow from='all' to='outside' tcp='{PORT}' udp='{PORT}'/>\
         <deny from='all' to='listed' tcp='{PORT}' udp='{PORT}'/>\
         <allow from='listed' to='all' tcp='{OWN}' udp='{OWN}'/>\
         <allow from='all' to='all' tcp='{OWN}'/>",
        String::from_iter(others)
    );
    let kept: &Kept = policies::kept(cluster)?;
    let document = policy(&[]).replacen("</contexts>", &rules, 1);
    kept.regime.enforce(cluster.node("munster")?, &document)
}

pub(super) fn block_list(cluster: &mut Cluster) -> TestResult {
    enforce(cluster)?;
    for protocol in ["tcp", "udp"] {
        for (listed, other) in NEAR.into_iter().zip(FAR) {
            asks_in_vain(cluster, protocol, listed, PORT, "denied-by-rule")?;
            asks_well(cluster, protocol, other, PORT)?;
        }
    }
    Ok(())
}

pub(super) fn allow_list(cluster: &mut Cluster) -> TestResult {
    enforce(cluster)?;
    for (listed, other) in NEAR.into_iter().zip(FAR) {
        is_asked_well(cluster, "udp", listed, OWN)?;
        is_asked_in_vain(cluster, "udp", other, OWN)?;
    }
    Ok(())
}

pub(super) fn group(cluster: &mut Cluster) -> TestResult {
    enforce(cluster)?;
    asks_well(cluster, "tcp", NODE[0], OWN)?;
    let munster = cluster.node("munster")?;
    let mark = munster.kernel_mark();
    let closed = at(NODE[0], OWN + 1);
    let command = format!(
        "{} {} connect,s,{closed}",
        of_zone(PROBE),
        socket("tcp", NODE[0])
    );
    let denial = unanswered(munster, &words(&command), munster, || {
        Denial::wait(
            munster,
            mark,
            "denied sscid=10 ssnid=1 tscid=10 tsnid=1 tcp",
        )
    })?;
    denial.says("reason", "no-permission")
}
