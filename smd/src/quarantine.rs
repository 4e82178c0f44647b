// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Freezes the processes of the zones in quarantine, thaws those of restored zones, and reports both to the server.
//!
//! The module has already cut the zones off. Freezing also stops them from using the files that they have open.

mod freezer;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{QuarantineReport, from_manager};
use dsi_engine::ScId;

use self::freezer::Freezer;
use crate::kernel::KernelAccess;
use crate::runtime::service_link::{LinkEvent, NodeState, ServiceLink};

/// How often the processes are checked while a zone is in quarantine or a thaw has failed.
const INTERVAL: Duration = Duration::from_secs(5);

/// The service that keeps the processes of quarantined zones frozen.
#[derive(Clone)]
pub(crate) struct Quarantine {
    pub(crate) snid: u32,
    pub(crate) access: Arc<dyn KernelAccess>,
    pub(crate) link: ServiceLink,
}

/// What decides which processes are frozen; `None` until the module has the quarantine.
fn basis(state: &NodeState) -> Option<(u64, u64, Option<u64>)> {
    let quarantine = &state.peers.as_ref()?.map.quarantine;
    let policy = state.policy.as_ref().map(|policy| policy.version());
    let is_loaded = state.has_loaded_peers || state.loaded_version >= quarantine.version;
    (is_loaded && quarantine.version > 0).then_some((state.module?, quarantine.version, policy))
}

impl Quarantine {
    pub(crate) async fn run(mut self) {
        let mut freezer = Freezer::default();
        let mut reported = QuarantineReport::default();
        loop {
            let state = self.link.state.borrow_and_update().clone();
            let seen = basis(&state);
            let mut is_watched = false;
            if let Some((_, version, _)) = seen {
                let zones = self.zones(&state);
                is_watched = !zones.is_empty();
                let access = self.access.clone();
                let pass = tokio::task::spawn_blocking(move || {
                    let report = pass(&mut freezer, &*access, &state, &zones);
                    (freezer, QuarantineReport { version, ..report })
                });
                let report;
                (freezer, report) = pass
                    .await
                    .expect("the supervisor restarts a service that panics");
                is_watched |= !report.error.is_empty();
                self.link.server.set_error(&report.error);
                if report != reported {
                    self.link
                        .server
                        .send(from_manager::Body::Quarantine(report.clone()));
                    reported = report;
                }
            }
            tokio::select! {
                is_open = async { self.link.state.wait_for(|state| basis(state) != seen).await.is_ok() } => if !is_open {
                    return;
                },
                event = self.link.server.next() => if let LinkEvent::Connected = event {
                    reported = QuarantineReport::default();
                },
                () = tokio::time::sleep(INTERVAL), if is_watched => {}
            }
        }
    }

    /// The zones and classes that are in quarantine on this node.
    fn zones(&self, state: &NodeState) -> BTreeSet<u32> {
        let pairs = state.peers.iter().flat_map(|peers| peers.map.quarantined());
        pairs
            .filter(|(_, snid)| [0, self.snid].contains(snid))
            .map(|(scid, _)| scid)
            .collect()
    }
}

/// Freezes the processes of these zones, and thaws all others.
fn pass(
    freezer: &mut Freezer,
    access: &dyn KernelAccess,
    state: &NodeState,
    zones: &BTreeSet<u32>,
) -> QuarantineReport {
    let mut report = QuarantineReport::default();
    let mut tasks = match access.inspect().and_then(|mut module| module.tasks()) {
        Ok(tasks) => tasks,
        Err(error) => {
            report.error = format!("cannot list the processes of quarantined zones: {error}");
            return report;
        }
    };
    let class_of = |scid| {
        state.policy.as_ref().map_or(scid, |policy| {
            policy.meta().accounts().class_of(ScId(scid)).0
        })
    };
    tasks.retain(|task| zones.contains(&task.scid) || zones.contains(&class_of(task.scid)));
    // Only whole processes can be frozen. The module still cuts off a single thread of another zone's process.
    tasks.retain(|task| !(access.is_local() && freezer::is_thread(task.pid)));
    let mut counts = HashMap::new();
    for task in &tasks {
        *counts.entry(task.scid).or_default() += 1;
    }
    let pids = tasks.iter().map(|task| task.pid).collect();
    // The processes of another kernel are not this machine's to freeze.
    match access.is_local().then(|| freezer.freeze_only(&pids)) {
        Some(Err(error)) => report.error = error.to_string(),
        _ => report.frozen = counts,
    }
    report
}
