//! The alarms that the whole suite has raised.

use serde_json::Value;

use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;

/// No service has raised an alarm. Booting colby without its module is the only event that deserves one.
pub fn none(cluster: &mut Cluster) -> TestResult {
    let list = ["dsictl", "--json", "alarms", "--all"];
    let output = cluster.node("munster")?.run(&list)?.ok()?;
    let mut listed: Value = serde_json::from_str(&output.stdout)
        .map_err(|error| Failure::new(format!("{error}: {}", output.describe())))?;
    if let Some(alarms) = listed["alarms"].as_array_mut() {
        alarms.retain(|alarm| alarm["kind"] != "module-lost" || alarm["node"] != "colby");
    }
    check_eq!(listed["alarms"], Value::Array(Vec::new()), "alarms");
    Ok(())
}
