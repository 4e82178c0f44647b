//! Who may speak to whom: TLS 1.3 with the cluster's certificates, on both ends of every connection.
//!
//! A server answers all its services on one port and asks for a client certificate without insisting on one: a
//! node that joins has none yet. What a caller may then do is decided per service, by [`require_manager`],
//! [`require_administrator`] and [`require_peer`], from the certificate that the handshake verified and from nothing else. There is
//! no fallback to an older version of TLS, to another authority than the cluster's, or to plain text.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hyper_util::rt::TokioIo;
use rustls::RootCertStore;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
pub use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{ServerName, UnixTime};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};
use uuid::Uuid;

use crate::address::ServerAddress;
use crate::pki::{self, ARBITER_HOST, Identity, PkiError, PrivateKey, Role};
use crate::resolve;

pub mod callers;
mod choice;

use callers::{Caller, Callers};
use choice::{Choice, Naming};

/// How long a connection may take to be made, name look-up and handshake included.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a caller may take for his part of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// A silent connection is asked for a sign of life so often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// It is given up when no sign came for so long.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Between servers it is asked sooner, and given up sooner.
const PEER_KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Protocol that both ends must agree on (RFC 7301).
const ALPN: &[u8] = b"h2";

/// Credentials that TLS does not take.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The authority's certificate is no trust anchor.
    #[error("the cluster CA's certificate cannot be used: {0}")]
    Authority(rustls::Error),
    /// Client certificates cannot be verified with it.
    #[error("callers cannot be verified with the cluster CA's certificate: {0}")]
    Verifier(rustls::server::VerifierBuilderError),
    /// The own certificate and key do not fit.
    #[error("the own certificate and private key cannot be used: {0}")]
    Own(rustls::Error),
    /// One of the certificates is none.
    #[error(transparent)]
    Certificate(#[from] PkiError),
}

/// A connection that did not come about.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The credentials are not usable.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// No server answered as it should.
    #[error("no server of the cluster can be reached: {}", .0.iter().map(|(server, why)| format!("{server}: {why}")).collect::<Vec<_>>().join("; "))]
    Unreachable(Vec<(ServerAddress, String)>),
    /// Some servers answer, and none of them leads.
    #[error(
        "no server of the cluster leads: {} answer, and most of the servers that vote have to{}",
        listed(waiting.iter().map(ToString::to_string)),
        match failures.as_slice() {
            [] => String::new(),
            _ => format!("; {}", listed(failures.iter().map(|(server, why)| format!("{server}: {why}")))),
        }
    )]
    Leaderless {
        /// These answer.
        waiting: Vec<ServerAddress>,
        /// These do not.
        failures: Vec<(ServerAddress, String)>,
    },
}

fn listed(texts: impl Iterator<Item = String>) -> String {
    texts.collect::<Vec<_>>().join("; ")
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct OwnCredentials {
    /// The certificate, and behind it that of the issuing CA if there is one, DER.
    pub certificate_der: Vec<u8>,
    /// Its private key.
    pub key: PrivateKey,
}

/// What a caller needs to reach a server: whom he trusts, and, once he is a member, who he is.
#[derive(Clone, Debug)]
pub struct ClientCredentials {
    /// The cluster's root, and behind it the next one if there is one, DER.
    pub ca_der: Vec<u8>,
    /// The caller's own; none while joining.
    pub own: Option<OwnCredentials>,
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn roots(ca_der: &[u8]) -> Result<Arc<RootCertStore>, CredentialError> {
    let mut roots = RootCertStore::empty();
    for root in pki::split(ca_der)? {
        roots.add(root).map_err(CredentialError::Authority)?;
    }
    Ok(Arc::new(roots))
}

/// The time by which certificates are judged.
struct Time<F>(F);

impl<F> std::fmt::Debug for Time<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Time(..)")
    }
}

impl<F: Fn() -> SystemTime + Send + Sync> TimeProvider for Time<F> {
    fn current_time(&self) -> Option<UnixTime> {
        let since = (self.0)().duration_since(SystemTime::UNIX_EPOCH);
        since.ok().map(UnixTime::since_unix_epoch)
    }
}

/// The TLS side of a server, which judges callers' certificates by the time that `now` tells. Replace it in the channel given
/// to [`accept`] to change credentials at run time. Of its own certificates the best comes first.
pub fn server_config(
    ca_der: &[u8],
    own: &[OwnCredentials],
    now: impl Fn() -> SystemTime + Send + Sync + 'static,
) -> Result<Arc<ServerConfig>, CredentialError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(ca_der)?, provider())
        .allow_unauthenticated()
        .build()
        .map_err(CredentialError::Verifier)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(CredentialError::Own)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Choice::new(own)?);
    config.alpn_protocols = vec![ALPN.to_vec()];
    // A resumed session would carry yesterday's verdict on a certificate; every connection is verified anew.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.time_provider = Arc::new(Time(now));
    Ok(Arc::new(config))
}

/// The TLS side of a caller.
pub fn client_config(
    credentials: &ClientCredentials,
) -> Result<Arc<ClientConfig>, CredentialError> {
    caller_config(&credentials.ca_der, credentials.own.as_slice())
}

/// The same of one who may have certificates under several roots, the best first.
pub fn caller_config(
    ca_der: &[u8],
    own: &[OwnCredentials],
) -> Result<Arc<ClientConfig>, CredentialError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(CredentialError::Own)?
        .dangerous()
        .with_custom_certificate_verifier(Naming::new(roots(ca_der)?)?)
        .with_client_cert_resolver(Choice::new(own)?);
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Connects to the first of the servers that answers as one of the cluster, whether it leads or not: who wants something
/// done asks [`crate::servers::connect`].
pub async fn connect(
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<Channel, ConnectError> {
    let config = client_config(credentials)?;
    let mut failures = Vec::new();
    for server in servers {
        match connect_one(server.clone(), config.clone()).await {
            Ok(channel) => return Ok(channel),
            Err(why) => failures.push((server.clone(), why)),
        }
    }
    Err(ConnectError::Unreachable(failures))
}

/// Connects to one server, once.
pub(crate) async fn connect_one(
    server: ServerAddress,
    config: Arc<ClientConfig>,
) -> Result<Channel, String> {
    let name = server.server_name();
    connect_as(server, name, config).await
}

/// Whether an arbiter answers there. It serves nobody but servers: that the handshake succeeds is all that it says.
pub async fn is_arbiter_there(server: &ServerAddress, config: Arc<ClientConfig>) -> bool {
    connect_as(server.clone(), arbiter(), config).await.is_ok()
}

/// As what an arbiter proves itself.
fn arbiter() -> ServerName<'static> {
    ServerName::try_from(ARBITER_HOST).expect("it is a name")
}

/// Connects, once, to who has a certificate for this name.
pub async fn connect_as(
    server: ServerAddress,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> Result<Channel, String> {
    let endpoint = endpoint(&server)?
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    let connecting = endpoint.connect_with_connector(connector(server, name, config));
    match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(channel)) => Ok(channel),
        Ok(Err(error)) => Err(innermost(&error)),
        Err(_) => Err(format!("no answer within {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

/// A channel to another server, or an arbiter, that connects when it is used, and again whenever the connection is lost. An attempt to
/// connect goes on when the request that began it is given up, so that one that takes long comes about all the same.
///
/// # Errors
/// The address makes no URI.
pub fn keep_connected(
    server: &ServerAddress,
    is_arbiter: bool,
    config: Arc<ClientConfig>,
) -> Result<Channel, String> {
    let endpoint = endpoint(server)?
        .http2_keep_alive_interval(PEER_KEEP_ALIVE)
        .keep_alive_timeout(PEER_KEEP_ALIVE);
    let name = match is_arbiter {
        true => arbiter(),
        false => server.server_name(),
    };
    Ok(endpoint.connect_with_connector_lazy(connector(server.clone(), name, config)))
}

fn endpoint(server: &ServerAddress) -> Result<Endpoint, String> {
    let uri = |scheme: &str| {
        let uri = format!("{scheme}://{server}").parse::<Uri>();
        uri.map_err(|error| error.to_string())
    };
    // TLS is the connector's; to the layer above, the stream is plain.
    Ok(Endpoint::from(uri("http")?)
        .origin(uri("https")?)
        .keep_alive_while_idle(true))
}

fn connector(
    server: ServerAddress,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> impl tower::Service<
    Uri,
    Response = TokioIo<tokio_rustls::client::TlsStream<TcpStream>>,
    Error = io::Error,
    Future = impl Future<Output = io::Result<TokioIo<tokio_rustls::client::TlsStream<TcpStream>>>>
             + Send
             + use<>,
> + Send
+ use<> {
    tower::service_fn(move |_: Uri| {
        let (server, name, config) = (server.clone(), name.clone(), config.clone());
        async move {
            let connecting = resolve::connect(&server, |addresses| {
                let (name, config) = (name.clone(), config.clone());
                async move {
                    let tcp = TcpStream::connect(addresses.as_slice()).await?;
                    tcp.set_nodelay(true)?;
                    TlsConnector::from(config).connect(name, tcp).await
                }
            });
            let connected = timeout(CONNECT_TIMEOUT, connecting).await;
            connected
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map(TokioIo::new)
        }
    })
}

/// The text of the error at the bottom of a chain: the fault itself, not who passed it on.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Counts of what reached a server's port.
pub trait AcceptObserver: Send + Sync + 'static {
    /// A handshake succeeded.
    fn accepted(&self);
    /// A handshake failed: the caller is no member, or talks something else.
    fn refused(&self, why: &io::Error);
    /// A connection was ended for one of the bounds in [`callers`]; `cause` is one of a few words.
    fn cut(&self, cause: &'static str) {
        let _ = cause;
    }
}

/// Accepts callers on a listener; each item is a connection whose handshake is done.
///
/// Handshakes run concurrently, bounded in number ([`callers`]) and time, so that a caller who stalls delays nobody. The
/// newest configuration in `config` serves each new connection. Ends when the returned stream is dropped.
pub fn accept(
    listener: TcpListener,
    config: watch::Receiver<Arc<ServerConfig>>,
    observer: Arc<dyn AcceptObserver>,
) -> impl futures_core::Stream<Item = io::Result<TlsStream<Caller>>> {
    let (done, accepted) = mpsc::channel(16);
    tokio::spawn(async move {
        let callers = Callers::new(observer.clone());
        loop {
            let (tcp, from) = tokio::select! {
                () = done.closed() => return,
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        // Out of descriptors, or a caller who left already: neither may end the service.
                        observer.refused(&error);
                        tokio::time::sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                },
            };
            // It fails for who has left already, as the handshake will.
            let _ = tcp.set_nodelay(true);
            let Some(caller) = callers.admit(tcp, from.ip()).await else {
                continue;
            };
            let acceptor = TlsAcceptor::from(config.borrow().clone());
            let (done, observer) = (done.clone(), observer.clone());
            tokio::spawn(async move {
                let outcome = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(caller))
                    .await
                    .unwrap_or_else(|_| {
                        Err(io::Error::new(
                            io::ErrorKind::TimedOut,
                            "the handshake was not finished",
                        ))
                    });
                match outcome {
                    Ok(mut tls) => {
                        let (caller, session) = tls.get_mut();
                        if let Some([own, ..]) = session.peer_certificates() {
                            caller.has_shown(own);
                        }
                        observer.accepted();
                        // The receiver is gone only when the server shuts down.
                        let _ = done.send(Ok(tls)).await;
                    }
                    Err(error) => observer.refused(&error),
                }
            });
        }
    });
    tokio_stream::wrappers::ReceiverStream::new(accepted)
}

/// The server builder's settings that go with [`accept`].
pub fn server_builder() -> tonic::transport::Server {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .max_concurrent_streams(Some(64))
}

/// Who the caller of a request is: the identity of the certificate that the handshake verified.
pub fn caller<T>(request: &Request<T>, cluster: Uuid) -> Result<Identity, Status> {
    Ok(certified(request, cluster)?.0)
}

/// The same, with his chain.
fn certified<T>(request: &Request<T>, cluster: Uuid) -> Result<(Identity, Vec<u8>), Status> {
    let certificates = request
        .extensions()
        .get::<TlsConnectInfo<TcpConnectInfo>>()
        .and_then(TlsConnectInfo::peer_certs)
        .ok_or_else(|| {
            Status::unauthenticated("this service needs a client certificate of the cluster")
        })?;
    let leaf = certificates.first().ok_or_else(|| {
        Status::unauthenticated("this service needs a client certificate of the cluster")
    })?;
    let identity = Identity::of_certificate(leaf)
        .map_err(|error| Status::unauthenticated(error.to_string()))?;
    if identity.cluster != cluster {
        return Err(Status::unauthenticated(format!(
            "the client certificate is of cluster {}, this server of {cluster}",
            identity.cluster
        )));
    }
    let chain = certificates
        .iter()
        .flat_map(|certificate| certificate.iter().copied());
    Ok((identity, chain.collect()))
}

/// The SnID of the node whose manager calls, and his certificate; anybody else is refused.
pub fn require_manager<T>(request: &Request<T>, cluster: Uuid) -> Result<(u32, Vec<u8>), Status> {
    match certified(request, cluster)? {
        (
            Identity {
                role: Role::Manager { snid },
                ..
            },
            certificate,
        ) => Ok((snid, certificate)),
        (other, _) => Err(Status::permission_denied(format!(
            "{other} is no manager; this service is for managers"
        ))),
    }
}

/// The name of the server that calls, and whether it is an arbiter; anybody else is refused.
pub fn require_peer<T>(request: &Request<T>, cluster: Uuid) -> Result<(String, bool), Status> {
    let caller = caller(request, cluster)?;
    match caller.role {
        Role::Server { name } => Ok((name, false)),
        Role::Arbiter { name } => Ok((name, true)),
        _ => Err(Status::permission_denied(format!(
            "{caller} is no server; this service is for servers"
        ))),
    }
}

/// The name of the administrator who calls, and his certificate; anybody else is refused.
pub fn require_administrator<T>(
    request: &Request<T>,
    cluster: Uuid,
) -> Result<(String, Vec<u8>), Status> {
    match certified(request, cluster)? {
        (
            Identity {
                role: Role::Administrator { name },
                ..
            },
            certificate,
        ) => Ok((name, certificate)),
        (other, _) => Err(Status::permission_denied(format!(
            "{other} is no administrator; this service is for administrators"
        ))),
    }
}
