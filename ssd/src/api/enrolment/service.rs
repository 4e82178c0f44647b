//! The state of the `Enrolment` service, and the journal entry of a join. A joining client is not an administrator; it
//! is authorized by a token that an administrator created.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::api::alarms::Alarms;
use crate::clock::Clock;
use crate::distribution::registry::ManagerRegistry;
use crate::identity::ca;
use crate::metrics::Metrics;
use crate::state::journal::Act;
use crate::store::Store;

/// The `Enrolment` gRPC service.
pub struct EnrolmentService {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// The CA that issues certificates.
    pub ca: ca::Current,
    /// The server's Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// Raises an alarm when a token may have been copied.
    pub alarms: Alarms,
    /// The registry of connected managers.
    pub managers: ManagerRegistry,
    /// The server's clock.
    pub clock: Clock,
    /// The lifetime of node certificates.
    pub node_certificates: Duration,
    /// Ends joins that wait for approval when the server stops.
    pub shutdown: CancellationToken,
}

impl EnrolmentService {
    /// The journal entry for a client that joins and was issued `certificate`.
    pub(super) fn joining(&self, how: &str, name: &str, from: String, certificate: &[u8]) -> Act {
        Act {
            unix_ms: self.clock.unix_ms(),
            by: name.to_owned(),
            key: dsi_pki::key_sha256(certificate).map_or_else(|_| String::new(), hex::encode),
            from,
            does: how.to_owned(),
            ..Act::default()
        }
    }
}
