//! Containers: which container a process belongs to, and the answers to the module's questions about their zones.
//!
//! The module holds the exec that leaves a container runtime. The process's ancestors then show its containerd shim or conmon
//! (`monitor`), whose arguments lead to the engine's record (`docker`, `podman`, `containerd`). The policy's selectors are
//! matched against that record, and never against anything that an image can set. The steps of a `build` have no record.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use dsi_daemon::watchdog::Watchdog;

use self::classifier::{Classifier, Module as _, RunningModule};
use self::host::Host;
use self::identify::Identifier;
use self::proxy::{Proxy, Unmoved};
use crate::metrics::Metrics;
use crate::pods::Pods;
use crate::service_link::ServiceLink;
use crate::supervisor::Service;

mod build;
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
pub(crate) mod proxy;
mod starts;
#[cfg(test)]
mod tests;
mod unselected;

pub use self::description::{Description, Found, Pod, Runtime};
pub use self::error::Unclassified;
pub use self::identify::Membership;
pub(crate) use self::unselected::{Unselected, is_selected_by_cgroup};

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

/// Whether a process that is [`Membership::Unmanaged`] is in a container worth reporting, for the process scan.
pub(crate) fn is_unsupported(pid: u32) -> bool {
    THIS_NODE.is_unsupported(pid)
}

/// Moves those of the `candidates` that are Docker's proxies into the zones of their containers, for the process scan.
/// `containers` has a process of each, with its cgroup and zone.
pub(crate) fn move_proxies<'a>(
    candidates: impl Iterator<Item = u32>,
    containers: impl Iterator<Item = (u32, &'a str, u32)>,
) -> Vec<Unmoved> {
    let host = THIS_NODE.host();
    let proxies: Vec<Proxy> = candidates.filter_map(|pid| Proxy::of(host, pid)).collect();
    let mut seen = std::collections::HashSet::new();
    let mut failures = Vec::new();
    let is_new = |(_, cgroup, _): &(u32, &'a str, u32)| {
        cgroup::ids(cgroup).next().is_some_and(|id| seen.insert(id))
    };
    for (pid, _, zone) in containers.filter(is_new) {
        for proxy in proxy::serving(host, &proxies, pid) {
            let failure = RunningModule.move_proxy(proxy, zone).err();
            failures.extend(failure.map(|source| Unmoved {
                pid: proxy.pid,
                source,
            }));
        }
    }
    failures
}

/// Starts answering the running module's questions, until the link's other end is dropped.
pub(crate) fn start(
    snid: u32,
    link: ServiceLink,
    unselected: Arc<Unselected>,
    pods: Arc<Pods>,
    metrics: &Arc<Metrics>,
    watchdog: &Watchdog,
) -> io::Result<()> {
    starts::watch(THIS_NODE.clone(), CGROUPS.into(), link.state.clone());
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
