//! If the policy requires encryption, the module drops traffic outside the tunnel at each end, whatever the routes are.

use super::{DIRECT, with_device};
use crate::support::policies::{Regime, kept};
use crate::support::verdicts::{
    APP, DB, FAILS_AT_ONCE, OTHER, PORT, Place, RULE, Route, Servers, denials, enforce, policy,
};
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

const TUNNEL: &str = "wireguard dsi0; address dsi0";

/// Checks that munster lets no packet of `app` out on the direct route.
fn stays_inside(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let (mark, wire) = (munster.kernel_mark(), cluster.switch.mark());
    DIRECT.clients(cluster, APP, "", FAILS_AT_ONCE)?;
    denials(
        munster,
        mark,
        &format!("denied sscid={APP} ssnid=1 tscid=2 tsnid=2"),
        "plaintext",
    )?;
    for frame in cluster.switch.frames_since(wire)? {
        let ports = frame.ipv4().and_then(|packet| packet.ports());
        let ports = ports.or_else(|| frame.ipv6()?.ports());
        check!(
            ports.is_none_or(|(_, to)| to != PORT),
            "a packet left in plaintext"
        );
    }
    Ok(())
}

pub(super) fn cluster_wide(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, r#"encryption="required""#, RULE)?;
    let _servers = Servers::start(cluster, Place::host("colby"))?;
    with_device(cluster, 93, TUNNEL, |to| {
        Route { to, ..DIRECT }.gives_both_verdicts(cluster)
    })?;
    stays_inside(cluster)?;
    // A sender that does not have the policy yet.
    kept::<Regime>(cluster)?.enforce(cluster.node("munster")?, &policy("", RULE))?;
    let head = format!("denied sscid={APP} ssnid=1 tscid={DB} tsnid=2");
    DIRECT
        .denies(cluster, APP, cluster.node("colby")?, &head, "plaintext")
        .map(drop)
}

pub(super) fn by_rule(cluster: &mut Cluster) -> TestResult {
    let rules =
        r#"<allow from="app" to="default" encryption="required"/><allow from="other" to="db"/>"#;
    enforce(cluster, "", rules)?;
    let _servers = Servers::start(cluster, Place::host("colby"))?;
    stays_inside(cluster)?;
    DIRECT.allows(cluster, OTHER)
}
