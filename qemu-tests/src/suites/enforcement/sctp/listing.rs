//! What the module lists of SCTP sockets.

use super::{BOTH, FIRST, RULE, enforce, serve};
use crate::support::enrol::tell_all;
use crate::support::policies::until;
use crate::support::probe::nodes;
use crate::support::sctp::{self, GUEST, HSS, MME};
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;
use serde_json::json;

/// Waits until a node lists exactly these SCTP entries, each as its zone, its peer's zone and its peer's node.
fn lists(node: &Node, expected: &[(u32, u32, u32)]) -> TestResult {
    let text = |(zone, peer, node): &_| format!("132 {zone} {peer}@{node}");
    let (mut expected, mut found) = (Vec::from_iter(expected.iter().map(text)), Vec::new());
    expected.sort();
    let waited = until("the sockets", || {
        let all = tell_all(node, &[json!(["socket-get", {}, "dump"])])?;
        let all = all.iter().filter_map(|it| it.as_array()).flatten();
        let all = all.filter_map(|it| it.as_str());
        found = Vec::from_iter(all.filter(|it| it.starts_with("132 ")).map(str::to_owned));
        found.sort();
        Ok(found == expected)
    });
    check!(waited.is_ok(), "{waited:?}: {found:?}, not {expected:?}");
    Ok(())
}

pub(super) fn peers(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    enforce(cluster, r#"<allow from="mme guest" to="hss" sctp="3868"/>"#)?;
    for (kind, [from, to]) in [("one", BOTH[0]), ("many", BOTH[1]), ("peel", BOTH[0])] {
        let _server = sctp::start(colby, HSS, &format!("serve {to} 3868 {kind}"))?;
        let idle = |zone| sctp::start(munster, zone, &format!("idle {from} {to} 3868"));
        let clients = (idle(MME)?, idle(MME)?, idle(GUEST)?);
        let (listens, mme) = ((HSS, 0, 0), (HSS, MME, 1));
        lists(colby, &[listens, listens, mme, mme, (HSS, GUEST, 1)])?;
        lists(munster, &[(MME, HSS, 2), (MME, HSS, 2), (GUEST, HSS, 2)])?;
        drop(clients);
        lists(colby, &[listens, listens])?;
    }
    Ok(())
}

/// The list does not wait for a process that keeps its socket locked, and shows that socket without its peer's zone.
pub(super) fn locked(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    let [from, to] = FIRST[0];
    enforce(cluster, RULE)?;
    let _server = serve(colby, to, 3868)?;
    let start = |how| sctp::start(munster, MME, &format!("{how} {from} {to} 3868"));
    let _clients = (start("idle")?, start("hang")?);
    lists(munster, &[(MME, HSS, 2), (MME, 0, 2)])
}
