//! Detects nodes that fall silent, lose their module, or run twice.

use std::collections::BTreeMap;
use std::time::Duration;

use dsi_api::v1::Severity;

use super::finding::{DUPLICATE_IDENTITY, Finding, MODULE_LOST, NODE_SILENT, Subject};
use super::window::Threshold;
use crate::config::detection::DetectionSettings;
use crate::distribution::registry::Health;
use crate::state::SnId;

pub struct Nodes {
    silent_after: Duration,
    /// Since when each offline node is known to be offline; `None` once the node has been reported as silent.
    offline: BTreeMap<SnId, Option<Duration>>,
    replacements: Threshold<SnId>,
}

impl Nodes {
    pub fn new(settings: &DetectionSettings) -> Self {
        Self {
            silent_after: settings.silent_after,
            offline: BTreeMap::new(),
            replacements: Threshold::new(settings.replaced_connections, settings.window),
        }
    }

    /// Checks the `members`, each with whether it is expected to be connected. `now` is the time since this server became
    /// the leader, so every node has `silent_after` to find a new leader.
    pub fn observe(
        &mut self,
        members: impl Iterator<Item = (SnId, bool)>,
        health: &BTreeMap<SnId, Health>,
        now: Duration,
    ) -> Vec<Finding> {
        let now_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
        let (mut found, mut offline) = (Vec::new(), BTreeMap::new());
        for (snid, is_expected) in members {
            let mut report = |kind, severity, predicate| {
                found.push(Finding {
                    kind,
                    severity,
                    subject: Subject::Node(snid),
                    authenticated: true,
                    reporter: None,
                    predicate,
                });
            };
            let health = health.get(&snid).copied().unwrap_or_default();
            if health.lost_module {
                let predicate =
                    "reports that its kernel module is not loaded, so it enforces no policy";
                report(MODULE_LOST, Severity::Critical, predicate.to_owned());
            }
            let replaced = health.replaced_connections;
            if replaced > 0 && self.replacements.add(snid, replaced, now_ms) {
                let times = self.replacements.describe("times");
                let predicate = format!(
                    "may have been copied: clients with its certificate replaced each other's connection {times}"
                );
                report(DUPLICATE_IDENTITY, Severity::Critical, predicate);
            }
            if is_expected && !health.is_connected {
                let mut since = self.offline.get(&snid).copied().unwrap_or(Some(now));
                let is_due = |since: &mut Duration| now.saturating_sub(*since) >= self.silent_after;
                if since.take_if(is_due).is_some() {
                    let time = humantime::format_duration(self.silent_after);
                    let predicate = format!("was offline for at least {time}");
                    report(NODE_SILENT, Severity::Medium, predicate);
                }
                offline.insert(snid, since);
            }
        }
        self.offline = offline;
        found
    }
}
