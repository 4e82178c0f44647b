//! The driver's handle on the identity services.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use dsi_api::v1::TrustDomains;
use dsi_engine::identity::WORKLOAD_SOCKET;
use dsi_transport::address::ServerAddress;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::kernel::KernelAccess;
use crate::runtime::metrics::Metrics;
use crate::runtime::service_link::{ServerLink, ServiceLinks};
use crate::runtime::supervisor::{Service, ServiceHandle};
use crate::runtime::time::{Clock, Timing};
use crate::store::directory::Directory;
use crate::zone_identity::Issuer;
use crate::zone_identity::issuer::Conditions;
use crate::zone_identity::keeper::{Keeper, Stock};
use crate::zone_identity::limits::NodeLimit;
use crate::zone_identity::listener::Listener;

/// What the identity services need from the rest of the manager.
pub(crate) struct Dependencies<'a> {
    pub(crate) snid: u32,
    pub(crate) directory: &'a Directory,
    pub(crate) access: Arc<dyn KernelAccess>,
    pub(crate) servers: watch::Receiver<Vec<ServerAddress>>,
    pub(crate) links: &'a ServiceLinks,
    pub(crate) clock: Clock,
    pub(crate) timing: Timing,
    pub(crate) metrics: Arc<Metrics>,
}

/// The running services. Dropping this stops them.
pub(crate) struct Workload {
    listener: Listener,
    received: watch::Sender<Option<Arc<TrustDomains>>>,
    /// The socket's path, and the instance of the module under which it was bound.
    bound: Option<((PathBuf, u64), DropGuard)>,
    /// Why the socket could not be bound.
    error: String,
    server: ServerLink,
    _keeper: ServiceHandle,
}

impl Workload {
    /// Loads the stored material and starts to keep it current. [`Self::follow`] binds the socket.
    pub(crate) fn start(with: Dependencies<'_>) -> Self {
        let (issuer, stock) = (
            Issuer::new(with.snid, with.clock),
            Stock::load(with.directory),
        );
        issuer.set_material(stock.material());
        let received = watch::Sender::default();
        let keeper = Keeper {
            issuer: issuer.clone(),
            stock: watch::Sender::new(stock),
            received: received.subscribe(),
            directory: with.directory.clone(),
            servers: with.servers,
            server: with.links.link("identity").server,
            timing: with.timing,
            metrics: with.metrics.clone(),
        };
        Self {
            received,
            bound: None,
            error: String::new(),
            server: with.links.link("workload-api").server,
            _keeper: Service::announce("identity", &with.metrics)
                .keep(move || keeper.clone().run()),
            listener: Listener {
                issuer,
                access: with.access,
                limit: Arc::new(NodeLimit::new()),
                metrics: with.metrics,
            },
        }
    }

    /// Takes the trust domains that a server has sent.
    pub(crate) fn receive(&self, domains: TrustDomains) {
        self.received.send_replace(Some(Arc::new(domains)));
    }

    /// Adopts the manager's state, and binds the socket if the module or the path is new. A socket that is older than
    /// the module is not the management zone's, and the zones of its callers are unknown.
    pub(crate) fn follow(&mut self, module: Option<u64>, conditions: Conditions) {
        let socket = conditions.settings.socket.clone();
        self.listener.issuer.set_conditions(conditions);
        // A manager with a simulated kernel must not take the machine's socket.
        let is_local = self.listener.access.is_local();
        let standard = is_local.then(|| OsStr::from_bytes(WORKLOAD_SOCKET).into());
        let Some(wanted) = socket.or(standard).zip(module) else {
            return;
        };
        if self.bound.as_ref().is_some_and(|(it, _)| *it == wanted) {
            return;
        }
        self.bound = None;
        let path = wanted.0.display().to_string();
        let error = match self.listener.clone().start(&wanted.0) {
            Ok(running) => {
                tracing::info!(socket = path, "serving the Workload API");
                self.bound = Some((wanted, running));
                String::new()
            }
            Err(error) => format!("cannot serve the Workload API at {path}: {error}"),
        };
        if error != self.error {
            if !error.is_empty() {
                tracing::error!("{error}; retrying");
            }
            self.server.set_error(&error);
            self.error = error;
        }
    }
}
