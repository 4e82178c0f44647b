//! The standard gRPC health service. It needs no client certificate, because `FindLeader` already reveals as much.

use dsi_api::v1::{admin_server, manager_server};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

/// The service name under which clients ask for the health of the whole process.
const PROCESS: &str = "";

/// The services that only the leader provides.
const OF_LEADER: [&str; 2] = [admin_server::SERVICE_NAME, manager_server::SERVICE_NAME];

/// The maximum size of a health request, in bytes. A request holds only a service's name.
const MAX_REQUEST: usize = 1 << 10;

/// The health that a server or an arbiter reports.
pub struct Health {
    reporter: HealthReporter,
    works: bool,
    leads: bool,
}

impl Health {
    /// The initial health: the process works and is not the leader.
    pub async fn new() -> Self {
        let health = Self {
            reporter: HealthReporter::new(),
            works: true,
            leads: false,
        };
        health.report(&OF_LEADER, false).await;
        health
    }

    /// The gRPC service that reports this health.
    pub fn service(&self) -> HealthServer<HealthService> {
        HealthServer::new(HealthService::from_health_reporter(self.reporter.clone()))
            .max_decoding_message_size(MAX_REQUEST)
    }

    /// Updates the health. Watchers are notified only of changes.
    pub async fn set(&mut self, works: bool, leads: bool) {
        if std::mem::replace(&mut self.works, works) != works {
            self.report(&[PROCESS], works).await;
        }
        if std::mem::replace(&mut self.leads, leads) != leads {
            self.report(&OF_LEADER, leads).await;
        }
    }

    /// Reports that nothing is served, and ends the watchers' streams, which would delay the shutdown.
    pub async fn close(&mut self) {
        self.set(false, false).await;
        for name in OF_LEADER.into_iter().chain([PROCESS]) {
            self.reporter.clear_service_status(name).await;
        }
    }

    async fn report(&self, names: &[&str], serves: bool) {
        let status = match serves {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        };
        for name in names {
            self.reporter.set_service_status(name, status).await;
        }
    }
}
