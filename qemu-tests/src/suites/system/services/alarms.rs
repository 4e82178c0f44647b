//! The alarms that the whole suite has raised.

use serde_json::Value;

use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;

/// No service has raised an alarm. Two events deserve one: booting colby without its module, and trying every file of munster.
pub fn none(cluster: &mut Cluster) -> TestResult {
    let list = ["dsictl", "--json", "alarms", "--all"];
    let output = cluster.node("munster")?.run(&list)?.ok()?;
    let mut listed: Value = serde_json::from_str(&output.stdout)
        .map_err(|error| Failure::new(format!("{error}: {}", output.describe())))?;
    if let Some(alarms) = listed["alarms"].as_array_mut() {
        for (kind, node) in [("module-lost", "colby"), ("denial-burst", "munster")] {
            alarms.retain(|alarm| alarm["kind"] != kind || alarm["node"] != node);
        }
    }
    check_eq!(listed["alarms"], Value::Array(Vec::new()), "alarms");
    Ok(())
}
