//! Answers the module's questions about the zones of containers, which [`dsi_node::containers`] identifies.

mod classifier;
#[cfg(test)]
mod tests;
mod unselected;

use std::io;
use std::sync::Arc;

use dsi_daemon::watchdog::Watchdog;
use dsi_node::containers::{THIS_NODE, watch_starts};

use self::classifier::{Classifier, RunningModule};
pub(crate) use self::unselected::{Unselected, is_selected_by_cgroup};
use crate::network::pods::Pods;
use crate::runtime::metrics::Metrics;
use crate::runtime::service_link::ServiceLink;
use crate::runtime::supervisor::Service;

/// Starts answering the running module's questions, until the link's other end is dropped.
pub(crate) fn start(
    snid: u32,
    link: ServiceLink,
    unselected: Arc<Unselected>,
    pods: Arc<Pods>,
    metrics: &Arc<Metrics>,
    watchdog: &Watchdog,
) -> io::Result<()> {
    let state = link.state.clone();
    watch_starts(move || {
        state.has_changed().ok()?;
        let policy = state.borrow().policy.clone();
        Some(policy.is_none_or(|policy| !policy.image().meta().has_containers()))
    });
    let classifier = Classifier {
        snid,
        module: Arc::new(RunningModule),
        identifier: THIS_NODE.clone(),
        link,
        unselected,
        pods,
        metrics: metrics.containers.clone(),
        service: Service::announce("containers", metrics).watched_by(watchdog),
        state: Default::default(),
    };
    classifier.start().map(drop)
}
