//! The handles that every part of a running server works with.

use std::sync::Arc;
use std::time::Duration;

use super::delivery::Deliveries;
use super::inspection::Inspections;
use super::introductions::Introductions;
use super::limits::ConcurrencyLimits;
use super::network_reports::NetworkReports;
use super::node_map::NodeMapHistory;
use super::registry::ManagerRegistry;
use super::trust_domains::Publisher;
use crate::audit::Audit;
use crate::clock::Clock;
use crate::history::History;
use crate::store::Store;

/// The parts of a server that sessions, controllers and gRPC handlers share.
#[derive(Clone)]
pub struct Context {
    /// The state.
    pub store: Arc<dyn Store>,
    /// What has changed of the nodes.
    pub changes: Arc<NodeMapHistory>,
    /// Who has whom as a contact.
    pub introductions: Arc<Introductions>,
    /// For what is dear.
    pub turns: Arc<ConcurrencyLimits>,
    /// What policies are sent as.
    pub deliveries: Deliveries,
    /// Who is connected.
    pub hub: ManagerRegistry,
    /// What they report of their addresses and paths.
    pub reports: Arc<NetworkReports>,
    /// The inspection requests that they are answering.
    pub inspections: Arc<Inspections>,
    /// The zones' trust domains, as they are sent.
    pub trust_domains: Publisher,
    /// How long nodes believe each other when they can reach no server; zero: for good.
    pub key_lease: Duration,
    /// The TCP ports that the nodes' perimeters leave open.
    pub fail_safe_ports: Arc<[u16]>,
    /// Where events go.
    pub audit: Audit,
    /// The stored flows, events and alarms of the cluster.
    pub history: History,
    /// The time.
    pub clock: Clock,
}

impl Context {
    /// The pause between two passes over all nodes, which keeps them to a small share of a processor.
    pub(crate) fn pause_between_passes(&self) -> Duration {
        Duration::from_micros(10 * self.store.state().nodes().len() as u64)
    }
}
