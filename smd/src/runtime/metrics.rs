//! The Prometheus metrics of a manager and its node's kernel. Each submodule defines and registers those of one service.

pub(crate) mod containers;
pub(crate) mod hosts;
pub(crate) mod identity;
mod mesh;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use dsi_api::v1::TransportReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use self::containers::ContainerMetrics;
use self::hosts::HostMetrics;
use self::identity::IdentityMetrics;
use self::mesh::MeshMetrics;

/// The label of the metrics of an internal service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ServiceLabel {
    pub(crate) service: &'static str,
}

/// A counter of the module.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct KernelCounter {
    /// The counter's name, as the module reports it.
    pub(crate) name: String,
}

dsi_daemon::define_metrics! {
    /// The metrics of a manager.
    #[derive(Debug, Default)]
    pub(crate) struct Metrics {
        #[metric("server_connected", "1 while a server is connected")]
        pub(crate) connected: Gauge,
        #[metric("module_present", "1 while the kernel module is loaded")]
        pub(crate) module: Gauge,
        #[metric("enforcing", "1 while the kernel enforces a policy, 0 in permissive mode or without one")]
        pub(crate) enforcing: Gauge,
        #[metric("policy_version", "Version of the kernel's active policy")]
        pub(crate) policy_version: Gauge,
        #[metric("key_epoch", "Key epoch of the kernel's labels")]
        pub(crate) key_epoch: Gauge,
        #[metric("kernel_nodes", "Nodes in the kernel's node map")]
        pub(crate) nodes: Gauge,
        #[metric("contacts", "Nodes that this node has a key for")]
        pub(crate) contacts: Gauge,
        #[metric("node_map_load_seconds", "Time from the arrival of the last update of the node map until the kernel had it")]
        pub(crate) node_map_load: Gauge<f64, AtomicU64>,
        #[metric("kernel_tasks", "Tasks outside the default zone")]
        pub(crate) tasks: Gauge,
        #[metric("kernel_sockets", "Sockets that the module tracks")]
        pub(crate) sockets: Gauge,
        #[metric("audit_queued", "Audit events queued for a server")]
        pub(crate) queued: Gauge,
        #[metric("not_stored", "State files that could not be written; a restart would load their older contents")]
        pub(crate) not_stored: Gauge,
        #[metric("key_lease_expiry_timestamp_seconds", "When this node rejects all others unless it reaches a server, in seconds since 1970; 0 while it has one, or without a limit")]
        pub(crate) lease_ends: Gauge,
        #[metric("unconfined_processes", "Processes that should be in a zone and are not")]
        pub(crate) unconfined: Gauge,
        #[metric("process_scan_failed", "1 while the processes cannot be checked")]
        pub(crate) scan_failed: Gauge,
        #[metric("processes_adopted", "Running processes that were moved into their zones")]
        pub(crate) adopted: Counter,
        #[metric("certificate_ends", "Expiry of the node's certificate, in seconds since 1970")]
        pub(crate) certificate_ends: Gauge,
        #[metric("certificate_renewals", "Renewals of the node's certificate")]
        pub(crate) renewals: Counter,
        #[metric("certificate_renewals_failed", "Failed attempts to renew the node's certificate")]
        pub(crate) renewals_failed: Counter,
        #[metric("policies_relayed", "Policies relayed to other managers")]
        pub(crate) policies_relayed: Counter,
        #[metric("service_up", "1 while an internal service of the manager is running, by `service`")]
        pub(crate) services: Family<ServiceLabel, Gauge>,
        #[metric("service_deaths", "Restarts of an internal service after a crash, by `service`")]
        pub(crate) service_deaths: Family<ServiceLabel, Counter>,
        pub(crate) mesh: MeshMetrics,
        pub(crate) identity: IdentityMetrics,
        pub(crate) containers: ContainerMetrics,
        pub(crate) hosts: HostMetrics,
        #[metric("kernel_counter", "Counters of the kernel module, by `name`")]
        pub(crate) counters: Family<KernelCounter, Gauge>,
    }
}

impl Metrics {
    /// Creates the metrics, and the registry that exports them.
    pub(crate) fn new() -> (Arc<Self>, Registry) {
        let metrics = Arc::new(Self::default());
        let mut registry = Registry::with_prefix("dsi_smd");
        metrics.register(&mut registry);
        metrics.mesh.show(&TransportReport::default());
        metrics.mesh.register(&mut registry);
        metrics.identity.register(&mut registry);
        metrics.containers.register(&mut registry);
        metrics.hosts.register(&mut registry);
        (metrics, registry)
    }
}
