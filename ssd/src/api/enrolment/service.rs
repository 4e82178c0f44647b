//! The state of the `Enrolment` service, and the journal entry of a join. A client that joins is no administrator: a
//! token that one created authorizes it.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::api::alarms::Alarms;
use crate::clock::Clock;
use crate::distribution::registry::ManagerRegistry;
use crate::identity::ca;
use crate::metrics::Metrics;
use crate::state::journal::{Act, hex};
use crate::store::Store;

/// The `Enrolment` gRPC service.
pub struct EnrolmentService {
    /// The state.
    pub store: Arc<dyn Store>,
    /// Who certifies.
    pub ca: ca::Current,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Where it is told that a token may have been copied.
    pub alarms: Alarms,
    /// Who is connected.
    pub hub: ManagerRegistry,
    /// The time.
    pub clock: Clock,
    /// How long the certificate of a node is good.
    pub node_certificates: Duration,
    /// Ends those that wait for an administrator.
    pub shutdown: CancellationToken,
}

impl EnrolmentService {
    /// Somebody joins, with a certificate that was made for him.
    pub(super) fn joining(&self, how: &str, name: &str, from: String, certificate: &[u8]) -> Act {
        Act {
            unix_ms: self.clock.unix_ms(),
            by: name.to_owned(),
            key: dsi_pki::key_sha256(certificate).map_or_else(|_| String::new(), |key| hex(&key)),
            from,
            does: how.to_owned(),
            ..Act::default()
        }
    }
}
