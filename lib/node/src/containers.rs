//! Containers: which container a process belongs to.
//!
//! The module holds the exec that leaves a container runtime. The process's ancestors then show its containerd shim or conmon
//! (`monitor`), whose arguments lead to the engine's record (`docker`, `podman`, `containerd`). The policy's selectors are
//! matched against that record, and never against anything that an image can set. The steps of a `build` have no record.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use dsi_netlink::Netlink;

use self::proxy::{Proxy, Unmoved};

mod build;
mod cache;
mod cgroup;
mod containerd;
mod description;
mod docker;
mod error;
mod host;
mod identify;
mod monitor;
mod podman;
pub mod proxy;
mod starts;
#[cfg(test)]
mod tests;

pub use self::description::{Description, Found, Pod, Runtime};
pub use self::error::Unclassified;
pub use self::host::{Host, Status};
pub use self::identify::{Identifier, Membership};
pub use self::starts::watch_starts;

const CGROUPS: &str = "/sys/fs/cgroup";

/// Identifies the containers of the machine that this process runs on.
pub static THIS_NODE: LazyLock<Arc<Identifier>> = LazyLock::new(|| {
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
pub fn membership(pid: u32, cgroup: &str) -> Membership {
    THIS_NODE.membership(pid, cgroup)
}

/// Whether a process that is [`Membership::Unmanaged`] is in a container worth reporting, for the process scan.
pub fn is_unsupported(pid: u32) -> bool {
    THIS_NODE.is_unsupported(pid)
}

/// Moves those of the `candidates` that are Docker's proxies into the zones of their containers, for the process scan.
/// `containers` has a process of each, with its cgroup and zone.
pub fn move_proxies<'a>(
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
            let moved = Netlink::open()
                .and_then(|mut module| module.move_proxy(proxy.pid, zone, proxy.port));
            let failure = moved.err();
            failures.extend(failure.map(|source| Unmoved {
                pid: proxy.pid,
                source,
            }));
        }
    }
    failures
}
