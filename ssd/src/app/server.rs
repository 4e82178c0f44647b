//! A server's lifecycle: it reads its directory, binds its sockets, and runs until it is told to stop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dsi_bundle::delta::PATIENCE;
use dsi_daemon::watchdog::Watchdog;
use dsi_pki::Identity;
use dsi_signin::Verifier;
use dsi_signin::web::Web;
use dsi_storage::seal::Seal;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::components::Components;
use super::listener::{DRAIN_TIMEOUT, listen};
use super::monitor::{Member, Monitor, show_expiry};
use super::tasks::supervise;
use crate::audit::Audit;
use crate::clock::Clock;
use crate::config::{self, Config};
use crate::context::Context;
use crate::detection::AlarmStore;
use crate::distribution::delivery::Deliveries;
use crate::distribution::node_map::NodeMapHistory;
use crate::distribution::registry::ManagerRegistry;
use crate::error::{RunError, StartError, StoreError};
use crate::export::Exporter;
use crate::history::History;
use crate::identity::ca::Ca;
use crate::identity::credentials;
use crate::metrics::Metrics;
use crate::store::{Credentials, GroupStore, Standing, Store};

/// A server whose sockets are bound, and that does not serve yet.
pub struct Server {
    listener: TcpListener,
    metrics_listener: Option<TcpListener>,
    registry: Registry,
    components: Components,
    monitor: Monitor,
    watchdog: Watchdog,
}

impl Server {
    /// Reads the server's directory, opens its store and binds its sockets.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left behind.
    pub async fn build(config: &Config, clock: Clock) -> Result<Self, StartError> {
        let mut ca = Ca::read(&config.directory)?;
        // Only warn if the renewal fails, so that a full disk does not keep the server from starting.
        if let Err(error) = ca.renew(&config.directory, &clock) {
            tracing::warn!(%error, "failed to renew the server certificate");
        }
        let (tls, to_others) = ca.credentials.configs(&clock)?;
        let own = &ca.credentials.own;
        let path = config.directory.join(config::STORE);
        let description = credentials::describe(own, config.listen.port());
        let cluster = Identity::of_certificate(&own.certificate_der).map_err(|source| {
            StartError::Credential {
                path: config.directory.join(config::SERVER),
                source,
            }
        })?;
        let seal = Seal::new(ca.founding.key(), cluster.cluster);
        let credentials = Credentials {
            tls: to_others,
            seal: Some(Arc::new(seal)),
            heartbeat: config.heartbeat,
        };
        let store = GroupStore::open(&path, description.as_ref(), Some(credentials)).await?;
        let store = Arc::new(store);
        let listener = listen(config.listen)?;
        let metrics_listener = match config.metrics {
            Some(address) => Some(
                dsi_daemon::metrics::bind(address)
                    .await
                    .map_err(|source| StartError::Listen { address, source })?,
            ),
            None => None,
        };
        let (metrics, registry) = Metrics::new();
        show_expiry(&metrics.member, &ca.credentials);
        let (member, watchdog) = (Member::Server(store.clone()), Watchdog::default());
        let monitor =
            Monitor::new(member, &config.directory, metrics.member.clone(), &watchdog).await;
        let exporters = Exporter::all(&config.exports, &metrics)?;
        let history = History::start(
            &config.directory,
            config.history,
            clock.clone(),
            metrics.clone(),
        );
        let audit = Audit::start(
            &config.directory,
            &config.audit,
            history.clone(),
            metrics.clone(),
        )
        .map_err(StartError::Audit)?;
        let cluster = store.state().cluster().uuid;
        let shared: Arc<dyn Store> = store.clone();
        let context = Context {
            vitals: store.network.vitals(),
            introductions: Arc::default(),
            scopes: Arc::default(),
            changes: Arc::new(NodeMapHistory::new(config.keys_in_advance)),
            limits: Arc::default(),
            reports: Arc::default(),
            inspections: Arc::default(),
            zones: Arc::default(),
            hosts: Arc::default(),
            pods: Arc::default(),
            snapshots: Arc::default(),
            presence: Arc::default(),
            trust_domains: watch::Sender::default(),
            deliveries: Deliveries::new(shared.clone(), metrics.clone(), PATIENCE),
            store: shared,
            managers: ManagerRegistry::new(metrics.clone()),
            key_lease: config.key_lease,
            fail_safe_ports: config.fail_safe_ports.as_slice().into(),
            audit,
            history,
            clock,
        };
        let (history, clock) = (context.history.clone(), context.clock.clone());
        let components = Components {
            alarms: AlarmStore::new(history, clock, metrics.clone()),
            detection: config.detection.clone(),
            identity: config.identity,
            checker: Arc::default(),
            verifier: Arc::new(Verifier::new(Web::from_environment())),
            exporters,
            directory: config.directory.clone(),
            credentials: watch::channel(tls).0,
            ca: watch::Sender::new(Arc::new(ca)),
            cluster,
            context,
            store,
            metrics,
            node_certificates: config.node_certificates,
        };
        Ok(Self {
            listener,
            metrics_listener,
            registry,
            components,
            monitor,
            watchdog,
        })
    }

    /// Changes how long the server computes a policy delta for a manager before it sends the whole policy.
    pub fn with_delta_limit(mut self, limit: Duration) -> Self {
        let Components {
            context, metrics, ..
        } = &mut self.components;
        context.deliveries = Deliveries::new(context.store.clone(), metrics.clone(), limit);
        self
    }

    /// Changes how the server reaches providers and clouds. By default, its environment says that.
    pub fn with_web(mut self, web: Web) -> Self {
        self.components.verifier = Arc::new(Verifier::new(web));
        self
    }

    /// The watchdog that monitors the store and the background tasks.
    pub fn watchdog(&self) -> Watchdog {
        self.watchdog.clone()
    }

    /// The address on which the server listens for managers and administrators.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// The address on which metrics are served, if any.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_listener
            .as_ref()
            .and_then(|listener| listener.local_addr().ok())
    }

    /// Serves requests until `shutdown`; then ends streams, lets connections drain and returns.
    ///
    /// # Errors
    /// The server's transport or its store has failed.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), RunError> {
        let Self {
            listener,
            metrics_listener,
            registry,
            components,
            monitor,
            watchdog,
        } = self;
        if let Some(listener) = metrics_listener {
            tokio::spawn(dsi_daemon::metrics::serve(
                listener,
                Arc::new(registry),
                shutdown.clone(),
            ));
        }
        let (noticing, notices) = watch::channel(Vec::new());
        let serving = components.serve(listener, notices, &monitor.health, shutdown.clone());
        let (context, store) = (components.context.clone(), components.store.clone());
        let mut tasks = components.spawn_tasks(noticing, &shutdown);
        tasks.spawn(monitor.run(shutdown.clone()));

        let drained = async {
            shutdown.cancelled().await;
            context.managers.close();
            context.audit.close();
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        let mut standing = store.standing();
        let served = tokio::select! {
            served = serving => served.map_err(RunError::from),
            _ = standing.wait_for(|standing| *standing == Standing::Failed) => {
                Err(StoreError::Stopped.into())
            }
            never = supervise(&mut tasks, watchdog.watch("background tasks")) => match never {},
            () = drained => {
                tracing::warn!("shutdown timed out; closing the remaining connections");
                Ok(())
            }
        };
        tasks.shutdown().await;
        store.close().await;
        // This fails only if closing the history panics.
        let _ = tokio::task::spawn_blocking(move || context.history.close()).await;
        served
    }
}
