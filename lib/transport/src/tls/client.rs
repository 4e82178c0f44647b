//! Outgoing connections: opens a gRPC channel to a server or an arbiter.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dsi_pki::ARBITER_HOST;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};

use super::config::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, client_config};
use super::credentials::{ClientCredentials, CredentialError};
use crate::address::ServerAddress;
use crate::resolve;

/// How long a connection may take to be made, name look-up and handshake included.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a client without a certificate connects again if the server closes the connection during the handshake. A server does
/// that when more machines join at once than it [admits](super::callers::MAX_UNAUTHENTICATED).
const SHED_RETRIES: u32 = 4;

/// The keep-alive interval and timeout between servers, which are shorter than those for clients.
const PEER_KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Why no connection to the cluster could be made.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The credentials are not usable.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// No server could be reached and authenticated.
    #[error("cannot reach any server of the cluster: {}", .0.iter().map(|(server, why)| format!("{server}: {why}")).collect::<Vec<_>>().join("; "))]
    Unreachable(Vec<(ServerAddress, String)>),
    /// The leader is older than the previous release.
    #[error("{}", dsi_api::too_old("the server"))]
    TooOld,
    /// Some servers are reachable, but none of them is the leader.
    #[error(
        "no leader: a majority of the voting servers must be reachable (reached: {}){}",
        listed(waiting.iter().map(ToString::to_string)),
        match failures.as_slice() {
            [] => String::new(),
            _ => format!("; {}", listed(failures.iter().map(|(server, why)| format!("{server}: {why}")))),
        }
    )]
    Leaderless {
        /// The servers that are reachable.
        waiting: Vec<ServerAddress>,
        /// The unreachable servers, each with its error.
        failures: Vec<(ServerAddress, String)>,
    },
}

fn listed(texts: impl Iterator<Item = String>) -> String {
    texts.collect::<Vec<_>>().join("; ")
}

/// Connects to the first server that authenticates as one of the cluster, whether or not it is the leader. To make
/// requests, use [`crate::servers::connect`].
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

/// Whether an arbiter listens at this address. An arbiter serves only servers, so a successful handshake is the only evidence.
pub async fn is_arbiter_there(server: &ServerAddress, config: Arc<ClientConfig>) -> bool {
    connect_as(server.clone(), arbiter(), config).await.is_ok()
}

/// The host name in every arbiter's certificate.
fn arbiter() -> ServerName<'static> {
    ServerName::try_from(ARBITER_HOST).expect("it is a name")
}

/// Makes one attempt to connect to a peer whose certificate must have this name.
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
        Err(_) => Err(format!("timed out after {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

/// A channel to another server or an arbiter, which connects on first use and reconnects whenever the connection is lost. A
/// connection attempt continues when the request that started it is cancelled, so that a slow attempt still completes.
///
/// # Errors
/// The address does not form a valid URI.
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
    // The connector does the TLS, so tonic must treat the stream as plain HTTP.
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
            let connected = timeout(CONNECT_TIMEOUT, open(&server, name, config)).await;
            connected
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map(TokioIo::new)
        }
    })
}

async fn open(
    server: &ServerAddress,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let is_joining = !config.client_auth_cert_resolver.has_certs();
    let handshake = move |tcp| TlsConnector::from(config.clone()).connect(name.clone(), tcp);
    for _ in (0..SHED_RETRIES).filter(|_| is_joining) {
        match resolve::connect(server, handshake.clone()).await {
            Err(error) if resolve::is_closed(&error) => {}
            other => return other,
        }
        tokio::time::sleep(Duration::from_millis(fastrand::u64(200..2000))).await;
    }
    resolve::connect(server, handshake).await
}

/// The text of the innermost error in a chain, which is the root cause.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
