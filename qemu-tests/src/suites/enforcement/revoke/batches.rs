//! Changes of the node map that share one sweep of the sockets.

use serde_json::{Value, json};

use super::{ABORTED, NAMES, Stream, Twin, V4, ZONE_10, allowing, enforce};
use crate::support::enrol::{YNL_DO, members, requests, tell, tell_all};
use crate::support::policies::Counters;
use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

fn delete(snid: u32) -> Value {
    json!(["node-del", {"snid": snid}])
}

/// Checks that munster's connection ends when `remove` takes its SnID out of colby's map, and that colby's own goes on.
fn without_munster<T>(
    cluster: &Cluster,
    remove: impl FnOnce(&Node, u32, &Stream) -> Result<T, Failure>,
) -> TestResult {
    enforce(cluster, &NAMES, &allowing())?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let stream = Stream::start(colby, munster, ZONE_10, V4)?;
    let twin = Twin::start(colby, colby, V4)?;
    let client = remove(colby, munster.index.into(), &stream)?;
    stream.acceptor.wait_line(ABORTED)?;
    drop(client);
    twin.lost_nothing(cluster)?;
    drop(stream);
    let members = members(cluster, &NAMES)?;
    tell(colby, &requests(colby.index.into(), &members, 1))?.ok()?;
    Ok(())
}

/// Sends requests on one socket, and checks the number of sweeps before that socket is closed.
fn sweeps(node: &Node, mut requests: Vec<Value>, expected: u64) -> TestResult {
    let before = Counters::of(node)?.value("map-sweeps")?;
    requests.push(json!(["status-get", {}]));
    let mut answers = tell_all(node, &requests)?;
    let status = answers.pop().unwrap_or_default();
    check_eq!(
        answers.iter().find(|it| !it.is_null()),
        None::<&Value>,
        "a refusal"
    );
    let mut counters = status["counter"].as_array().into_iter().flatten();
    let counter = counters.find(|it| it["name"] == "map-sweeps");
    check_eq!(
        counter.and_then(|it| it["value"].as_u64()),
        Some(before + expected),
        "sweeps"
    );
    Ok(())
}

/// Without a batch, each of two removals takes a sweep. In a batch, 200 take one.
pub(super) fn two_hundred(cluster: &mut Cluster) -> TestResult {
    without_munster(cluster, |colby, munster, stream| {
        let add =
            |n: u32| json!(["node-set", {"snid": 1000 + n, "address": [format!("10.200.0.{n}")]}]);
        sweeps(colby, (1..=201).map(add).collect(), 0)?;
        sweeps(colby, vec![delete(1200), delete(1201)], 2)?;
        stream.stands()?;
        let mut batch = vec![json!(["batch-begin", {}]), delete(munster)];
        batch.extend((1001..1200).map(delete));
        batch.push(json!(["batch-end", {}]));
        sweeps(colby, batch, 1)
    })
}

/// The client exits in the middle of its batch.
pub(super) fn abandoned(cluster: &mut Cluster) -> TestResult {
    without_munster(cluster, |colby, munster, _| {
        tell(colby, &[json!(["batch-begin", {}]), delete(munster)])?.ok()?;
        Ok(())
    })
}

/// The client keeps its socket, and never ends its batch.
pub(super) fn stalled(cluster: &mut Cluster) -> TestResult {
    without_munster(cluster, |colby, munster, _| {
        let script = format!(
            r#"(echo '["batch-begin", {{}}]'; echo '{}'; sleep infinity) | {YNL_DO}"#,
            delete(munster)
        );
        colby.spawn("stalled", &["sh", "-c", &script])
    })
}
