//! Containers: which container a process belongs to, and the answers to the module's questions about their zones.
//!
//! The module holds the exec that leaves a container runtime. The process's ancestors then show its containerd shim or conmon
//! (`monitor`), whose arguments lead to the engine's record (`docker`, `podman`, `containerd`). The policy's selectors are
//! matched against that record, and never against anything that an image can set.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use dsi_daemon::watchdog::Watchdog;

use self::classifier::{Classifier, RunningModule};
use self::host::Host;
use self::identify::Identifier;
use crate::metrics::Metrics;
use crate::service_link::ServiceLink;
use crate::supervisor::Service;

mod cache;
mod cgroup;
mod classifier;
mod containerd;
mod description;
mod docker;
mod error;
mod host;
mod identify;
mod monitor;
mod podman;
mod starts;
#[cfg(test)]
mod tests;

pub use self::description::{Description, Found, Pod, Runtime};
pub use self::error::Unclassified;
pub use self::identify::Membership;

const CGROUPS: &str = "/sys/fs/cgroup";

static THIS_NODE: LazyLock<Arc<Identifier>> = LazyLock::new(|| {
    Arc::new(Identifier::new(Host {
        proc: "/proc".into(),
        cgroups: CGROUPS.into(),
    }))
});

/// The container of the process `pid`, whose cgroup is `cgroup`; `None` if it is in none, or the container cannot be identified.
///
/// It blocks, but is cached, and cheap for processes outside containers. It also works shortly after the process has exited.
pub fn describe(pid: u32, cgroup: &str) -> Option<Arc<Description>> {
    let found = THIS_NODE.running(pid, cgroup, Instant::now()).ok()??;
    Some(found.description)
}

/// Where a running process is, for the process scan.
pub(crate) fn membership(pid: u32, cgroup: &str) -> Membership {
    THIS_NODE.membership(pid, cgroup)
}

/// Starts answering the running module's questions, until the link's other end is dropped.
pub(crate) fn start(
    link: ServiceLink,
    metrics: &Arc<Metrics>,
    watchdog: &Watchdog,
) -> io::Result<()> {
    starts::watch(THIS_NODE.clone(), CGROUPS.into(), link.state.clone());
    let classifier = Classifier {
        module: Arc::new(RunningModule),
        identifier: THIS_NODE.clone(),
        link,
        metrics: metrics.containers.clone(),
        service: Service::announce("containers", metrics).watched_by(watchdog),
        state: Default::default(),
    };
    classifier.start().map(drop)
}
