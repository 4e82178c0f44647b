//! An address that is not in the node map opens no other node, and bypasses no deny on its own, under `default="allow"`.

use serde_json::json;

use super::{CONTAINED, HOST, MUNSTER, PUBLISH, route, with_rules};
use crate::support::enrol::{in_zone, tell};
use crate::support::verdicts::{APP, COLBY, DB, NODES, OTHER, PORT, Place, Servers, enforce};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

fn deny_other(cluster: &Cluster) -> TestResult {
    enforce(
        cluster,
        r#"default="allow""#,
        r#"<deny from="other" to="db"/>"#,
    )
}

/// A container with an address of its own on the nodes' link.
pub(super) fn source(cluster: &mut Cluster) -> TestResult {
    deny_other(cluster)?;
    let _servers = Servers::start(cluster, HOST)?;
    let script = "ip netns add lan && ip link add link eth0 name lan netns lan type macvlan && ip -n lan link set lan up &&
                  ip -n lan addr add 10.77.0.50/24 dev lan && ip -n lan addr add fd77::50/64 dev lan nodad";
    cluster.node("munster")?.sh(script)?.ok()?;
    let route = route(
        Place {
            node: "munster",
            prefix: "ip netns exec lan",
        },
        COLBY,
        PORT,
    );
    let colby = cluster.node("colby")?;
    let head = format!("denied sscid={APP} ssnid=1 tscid={DB} tsnid=2");
    route.denies(cluster, APP, colby, &head, "unknown-node")?;
    super::route(MUNSTER, COLBY, PORT).allows(cluster, APP)
}

/// The sender takes the address for outside and sends no label, so the receiver cannot tell the zones apart.
pub(super) fn destination(cluster: &mut Cluster) -> TestResult {
    deny_other(cluster)?;
    let _servers = Servers::start(cluster, HOST)?;
    let colby = cluster.node("colby")?;
    let set = |key: &str, munster: [&str; 2], colby: [&str; 2]| {
        let request = |snid, list| {
            let mut attributes = json!({"snid": snid, "networks": []});
            attributes[key] = json!(list);
            json!(["networks-set", attributes])
        };
        let requests = [request(1, munster), request(2, colby)];
        (NODES.iter()).try_for_each(|name| tell(cluster.node(name)?, &requests)?.ok().map(drop))
    };
    for name in NODES {
        let node = cluster.node(name)?;
        let host = node.index;
        node.sh(&format!(
            "ip addr add 10.60.0.{host}/24 dev eth0 && ip addr add fd60::{host}/64 dev eth0 nodad"
        ))?
        .ok()?;
    }
    let route = route(MUNSTER, ["10.60.0.2", "fd60::2"], PORT);
    // munster does not know colby's address, or it would deny the traffic itself.
    set(
        "unlisted",
        ["10.60.0.1", "fd60::1"],
        ["10.60.0.3", "fd60::3"],
    )?;
    let head = format!("denied sscid=outside ssnid=0 tscid={DB} tsnid=2");
    route.denies(cluster, OTHER, colby, &head, "unknown-node")?;
    set(
        "networks",
        ["10.60.0.1/32", "fd60::1/128"],
        ["10.60.0.2/31", "fd60::2/127"],
    )?;
    route.allows(cluster, APP)?;
    let head = format!("denied sscid={OTHER} ssnid=1 tscid={DB} tsnid=2");
    route
        .denies(cluster, OTHER, colby, &head, "denied-by-rule")
        .map(drop)
}

/// What counts is the address that the sender used, not the container's.
pub(super) fn published(cluster: &mut Cluster) -> TestResult {
    deny_other(cluster)?;
    let _servers = Servers::start(cluster, CONTAINED)?;
    let [munster, colby] = [cluster.node("munster")?, cluster.node("colby")?];
    munster.sh("ip route add 10.62.0.2 via 10.77.0.2 src 10.77.0.1 && ip route add fd62::2 via fd77::2 src fd77::1")?.ok()?;
    colby
        .sh("ip addr add 10.62.0.2 dev lo && ip addr add fd62::2 dev lo nodad")?
        .ok()?;
    with_rules(cluster, "colby", PUBLISH, || {
        // The management sends no labels, like a virtual machine that the node masquerades.
        let management = in_zone(1, "exec \"$@\"");
        munster.write("/tmp/management", management)?;
        let unlabelled = Place {
            node: "munster",
            prefix: "bash /tmp/management",
        };
        route(unlabelled, COLBY, 81).allows(cluster, APP)?;
        let head = "denied sscid=outside ssnid=0 tscid=2 tsnid=2";
        route(MUNSTER, ["10.62.0.2", "fd62::2"], 81)
            .denies(cluster, OTHER, colby, head, "unknown-node")
            .map(drop)
    })
}

/// Two zones share a network namespace whose addresses the node does not know.
pub(super) fn loopback(cluster: &mut Cluster) -> TestResult {
    deny_other(cluster)?;
    let colby = cluster.node("colby")?;
    let script = "ip netns add pod && ip -n pod link set lo up &&
                  ip -n pod addr add 10.61.0.1 dev lo && ip -n pod addr add fd61::1 dev lo nodad";
    colby.sh(script)?.ok()?;
    let pod = Place {
        node: "colby",
        prefix: "ip netns exec pod",
    };
    let _servers = Servers::start(cluster, pod)?;
    let route = route(pod, ["10.61.0.1", "fd61::1"], PORT);
    route.allows(cluster, APP)?;
    let head = format!("denied sscid={OTHER} ssnid=2 tscid={DB} tsnid=2");
    route
        .denies(cluster, OTHER, colby, &head, "denied-by-rule")
        .map(drop)
}
