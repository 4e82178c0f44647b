//! The addresses of pods that have a route each (docs/internals/pods.md).
//!
//! The interface watcher finds this node's, and `link` claims them from the leader. `keeper` loads those of all nodes into
//! the module, the tunnel and the perimeter. `gate` holds a new pod until the other nodes know its addresses, and
//! `filter` keeps those from it that the leader has not waited for.

pub(super) mod filter;
mod gate;
mod keeper;
pub(crate) mod link;
mod table;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use dsi_api::v1::{PodChanges, PodOutcome};
use ipnet::IpNet;
use parking_lot::Condvar;
use tokio::sync::{Mutex, Notify, broadcast, mpsc, oneshot, watch};

pub(crate) use self::filter::Filter;
pub(crate) use self::keeper::Keeper;
pub(crate) use self::table::Table;

/// The batches that a service may be behind.
const BATCHES: usize = 16;

/// Changes from the leader, and the signal that they are in force.
type Delivery = (PodChanges, oneshot::Sender<()>);

/// What the manager's services share about pods.
pub(crate) struct Pods {
    /// The addresses of all nodes' pods. Its changes are announced as batches.
    pub(crate) table: watch::Sender<Table>,
    pub(crate) batches: broadcast::Sender<Arc<Batch>>,
    pub(crate) setup: watch::Sender<Setup>,
    local: watch::Sender<Local>,
    /// Makes the watcher read the interfaces at once.
    pub(crate) rescan: Notify,
    /// Whether a pod has started here, wherever its kubelet keeps its cgroups.
    pub(crate) has_kubelet: AtomicBool,
    /// The leader's answers to this node's claims, on their way to the filter.
    answers: watch::Sender<PodOutcome>,
    /// The last answer for which the filter is in force.
    outcome: watch::Sender<PodOutcome>,
    /// Wakes the threads that wait at the gate, after a change of `local` or `outcome`.
    gate: (parking_lot::Mutex<()>, Condvar),
    deliveries: (mpsc::Sender<Delivery>, Mutex<mpsc::Receiver<Delivery>>),
}

impl Default for Pods {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        Self {
            table: watch::Sender::default(),
            batches: broadcast::Sender::new(BATCHES),
            setup: watch::Sender::default(),
            local: watch::Sender::default(),
            rescan: Notify::new(),
            has_kubelet: AtomicBool::new(false),
            answers: watch::Sender::default(),
            outcome: watch::Sender::default(),
            gate: Default::default(),
            deliveries: (sender, Mutex::new(receiver)),
        }
    }
}

/// The cluster's Kubernetes settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Setup {
    /// The Service ranges; none unless the cluster is set up for Kubernetes.
    pub(crate) services: Vec<IpNet>,
    /// Whether the leader has answered this node's claims, so that its pods need no entries in the node map.
    pub(crate) is_listed: bool,
    /// Whether it has refused one.
    pub(crate) has_refusals: bool,
}

impl Setup {
    fn is_on(&self) -> bool {
        !self.services.is_empty()
    }
}

/// What a scan of the interfaces has found. The module has its private networks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    pub(crate) has_kubelet: bool,
    /// The destinations of the routes to pods: single addresses, or a bridge's network.
    pub(crate) routes: Vec<IpNet>,
    pub(crate) private: Vec<IpNet>,
}

/// This node's pods.
#[derive(Debug, Default)]
struct Local {
    /// When the last scan began.
    scanned: Option<Instant>,
    found: Found,
    /// The addresses of pods that started on a bridge before its network was in the node map.
    early: BTreeSet<IpAddr>,
}

impl Pods {
    /// Whether the last scan has found a kubelet.
    pub(crate) fn found_kubelet(&self) -> bool {
        self.local.borrow().found.has_kubelet
    }

    /// Takes the result of a scan. `mapped` are the node's networks in the map.
    pub(crate) fn found(&self, scanned: Instant, found: Found, mapped: &[IpNet]) {
        // Another node may take an address that is gone, so its confirmation must not admit a later pod.
        let is_here = |it: &IpAddr| covers(&found.routes, it);
        self.outcome.send_if_modified(|outcome| {
            (outcome.ready).retain(|it| dsi_api::pods::address(it).as_ref().is_some_and(is_here));
            false
        });
        self.local.send_modify(|local| {
            local.early.retain(|it| is_here(it) && !covers(mapped, it));
            local.found.clone_from(&found);
            local.scanned = Some(scanned);
        });
        self.wake_gate();
    }

    /// Passes an answer of the leader to the gate.
    fn answered(&self, outcome: PodOutcome) {
        self.outcome.send_replace(outcome);
        self.wake_gate();
    }

    fn wake_gate(&self) {
        let (lock, changed) = &self.gate;
        // A thread holds the lock from reading the state until it waits, so it misses no change.
        let _guard = lock.lock();
        changed.notify_all();
    }
}

impl Local {
    /// None before the first scan.
    fn claims(&self) -> Option<BTreeSet<IpAddr>> {
        let single = (self.found.routes.iter()).filter(|it| dsi_api::network::is_host(**it));
        let all = single.map(IpNet::addr).chain(self.early.iter().copied());
        self.scanned.map(|_| all.collect())
    }
}

/// The Service ranges that come with these changes.
fn services(changes: &PodChanges) -> Vec<IpNet> {
    let all = changes.settings.iter().flat_map(|it| &it.services);
    all.filter_map(|it| it.parse().ok()).collect()
}

fn covers(networks: &[IpNet], address: &IpAddr) -> bool {
    networks.iter().any(|it| it.contains(address))
}

/// Addresses whose node has changed. The change is confirmed to the leader when every service has dropped its batch.
pub(crate) struct Batch {
    pub(crate) addresses: Vec<IpAddr>,
    _done: oneshot::Sender<()>,
}
