//! Detects attack patterns on the leader, and keeps the alarms (docs/observe/alarms.md).
//!
//! The detectors (`scans`, `denials`, `nodes`, `zones`) and the table of alarms (`table`) do no I/O, and their memory is bounded.
//! [`AlarmStore`] keeps the table in the history, and [`run`] feeds it. Nothing here changes the cluster's state, so an
//! alarm never quarantines a node.

mod denials;
mod finding;
mod nodes;
mod scans;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod window;
mod zones;

use std::time::Duration;

use dsi_api::v1::{HistoryRecord, history_record::Body};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep};

use self::denials::Denials;
use self::finding::{Finding, Subject};
use self::nodes::Nodes;
use self::scans::Scans;
pub use self::store::{AlarmError, AlarmStore};
use crate::config::detection::DetectionSettings;
use crate::context::Context;
use crate::export::NameCache;
use crate::metrics::Metrics;

/// How often the node detectors run and new alarms are stored.
const TICK: Duration = Duration::from_secs(1);

/// The detectors that read the history's records.
struct Detectors {
    scans: Scans,
    denials: Denials,
}

impl Detectors {
    fn new(settings: &DetectionSettings) -> Self {
        Self {
            scans: Scans::new(settings),
            denials: Denials::new(settings),
        }
    }

    fn observe(&mut self, records: &[HistoryRecord], now_unix_ms: i64) -> Vec<Finding> {
        let mut found = Vec::new();
        for record in records {
            match &record.body {
                Some(Body::Flow(flow)) => self.scans.observe(flow, now_unix_ms, &mut found),
                Some(Body::Event(event)) => self.denials.observe(event, now_unix_ms, &mut found),
                Some(Body::Alarm(_) | Body::Loss(_)) | None => {}
            }
        }
        found
    }
}

/// Runs the detectors. The caller drops the future when this server stops being the leader.
pub async fn run(
    context: &Context,
    alarms: &AlarmStore,
    settings: &DetectionSettings,
    metrics: &Metrics,
) {
    let mut records = context.history.subscribe();
    let _term = alarms.begin_term();
    // Load the stored alarms first, so that a finding continues the previous leader's alarm.
    let mut is_failing = store(alarms, false).await;
    let cache = NameCache::default();
    let raise = async |found: Vec<Finding>| {
        let has_zone = found
            .iter()
            .any(|it| matches!(it.subject, Subject::Zone(..)));
        let names = match has_zone {
            true => cache.newest(&*context.store).await,
            false => None,
        };
        for finding in found {
            let alarm = finding.into_alarm(&context.store.state(), names.as_deref());
            alarms.raise(alarm);
        }
    };
    let read_records = async {
        let mut detectors = Detectors::new(settings);
        loop {
            match records.recv().await {
                Ok(group) => raise(detectors.observe(&group, context.clock.unix_ms())).await,
                Err(RecvError::Lagged(groups)) => drop(metrics.detection_skipped.inc_by(groups)),
                Err(RecvError::Closed) => return,
            }
        }
    };
    let check_nodes = async {
        let (mut nodes, began) = (Nodes::new(settings), Instant::now());
        loop {
            let health = context.managers.take_health();
            let found = {
                let state = context.store.state();
                // A node that never had label keys has joined, but its manager has not been started yet.
                let members = state.admitted().map(|it| (it.snid, it.verifies_epoch > 0));
                nodes.observe(members, &health, began.elapsed())
            };
            raise(found).await;
            let lasting = context.zones.take_new(&context.store.state());
            for found in lasting {
                // A node that has rolled back by itself is ahead of the server, so use the names of its own policy.
                let names = cache.policy(&*context.store, found.policy_version).await;
                if let Some(finding) = zones::finding(&found, names.as_deref()) {
                    alarms.raise(finding.into_alarm(&context.store.state(), names.as_deref()));
                }
            }
            let lapses = context.zones.take_new_lapses();
            raise(lapses.into_iter().map(zones::lapsed).collect()).await;
            is_failing = store(alarms, is_failing).await;
            alarms.update_metrics();
            sleep(TICK).await;
        }
    };
    tokio::join!(read_records, check_nodes);
}

/// Stores the alarms that are due, and returns whether that failed. Only the first failure in a row is logged.
async fn store(alarms: &AlarmStore, was_failing: bool) -> bool {
    let result = alarms.synchronize().await;
    if let (Err(error), false) = (&result, was_failing) {
        tracing::error!(%error, "failed to store the alarms; retrying");
    }
    result.is_err()
}
