//! An arbiter's lifecycle. An arbiter is the third vote beside two servers, and can run on any machine. Apart from
//! health checks and metrics, it serves only servers. It has no key but its own.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::peers::peers_server::PeersServer;
use dsi_daemon::watchdog::Watchdog;
use dsi_pki::{Identity, PkiError, RootId};
use dsi_transport::tls::{self, AcceptObserver, ServerConfig};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;

use super::listener::{DRAIN_TIMEOUT, listen};
use super::monitor::{Member, Monitor, show_expiry};
use crate::api::interceptors::only_servers;
use crate::clock::Clock;
use crate::config::{self, Config};
use crate::error::{RunError, StartError, StoreError};
use crate::identity::credentials::{Credentials, LOOK};
use crate::metrics::MemberMetrics;
use crate::store::{ArbiterStore, MAX_FROM_SERVER};

/// The pause after a failed renewal of the arbiter's certificate.
const RETRY: Duration = Duration::from_secs(60);

/// An arbiter whose socket is bound, and that does not serve yet.
pub struct Arbiter {
    directory: PathBuf,
    listener: TcpListener,
    own: Credentials,
    credentials: watch::Sender<Arc<ServerConfig>>,
    store: Arc<ArbiterStore>,
    clock: Clock,
    metrics: MemberMetrics,
    metrics_address: Option<SocketAddr>,
    monitor: Monitor,
    watchdog: Watchdog,
}

impl Arbiter {
    /// Reads the arbiter's directory, opens its store and binds its socket.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left behind.
    pub async fn build(config: &Config, clock: Clock) -> Result<Self, StartError> {
        let own = Credentials::read(&config.directory)?;
        let (answers, calls) = own.configs(&clock)?;
        let path = config.directory.join(config::STORE);
        let store = Arc::new(ArbiterStore::open(&path, calls, config.heartbeat).await?);
        let (metrics, watchdog) = (MemberMetrics::default(), Watchdog::default());
        show_expiry(&metrics, &own);
        let member = Member::Arbiter(store.clone());
        Ok(Self {
            directory: config.directory.clone(),
            listener: listen(config.listen)?,
            own,
            credentials: watch::channel(answers).0,
            store,
            clock,
            monitor: Monitor::new(member, &config.directory, metrics.clone(), &watchdog).await,
            metrics,
            metrics_address: config.metrics,
            watchdog,
        })
    }

    /// The watchdog that monitors the store.
    pub fn watchdog(&self) -> Watchdog {
        self.watchdog.clone()
    }

    /// The address on which the arbiter listens.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves requests until `shutdown`.
    ///
    /// # Errors
    /// The arbiter's transport or its store has failed.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), RunError> {
        let Self {
            directory,
            listener,
            own,
            credentials,
            store,
            clock,
            metrics,
            metrics_address,
            monitor,
            ..
        } = self;
        let (health, mut tasks) = (monitor.health.service(), JoinSet::new());
        tasks.spawn(monitor.run(shutdown.clone()));
        // An arbiter may share its machine, and must vote even if its metrics port is taken.
        if let Some(address) = metrics_address {
            let registry = Arc::new(metrics.registry());
            tasks.spawn(dsi_daemon::metrics::keep(
                address,
                registry,
                shutdown.clone(),
            ));
        }
        let peers = PeersServer::new(store.peers())
            .max_decoding_message_size(MAX_FROM_SERVER)
            .max_encoding_message_size(MAX_FROM_SERVER);
        let incoming = tls::accept(listener, credentials.subscribe(), Arc::new(Silent));
        let stop = shutdown.clone();
        let serving = tls::server_builder()
            .add_service(health)
            .add_service(InterceptedService::new(
                peers,
                only_servers(store.cluster()),
            ))
            .serve_with_incoming_shutdown(incoming, async move { stop.cancelled().await });
        let drained = async {
            shutdown.cancelled().await;
            sleep(DRAIN_TIMEOUT).await;
        };
        let served = tokio::select! {
            served = serving => served.map_err(RunError::from),
            () = store.failed() => Err(StoreError::Stopped.into()),
            () = drained => Ok(()),
            never = keep(&directory, own, &clock, &credentials, &store, &metrics) => match never {},
        };
        tasks.shutdown().await;
        store.close().await;
        served
    }
}

/// An arbiter does not count its connections.
struct Silent;

impl AcceptObserver for Silent {
    fn accepted(&self) {}

    fn refused(&self, why: &io::Error) {
        tracing::debug!(%why, "TLS handshake failed");
    }
}

/// Tracks the cluster's root CAs, renews the arbiter's certificate when it is due, and uses both for new connections.
async fn keep(
    directory: &Path,
    mut own: Credentials,
    clock: &Clock,
    answering: &watch::Sender<Arc<ServerConfig>>,
    store: &ArbiterStore,
    metrics: &MemberMetrics,
) -> std::convert::Infallible {
    loop {
        let looked = async {
            if let Some(newer) = newer(directory, own.clone(), clock, store).await? {
                let (answers, calls) = newer.configs(clock)?;
                answering.send_replace(answers);
                store.call_with(calls);
                show_expiry(metrics, &newer);
                own = newer;
            }
            Ok::<_, Failure>(())
        };
        if let Err(error) = looked.await {
            tracing::warn!(%error, "failed to renew the arbiter's certificates");
            sleep(RETRY).await;
        }
        sleep(LOOK).await;
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Fetches changed root CAs or a renewed certificate from the leader, and saves them. `None` if there is nothing new.
async fn newer(
    directory: &Path,
    mut own: Credentials,
    clock: &Clock,
    store: &ArbiterStore,
) -> Result<Option<Credentials>, Failure> {
    let Some(leader) = store.leader() else {
        return Ok(None);
    };
    // A leader that is unreachable reports no root CAs.
    let roots = leader.roots().await.unwrap_or_default();
    if roots.replace(&own.roots_der) {
        own.trust_roots(directory, &roots.ca_der)?;
        return Ok(Some(own));
    }
    let had = &own.own.certificate_der;
    if !own.is_due(clock) && !roots.outdate(had) {
        return Ok(None);
    }
    let renewed = leader
        .certify(own.own.key.signing_request("arbiter")?)
        .await?;
    if Identity::of_certificate(&renewed)? != Identity::of_certificate(had)? {
        return Err(
            PkiError::Identity("the renewed certificate is for a different identity").into(),
        );
    }
    if !RootId::of(&renewed)?.is_among(&own.roots_der) {
        return Err(
            PkiError::Identity("the renewed certificate's root is not trusted here yet").into(),
        );
    }
    own.replace(directory, renewed)?;
    tracing::info!("arbiter certificate renewed");
    Ok(Some(own))
}
