//! Measures how long a real manager and module take for one join, in a small map and in the largest one. The suite
//! asserts no time.

use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check_eq, tests};

use crate::support::deployment::{Control, Families, start_ssd};
use crate::support::enrol::{load, status};
use crate::support::policies::until;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "large-map",
    proves: "a node holds a map of 65,535 nodes, and takes a join without loading the others again",
    nodes: &[
        NodeSpec::new("colby").memory_mib(2048),
        NodeSpec::new("munster").memory_mib(1024),
    ],
    needs: &[Need::Module, Need::Servers, Need::FillStore],
    setup: |cluster| load(cluster.node("munster")?, &[]).map(drop),
    tests: tests!["one-join-into-the-largest-map-ok" => one_join,],
};

const MAX_NODES: u64 = 65_535;
const JOINS: u64 = 7;

const LOAD_SECONDS: &str = "busybox wget -qO- http://127.0.0.1:7432/metrics | busybox awk '/^dsi_smd_node_map_load_seconds/ { print $2 }'";

fn load_ms(node: &Node) -> Result<f64, Failure> {
    let output = node.sh(LOAD_SECONDS)?;
    let seconds: Result<f64, _> = output.stdout.trim().parse();
    seconds.map_or_else(|_| Err(Failure::new(output.describe())), |it| Ok(it * 1e3))
}

/// Joins nodes that have no manager, and returns munster's times for them in ascending order.
fn joins(cluster: &Cluster, subnet: u8) -> Result<Vec<f64>, Failure> {
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    let mut times = Vec::new();
    for host in 1..=JOINS {
        let (before, earlier) = (status(munster)?["nodes"].as_u64(), load_ms(munster)?);
        let name = format!("new-{subnet}-{host}");
        let join = format!(
            "dsictl node join-token {name} | smd join --token-file - --dir /tmp/{name} --address 10.200.{subnet}.{host}"
        );
        colby.sh(&join)?.ok()?;
        // Polling would take the guest's only processor from the manager.
        std::thread::sleep(std::time::Duration::from_secs(3));
        until("the join to arrive", || {
            let nodes = status(munster)?["nodes"].as_u64();
            Ok(nodes > before && load_ms(munster)?.total_cmp(&earlier).is_ne())
        })?;
        times.push(load_ms(munster)?);
        // A large map is written to disk meanwhile.
        std::thread::sleep(std::time::Duration::from_secs(6));
    }
    times.sort_by(f64::total_cmp);
    Ok(times)
}

fn one_join(cluster: &mut Cluster) -> TestResult {
    let (colby, munster) = (cluster.node("colby")?, cluster.node("munster")?);
    let control = Control::start(cluster, "colby", &[("munster", 1)], Families::Both)?;
    let small = joins(cluster, 1)?;
    control.ssd.stop()?;
    let missing = (MAX_NODES - 1 - 2 * JOINS).to_string();
    let fill = ["dsi-fill-store", "/var/lib/dsi/server", &missing];
    colby.command(&fill).timeout(3 * PATIENCE).run()?.ok()?;
    let _server = start_ssd(colby)?;
    let earlier = load_ms(munster)?;
    until("the whole map to be loaded", || {
        std::thread::sleep(std::time::Duration::from_secs(2));
        Ok(status(munster)?["nodes"] == MAX_NODES - JOINS && load_ms(munster)? > earlier)
    })?;
    let whole = load_ms(munster)?;
    let large = joins(cluster, 2)?;
    check_eq!(status(munster)?["nodes"], MAX_NODES, "nodes in the module");
    let memory = munster
        .sh("grep RssAnon /proc/$(pgrep -nx smd)/status")?
        .ok()?;
    let median = |times: &[f64]| times[times.len() / 2];
    println!(
        "     whole map: {whole:.0} ms; smd's {}",
        memory.stdout.trim()
    );
    println!("     one join, ms: small map {small:.1?}, largest map {large:.1?}");
    println!(
        "     ratio of the medians: {:.2}",
        median(&large) / median(&small)
    );
    Ok(())
}
