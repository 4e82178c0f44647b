//! The Prometheus metrics of a manager and its node's kernel. Each submodule defines and registers those of one service.

pub(crate) mod containers;
pub(crate) mod hosts;
pub(crate) mod identity;
mod mesh;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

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

/// The metrics of a manager.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) connected: Gauge,
    pub(crate) module: Gauge,
    pub(crate) enforcing: Gauge,
    pub(crate) policy_version: Gauge,
    pub(crate) key_epoch: Gauge,
    pub(crate) nodes: Gauge,
    pub(crate) contacts: Gauge,
    pub(crate) node_map_load: Gauge<f64, AtomicU64>,
    pub(crate) tasks: Gauge,
    pub(crate) sockets: Gauge,
    pub(crate) queued: Gauge,
    pub(crate) not_stored: Gauge,
    pub(crate) lease_ends: Gauge,
    pub(crate) unconfined: Gauge,
    pub(crate) scan_failed: Gauge,
    /// Running processes that were moved into their zones.
    pub(crate) adopted: Counter,
    /// Expiry of the node's certificate, in seconds since 1970.
    pub(crate) certificate_ends: Gauge,
    /// Renewals of the node's certificate.
    pub(crate) renewals: Counter,
    /// Failed attempts to renew the node's certificate.
    pub(crate) renewals_failed: Counter,
    /// Policies relayed to other managers.
    pub(crate) policies_relayed: Counter,
    /// 1 for each internal service that is running.
    pub(crate) services: Family<ServiceLabel, Gauge>,
    /// How often each internal service has crashed.
    pub(crate) service_deaths: Family<ServiceLabel, Counter>,
    pub(crate) mesh: MeshMetrics,
    pub(crate) identity: IdentityMetrics,
    pub(crate) containers: ContainerMetrics,
    pub(crate) hosts: HostMetrics,
    pub(crate) counters: Family<KernelCounter, Gauge>,
}

impl Metrics {
    /// Creates the metrics, and the registry that exports them.
    pub(crate) fn new() -> (Arc<Self>, Registry) {
        let metrics = Arc::new(Self::default());
        let mut registry = Registry::with_prefix("dsi_smd");
        registry.register(
            "server_connected",
            "1 while a server is connected",
            metrics.connected.clone(),
        );
        registry.register(
            "module_present",
            "1 while the kernel module is loaded",
            metrics.module.clone(),
        );
        registry.register(
            "enforcing",
            "1 while the kernel enforces a policy, 0 in permissive mode or without one",
            metrics.enforcing.clone(),
        );
        registry.register(
            "policy_version",
            "Version of the kernel's active policy",
            metrics.policy_version.clone(),
        );
        registry.register(
            "key_epoch",
            "Key epoch of the kernel's labels",
            metrics.key_epoch.clone(),
        );
        registry.register(
            "kernel_nodes",
            "Nodes in the kernel's node map",
            metrics.nodes.clone(),
        );
        registry.register(
            "contacts",
            "Nodes that this node has a key for",
            metrics.contacts.clone(),
        );
        registry.register(
            "node_map_load_seconds",
            "Time from the arrival of the last update of the node map until the kernel had it",
            metrics.node_map_load.clone(),
        );
        registry.register(
            "kernel_tasks",
            "Tasks outside the default zone",
            metrics.tasks.clone(),
        );
        registry.register(
            "kernel_sockets",
            "Sockets that the module tracks",
            metrics.sockets.clone(),
        );
        registry.register(
            "audit_queued",
            "Audit events queued for a server",
            metrics.queued.clone(),
        );
        registry.register(
            "not_stored",
            "State files that could not be written; a restart would load their older contents",
            metrics.not_stored.clone(),
        );
        registry.register(
            "key_lease_expiry_timestamp_seconds",
            "When this node rejects all others unless it reaches a server, in seconds since 1970; 0 while it has one, or without a limit",
            metrics.lease_ends.clone(),
        );
        registry.register(
            "unconfined_processes",
            "Processes that should be in a zone and are not",
            metrics.unconfined.clone(),
        );
        registry.register(
            "process_scan_failed",
            "1 while the processes cannot be checked",
            metrics.scan_failed.clone(),
        );
        registry.register(
            "processes_adopted",
            "Running processes that were moved into their zones",
            metrics.adopted.clone(),
        );
        registry.register(
            "certificate_ends",
            "Expiry of the node's certificate, in seconds since 1970",
            metrics.certificate_ends.clone(),
        );
        registry.register(
            "certificate_renewals",
            "Renewals of the node's certificate",
            metrics.renewals.clone(),
        );
        registry.register(
            "certificate_renewals_failed",
            "Failed attempts to renew the node's certificate",
            metrics.renewals_failed.clone(),
        );
        registry.register(
            "kernel_counter",
            "Counters of the kernel module, by `name`",
            metrics.counters.clone(),
        );
        registry.register(
            "policies_relayed",
            "Policies relayed to other managers",
            metrics.policies_relayed.clone(),
        );
        registry.register(
            "service_up",
            "1 while an internal service of the manager is running, by `service`",
            metrics.services.clone(),
        );
        registry.register(
            "service_deaths",
            "Restarts of an internal service after a crash, by `service`",
            metrics.service_deaths.clone(),
        );
        metrics.mesh.register(&mut registry);
        metrics.identity.register(&mut registry);
        metrics.containers.register(&mut registry);
        metrics.hosts.register(&mut registry);
        (metrics, registry)
    }
}
