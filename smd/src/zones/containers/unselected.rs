//! The containers that no workload selects, and that run or have recently run.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use dsi_api::v1::{UnselectedContainer, ZoneReport};
use dsi_api::zones::MAX_UNSELECTED;
use dsi_engine::Image;
use dsi_engine::instance::Instance;
use dsi_node::containers::Description;
use parking_lot::Mutex;

/// How long a container is reported after it was last seen. It is longer than the pause between two process scans.
pub(super) const SHOWN: Duration = Duration::from_secs(900);

/// The most containers that are remembered. Further ones are neither counted nor logged until some have expired.
pub(super) const CAPACITY: usize = 1024;

struct Entry {
    container: UnselectedContainer,
    first_seen: Instant,
    last_seen: Instant,
}

/// The containers by the policy's version and their message, so that one that is recreated counts once.
#[derive(Default)]
pub(crate) struct Unselected(Mutex<HashMap<(u64, String), Entry>>);

impl Unselected {
    /// Records such a container under a policy's version. `found` is `None` if the engine is not supported. Unless it
    /// `is_confined` in the built-in zone, it runs in `default`.
    pub(crate) fn record(
        &self,
        version: u64,
        cgroup: &str,
        found: Option<&Description>,
        is_confined: bool,
    ) {
        // The other containers of a pod stand for its sandbox.
        if found.is_some_and(Description::is_sandbox) {
            return;
        }
        let mut container = UnselectedContainer {
            confined: is_confined,
            ..Default::default()
        };
        match found {
            Some(found) => container.container = Some(found.into()),
            None => container.cgroup = unit_cgroup(cgroup),
        }
        let (mut all, now) = (self.0.lock(), Instant::now());
        let key = (version, container.message());
        if let Some(entry) = all.get_mut(&key) {
            entry.last_seen = now;
            return;
        }
        all.retain(|(known, _), _| *known >= version);
        if all.len() < CAPACITY {
            tracing::warn!(
                cause = key.1,
                fix = container.fix(),
                "no workload selects a container"
            );
            let entry = Entry {
                container,
                first_seen: now,
                last_seen: now,
            };
            all.insert(key, entry);
        }
    }

    /// Puts the containers that were seen under a report's policy into the report, and forgets the expired ones.
    pub(crate) fn fill(&self, report: &mut ZoneReport, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, it| now < it.last_seen + SHOWN);
        let current = all
            .iter()
            .filter(|((it, _), _)| *it == report.policy_version);
        let mut current: Vec<_> = current.collect();
        current.sort_by_key(|(key, it)| (std::cmp::Reverse(it.first_seen), *key));
        report.more_unselected = current.len().saturating_sub(MAX_UNSELECTED) as u32;
        let listed = current.iter().take(MAX_UNSELECTED);
        report.unselected = listed.map(|(_, it)| it.container.clone()).collect();
    }
}

/// Whether a workload selects a container's process by its unit or cgroup.
pub(crate) fn is_selected_by_cgroup(image: &Image<'_>, who: &Instance<'_>) -> bool {
    let policy = image.policy();
    let below = |rank| policy.workload_below(who, &[], rank);
    let mut workloads = std::iter::successors(below(u32::MAX), |workload| below(workload.rank));
    workloads.any(|workload| workload.has_cgroup)
}

/// A cgroup's path up to its unit. A machine has many cgroups below that.
fn unit_cgroup(cgroup: &str) -> String {
    let is_above = |name: &&str| name.is_empty() || name.ends_with(".slice");
    let depth = cgroup.split('/').take_while(is_above).count();
    Vec::from_iter(cgroup.split('/').take(depth + 1)).join("/")
}
