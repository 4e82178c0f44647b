//! The state of the `Admin` service.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::distribution::context::Context;
use crate::distribution::policy_check::PolicyChecker;
use crate::identity::ca;
use crate::metrics::Metrics;

/// The `Admin` gRPC service.
pub struct AdminService {
    /// State, managers, audit and time.
    pub context: Context,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Who certifies.
    pub ca: ca::Current,
    /// Who checks policies.
    pub checker: Arc<PolicyChecker>,
    /// TCP ports that no policy may cut off.
    pub fail_safe_ports: Vec<u16>,
    /// When the server started.
    pub started_unix_ms: i64,
    /// Ends streams when the server stops.
    pub shutdown: CancellationToken,
}
