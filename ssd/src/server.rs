//! A server put together: configuration, then everything bound, then running until told to stop.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dsi_proto::delta::PATIENCE;
use dsi_proto::files::FileError;
use dsi_proto::peers::peers_server::PeersServer;
use dsi_proto::pki::{Identity, PkiError};
use dsi_proto::seal::Seal;
use dsi_proto::tls::{self, AcceptObserver, CredentialError, ServerConfig};
use dsi_proto::v1::admin_server::AdminServer;
use dsi_proto::v1::enrolment_server::EnrolmentServer;
use dsi_proto::v1::manager_server::ManagerServer;
use dsi_proto::v1::to_manager;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Status};
use tower::util::MapResponseLayer;
use uuid::Uuid;

use crate::audit::Audit;
use crate::ca::{self, Ca};
use crate::clock::Clock;
use crate::config::{self, Config};
use crate::credentials;
use crate::delivery::Deliveries;
use crate::hub::Hub;
use crate::leadership;
use crate::metrics::Metrics;
use crate::notices::{self, Notices};
use crate::rotation;
use crate::services::admin::AdminService;
use crate::services::alarms::Alarms;
use crate::services::certificates::{self, CallingNode, Certificates};
use crate::services::enrolment::EnrolmentService;
use crate::services::gate::{self, Caller, Gate};
use crate::services::manager::{Answering, ManagerService};
use crate::services::{MAX_FROM_MANAGER, MAX_JOIN};
use crate::session::Context;
use crate::state::certificates::Certificate;
use crate::store::{
    CallingServer, Certifier, Credentials, GroupStore, MAX_FROM_SERVER, Standing, Store, StoreError,
};
use crate::trial;

/// How long connections may take to end when the server stops.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a server could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file of its directory is missing or wrong.
    #[error("server's directory: {0}{cure}", cure = cure(.0))]
    File(#[from] FileError),
    /// A certificate or key is damaged.
    #[error("{}: {source}", path.display())]
    Credential {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        source: PkiError,
    },
    /// Certificate, key and CA do not fit together.
    #[error("server's certificate: {0}")]
    Tls(#[from] CredentialError),
    /// It could certify nobody.
    #[error(
        "this server has no issuing CA under the cluster's root: `ssd issuer request`, `dsictl ca sign` where the root's key is, and `ssd issuer install`"
    )]
    NoIssuer,
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An address cannot be listened on.
    #[error("listening on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// The audit's file cannot be opened.
    #[error("audit file: {0}")]
    Audit(io::Error),
}

/// Why a server has stopped without being told to.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Its transport has failed.
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
    /// Its store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn cure(error: &FileError) -> &'static str {
    if error.is_not_found() {
        "; `dsictl cluster init` makes it"
    } else {
        ""
    }
}

/// A server that has everything it needs and does not answer yet.
pub struct Server {
    listener: TcpListener,
    metrics_listener: Option<TcpListener>,
    registry: Registry,
    components: Components,
}

/// The parts of a server that its services and background tasks share.
struct Components {
    directory: PathBuf,
    credentials: watch::Sender<Arc<ServerConfig>>,
    ca: watch::Sender<Arc<Ca>>,
    cluster: Uuid,
    context: Context,
    store: Arc<GroupStore>,
    metrics: Arc<Metrics>,
    fail_safe_ports: Vec<u16>,
    node_certificates: Duration,
}

impl Server {
    /// Reads the server's directory, opens its store and binds its sockets.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left behind.
    pub async fn build(config: &Config, clock: Clock) -> Result<Self, StartError> {
        let mut ca = Ca::read(&config.directory)?;
        // A full disk does not prevent a start.
        if let Err(error) = ca.renew(&config.directory, &clock) {
            tracing::warn!(%error, "the server's certificate could not be renewed");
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
        let listener = listen(config.listen).await?;
        let metrics_listener = match config.metrics {
            Some(address) => Some(
                dsi_daemon::metrics::bind(address)
                    .await
                    .map_err(|source| StartError::Listen { address, source })?,
            ),
            None => None,
        };
        let (metrics, registry) = Metrics::new();
        let audit = Audit::start(&config.directory, &config.audit, metrics.clone())
            .map_err(StartError::Audit)?;
        let cluster = store.state().cluster().uuid;
        let shared: Arc<dyn Store> = store.clone();
        let context = Context {
            changes: Arc::default(),
            turns: Arc::default(),
            deliveries: Deliveries::new(shared.clone(), metrics.clone(), PATIENCE),
            store: shared,
            hub: Hub::new(metrics.clone()),
            key_lease: config.key_lease,
            audit,
            clock,
        };
        let components = Components {
            directory: config.directory.clone(),
            credentials: watch::channel(tls).0,
            ca: watch::Sender::new(Arc::new(ca)),
            cluster,
            context,
            store,
            metrics,
            fail_safe_ports: config.fail_safe_ports.clone(),
            node_certificates: config.node_certificates,
        };
        Ok(Self {
            listener,
            metrics_listener,
            registry,
            components,
        })
    }

    /// Where managers and administrators reach it.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Where metrics are shown.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_listener
            .as_ref()
            .and_then(|listener| listener.local_addr().ok())
    }

    /// Answers until `shutdown`; then ends streams, lets connections drain and returns.
    ///
    /// # Errors
    /// The server's transport or its store has failed.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), RunError> {
        let Self {
            listener,
            metrics_listener,
            registry,
            components,
        } = self;
        if let Some(listener) = metrics_listener {
            tokio::spawn(dsi_daemon::metrics::serve(
                listener,
                Arc::new(registry),
                shutdown.clone(),
            ));
        }
        let (noticing, notices) = watch::channel(Vec::new());
        let serving = components.serve(listener, notices, shutdown.clone());
        let (context, store) = (components.context.clone(), components.store.clone());
        let mut tasks = components.spawn_tasks(noticing, &shutdown);

        let drained = async {
            shutdown.cancelled().await;
            context.hub.close();
            context.audit.close();
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        let mut standing = store.standing();
        let served = tokio::select! {
            served = serving => served.map_err(RunError::from),
            _ = standing.wait_for(|standing| *standing == Standing::Failed) => {
                Err(StoreError::Stopped.into())
            }
            () = drained => {
                tracing::warn!("some connections did not end in time and are cut");
                Ok(())
            }
        };
        tasks.shutdown().await;
        store.close().await;
        served
    }
}

impl Components {
    /// Serves all gRPC services on `listener`, each behind its interceptor, until `shutdown`.
    fn serve(
        &self,
        listener: TcpListener,
        notices: Notices,
        shutdown: CancellationToken,
    ) -> impl Future<Output = Result<(), tonic::transport::Error>> + use<> {
        let Self {
            ca,
            context,
            store,
            metrics,
            ..
        } = self;
        let enrolment = self.enrolment_service(&shutdown);
        let admin = self.admin_service(&shutdown);
        let manager = self.manager_service(notices);
        let enrolment = EnrolmentServer::new(enrolment).max_decoding_message_size(MAX_JOIN);
        let admin = AdminServer::new(admin).max_decoding_message_size(dsi_proto::policy::MAX_TRIAL);
        let admin = Gate::new(admin, context.clone(), metrics.clone());
        let manager = ManagerServer::new(manager).max_decoding_message_size(MAX_FROM_MANAGER);
        let manager = Answering(manager);
        let certifier = Certifier {
            ca: ca.subscribe(),
            clock: context.clock.clone(),
        };
        let peers = PeersServer::new(store.peers(certifier))
            .max_decoding_message_size(MAX_FROM_SERVER)
            .max_encoding_message_size(MAX_FROM_SERVER);
        let only_administrators = only_administrators(self.cluster, store.standing());
        let only_managers = only_managers(self.cluster, store.standing());
        let incoming = tls::accept(
            listener,
            self.credentials.subscribe(),
            Arc::new(Observer(metrics.clone())),
        );
        let metrics = metrics.clone();
        // What is too long never reaches a service.
        let count_too_long = move |answer: http::Response<Body>| {
            let status = Status::from_header_map(answer.headers());
            if status.is_some_and(|status| status.code() == Code::OutOfRange) {
                metrics.count_bad_input("too-long");
            }
            answer
        };
        tls::server_builder()
            .layer(MapResponseLayer::new(count_too_long))
            .add_service(enrolment)
            .add_service(InterceptedService::new(admin, only_administrators))
            .add_service(InterceptedService::new(manager, only_managers))
            .add_service(InterceptedService::new(peers, only_servers(self.cluster)))
            .serve_with_incoming_shutdown(incoming, async move { shutdown.cancelled().await })
    }

    fn enrolment_service(&self, shutdown: &CancellationToken) -> EnrolmentService {
        EnrolmentService {
            store: self.context.store.clone(),
            ca: self.ca.subscribe(),
            metrics: self.metrics.clone(),
            alarms: Alarms::new(&self.context),
            hub: self.context.hub.clone(),
            clock: self.context.clock.clone(),
            node_certificates: self.node_certificates,
            shutdown: shutdown.clone(),
        }
    }

    fn admin_service(&self, shutdown: &CancellationToken) -> AdminService {
        AdminService {
            context: self.context.clone(),
            metrics: self.metrics.clone(),
            ca: self.ca.subscribe(),
            checker: Arc::default(),
            fail_safe_ports: self.fail_safe_ports.clone(),
            started_unix_ms: self.context.clock.unix_ms(),
            shutdown: shutdown.clone(),
        }
    }

    fn manager_service(&self, notices: Notices) -> ManagerService {
        ManagerService {
            notices,
            certificates: Certificates::new(
                self.context.clone(),
                self.metrics.clone(),
                self.ca.subscribe(),
                self.node_certificates,
            ),
            context: self.context.clone(),
        }
    }

    /// Starts the background tasks. They run until the returned set is shut down.
    fn spawn_tasks(
        self,
        noticing: watch::Sender<Vec<to_manager::Body>>,
        shutdown: &CancellationToken,
    ) -> JoinSet<()> {
        let Self {
            directory,
            credentials,
            ca,
            context,
            store,
            metrics,
            ..
        } = self;
        let (driven, stop) = (context.clone(), shutdown.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let standing = driven.store.standing();
            let rotation = || rotation::drive(driven.clone());
            tokio::select! {
                // Before it sees that the managers are disconnected: they are not waited for then.
                biased;
                () = stop.cancelled() => {}
                () = leadership::while_leading(standing, rotation) => {}
            }
        });
        // These stop as the server does: what it has stored it has done.
        let driven = context.clone();
        tasks.spawn(async move {
            let standing = driven.store.standing();
            let trials = || trial::drive(driven.clone());
            leadership::while_leading(standing, trials).await;
        });
        tasks.spawn(leadership::send_on(context.clone()));
        let (shown, showing) = (context.store.clone(), metrics.clone());
        tasks.spawn(async move { showing.show_policy(&*shown).await });
        tasks.spawn(certificates::watch(context.clone(), metrics.clone()));
        let (watched, current) = (context.store.clone(), ca.subscribe());
        tasks.spawn(async move { notices::keep(&*watched, current, noticing).await });
        let (renewing, clock) = (store.clone(), context.clock.clone());
        tasks.spawn(async move {
            ca::keep(&directory, &clock, &ca, &credentials, &renewing).await;
        });
        let members = store.clone();
        tasks.spawn(async move { members.keep_members().await });
        let members = store.clone();
        tasks.spawn(async move { members.keep_arbiter().await });
        let policies = store.clone();
        tasks.spawn(async move { policies.keep_chains_short().await });
        tasks
    }
}

/// Admits administrators, and only on the leader.
fn only_administrators(
    cluster: Uuid,
    standing: watch::Receiver<Standing>,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        leadership::require(&standing)?;
        let (name, der) = tls::require_administrator(&request, cluster)?;
        let caller = Caller::new(&request, (name, &der));
        let caller = caller.map_err(|error| Status::unauthenticated(error.to_string()))?;
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

/// Admits managers, and only on the leader.
fn only_managers(
    cluster: Uuid,
    standing: watch::Receiver<Standing>,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        leadership::require(&standing)?;
        let (snid, der) = tls::require_manager(&request, cluster)?;
        let certificate = Certificate::of(&der);
        let caller = CallingNode {
            snid,
            certificate: certificate.map_err(|error| Status::unauthenticated(error.to_string()))?,
            from: gate::from(&request),
        };
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

/// Lets servers through, and arbiters.
pub(crate) fn only_servers(
    cluster: Uuid,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        let (name, arbiter) = tls::require_peer(&request, cluster)?;
        let caller = CallingServer { name, arbiter };
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

pub(crate) async fn listen(address: SocketAddr) -> Result<TcpListener, StartError> {
    match TcpListener::bind(address).await {
        // A machine without IPv6 is reached by IPv4 all the same.
        Err(_) if address.ip().is_unspecified() && address.is_ipv6() => {
            TcpListener::bind((IpAddr::V4(Ipv4Addr::UNSPECIFIED), address.port())).await
        }
        other => other,
    }
    .map_err(|source| StartError::Listen { address, source })
}

struct Observer(Arc<Metrics>);

impl AcceptObserver for Observer {
    fn accepted(&self) {
        self.0.connections.inc();
    }

    fn cut(&self, cause: &'static str) {
        self.0.count_bad_input(cause);
    }

    fn refused(&self, why: &io::Error) {
        self.0.handshakes_failed.inc();
        tracing::debug!(%why, "a connection did not come about");
    }
}
