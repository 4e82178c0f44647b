//! The state of the `Admin` service.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::distribution::policy_check::PolicyChecker;
use crate::identity::ca;
use crate::metrics::Metrics;

/// The `Admin` gRPC service.
pub struct AdminService {
    /// The server's shared handles: store, manager registry, audit log and clock.
    pub context: Context,
    /// The server's Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// The CA that issues certificates.
    pub ca: ca::Current,
    /// Verifies submitted policies.
    pub checker: Arc<PolicyChecker>,
    /// When the server started.
    pub started_unix_ms: i64,
    /// Ends streams when the server stops.
    pub shutdown: CancellationToken,
}
