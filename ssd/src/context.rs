//! The handles that every part of a running server works with.

use std::sync::Arc;
use std::time::Duration;

use crate::audit::Audit;
use crate::clock::Clock;
use crate::distribution::delivery::Deliveries;
use crate::distribution::host_names::HostNames;
use crate::distribution::inspection::Inspections;
use crate::distribution::introductions::Introductions;
use crate::distribution::limits::ConcurrencyLimits;
use crate::distribution::network_reports::NetworkReports;
use crate::distribution::node_map::NodeMapHistory;
use crate::distribution::presence::Presence;
use crate::distribution::registry::ManagerRegistry;
use crate::distribution::snapshots::Snapshots;
use crate::distribution::trust_domains::Publisher;
use crate::distribution::zone_reports::ZoneReports;
use crate::history::History;
use crate::store::Store;

/// The parts of a server that sessions, controllers and gRPC handlers share.
#[derive(Clone)]
pub struct Context {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// The current node map, and its recent changes.
    pub changes: Arc<NodeMapHistory>,
    /// Which nodes have which other nodes as contacts, that is, get label keys for them on demand.
    pub introductions: Arc<Introductions>,
    /// Concurrency limits for expensive per-manager work.
    pub limits: Arc<ConcurrencyLimits>,
    /// Chooses whether a manager gets a policy as a delta or whole.
    pub deliveries: Deliveries,
    /// The registry of connected managers.
    pub managers: ManagerRegistry,
    /// Whether the connected managers are alive.
    pub presence: Arc<Presence>,
    /// The managers' reports of their addresses and paths.
    pub reports: Arc<NetworkReports>,
    /// The inspection requests that managers are answering.
    pub inspections: Arc<Inspections>,
    /// The managers' reports of what differs from the policy's zones.
    pub zones: Arc<ZoneReports>,
    /// The managers' reports of the names that zones have looked up.
    pub hosts: Arc<HostNames>,
    /// The addresses of pods; only on the leader.
    pub(crate) pods: Arc<parking_lot::Mutex<crate::distribution::pods::Directory>>,
    /// The room on the servers' disks, and the expiry of their certificates.
    pub(crate) vitals: crate::vitals::AllVitals,
    /// The snapshots for the recovery code.
    pub snapshots: Arc<Snapshots>,
    /// The zones' trust domains, encoded for the managers.
    pub trust_domains: Publisher,
    /// How long nodes accept each other's labels when they reach no server; zero means no limit.
    pub key_lease: Duration,
    /// The TCP ports that no policy may cut off, and that the nodes' perimeters leave open.
    pub fail_safe_ports: Arc<[u16]>,
    /// The cluster's audit log.
    pub audit: Audit,
    /// The stored flows, events and alarms of the cluster.
    pub history: History,
    /// The zones of limited administrators.
    pub scopes: Arc<crate::scope::Limits>,
    /// The server's clock.
    pub clock: Clock,
}

impl Context {
    /// The pause between two passes over all nodes, which keeps them to a small share of a processor.
    pub(crate) fn pause_between_passes(&self) -> Duration {
        Duration::from_micros(10 * self.store.state().nodes().len() as u64)
    }
}
