//! What `make bench-scale` measures with thousands of managers, with a few: everything comes about, whatever it costs.

use std::time::Duration;

use crate::load::flows::{FlowLoad, Workload, measure_flows};
use crate::load::{Load, measure};

#[tokio::test]
async fn a_few_managers_get_all_that_thousands_do() {
    let directory = tempfile::tempdir().unwrap();
    let load = Load {
        ssd: env!("CARGO_BIN_EXE_ssd").into(),
        directory: directory.path().to_owned(),
        pair: false,
        managers: 20,
        // So many that a change goes to the server as a delta.
        rules: 1000,
        changes: 2,
        idle: Duration::ZERO,
    };
    let figures = measure(&load, |_| {}).await.unwrap();
    assert!(
        figures.iter().all(|(_, value)| value.is_finite()),
        "{figures:?}"
    );
}

#[tokio::test]
async fn queries_account_for_every_flow_that_was_sent() {
    let directory = tempfile::tempdir().unwrap();
    let load = FlowLoad {
        ssd: env!("CARGO_BIN_EXE_ssd").into(),
        directory: directory.path().to_owned(),
        pair: false,
        records: 3000,
        workload: Workload {
            nodes: 3,
            batch: 500,
            kinds: 100,
            addresses: true,
        },
    };
    let figures = measure_flows(&load).await.unwrap();
    assert!(figures.contains(&("records", 3000.0)), "{figures:?}");
}
