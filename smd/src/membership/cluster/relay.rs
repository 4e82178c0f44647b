//! Relays whole policies between managers, so that a server sends each policy to a few of thousands of nodes.
//!
//! A relay is never trusted: its policy is verified like any other, and must match what the server announced. It serves only the
//! policy that its own kernel has accepted, and only to managers in its node map.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::relay_client::RelayClient;
use dsi_api::v1::relay_server::{self, RelayServer};
use dsi_api::v1::{FetchPolicyRequest, PolicyBundle};
use dsi_bundle::policy::{MAX_MESSAGE, VerifiedPolicy};
use dsi_daemon::label::MANAGEMENT;
use dsi_node::config::Upstream;
use dsi_transport::address::ServerAddress;
use dsi_transport::tls::{self, AcceptObserver, ServerConfig};
use prost::Message as _;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_stream::Stream;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::membership::identity::renewal::RenewalError;
use crate::membership::identity::secondary;
use crate::peers::Peers;
use crate::runtime::metrics::Metrics;
use crate::runtime::time::Clock;
use crate::store::directory::Directory;

/// The longest time that a relay can delay a policy.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How often a relay issues itself a new certificate and rereads the root certificates.
const REFRESH: Duration = Duration::from_secs(60);

/// The lifetime of a relay's certificate.
const VALIDITY: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest pause between attempts while the servers give the relay no usable CA.
const LONGEST: Duration = Duration::from_secs(30 * 60);

/// The most bytes of each of a policy's files in one message.
const PIECE: usize = 32 << 10;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Fetches the policy of a version from the relay. The result is not verified yet.
pub(crate) async fn fetch(
    relay: Upstream,
    directory: Directory,
    version: u64,
) -> Result<PolicyBundle, String> {
    let fetching = async {
        let name =
            dsi_pki::program_name(directory.identity()?.node.cluster, relay.snid, MANAGEMENT);
        let config = tls::client_config(&directory.credentials()?)?;
        let channel =
            tls::connect_as(relay.address.to_string().parse()?, name.try_into()?, config).await?;
        let answer = RelayClient::new(channel)
            .fetch_policy(FetchPolicyRequest { version })
            .await;
        let mut pieces = answer
            .map_err(|status| status.message().to_owned())?
            .into_inner();
        let mut whole = PolicyBundle {
            version,
            ..PolicyBundle::default()
        };
        while let Some(piece) = pieces.message().await? {
            whole.image.extend(piece.image);
            whole.source.extend(piece.source);
            whole.signature.extend(piece.signature);
            if whole.encoded_len() > MAX_MESSAGE {
                return Err("the response exceeds the maximum policy size".into());
            }
        }
        Ok::<_, Failure>(whole)
    };
    let fetched = timeout(TIMEOUT, fetching)
        .await
        .unwrap_or_else(|late| Err(late.into()));
    fetched.map_err(|error| format!("relay {}: {:.200}", relay.address, error.to_string()))
}

/// The policy that the relay serves, and the nodes that may fetch it.
#[derive(Default)]
pub(crate) struct RelayState {
    pub(crate) policy: Option<Arc<VerifiedPolicy>>,
    pub(crate) peers: Option<Arc<Peers>>,
}

/// The service that relays policies to other managers.
#[derive(Clone)]
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    pub(crate) cluster: Uuid,
    pub(crate) directory: Directory,
    pub(crate) servers: watch::Receiver<Vec<ServerAddress>>,
    pub(crate) stock: watch::Receiver<RelayState>,
    pub(crate) clock: Clock,
    /// The pause before the relay tries again after it has failed to start.
    pub(crate) pause: Duration,
    pub(crate) metrics: Arc<Metrics>,
}

impl Relay {
    /// Serves policies, and starts again after a failure. Never returns.
    pub(crate) async fn run(self) {
        let (mut last_error, mut pause) = (String::new(), self.pause);
        loop {
            let failure = self.serve().await.err();
            if let Some(error) = &failure
                && last_error != error.to_string()
            {
                last_error = error.to_string();
                tracing::warn!(address = %self.address, %error, "cannot run the relay; retrying");
            }
            pause = longer(pause, failure.as_ref()).unwrap_or(self.pause);
            sleep(pause).await;
        }
    }

    async fn serve(&self) -> Result<(), Failure> {
        let (config, newest) = watch::channel(self.tls().await?);
        let listener = TcpListener::bind(self.address).await?;
        let incoming = tls::accept(listener, newest, Arc::new(self.clone()));
        let service = RelayServer::new(self.clone()).max_decoding_message_size(1024);
        let refreshing = async {
            loop {
                sleep(REFRESH).await;
                config.send_replace(self.tls().await?);
            }
        };
        let serving = tls::server_builder()
            .add_service(service)
            .serve_with_incoming(incoming);
        tokio::select! {
            served = serving => Ok(served?),
            failed = refreshing => failed,
        }
    }

    async fn tls(&self) -> Result<Arc<ServerConfig>, RenewalError> {
        let (servers, clock) = (self.servers.borrow().clone(), self.clock.clone());
        let own =
            secondary::certify(&self.directory, &servers, MANAGEMENT, (clock(), VALIDITY)).await?;
        let roots = self.directory.credentials()?.ca_der;
        Ok(tls::server_config(&roots, &[own], move || clock())?)
    }
}

/// The doubled pause, if a server has refused to issue a CA or has issued an unusable one, as under an issuing CA whose path
/// length is zero. A quick retry would get the same answer.
fn longer(pause: Duration, failure: Option<&Failure>) -> Option<Duration> {
    let error = failure?.downcast_ref()?;
    matches!(error, RenewalError::Pki(_) | RenewalError::Refused(_)).then(|| LONGEST.min(pause * 2))
}

impl AcceptObserver for Relay {
    fn accepted(&self) {}

    fn refused(&self, why: &io::Error) {
        tracing::debug!(%why, "an incoming connection to the relay failed");
    }
}

#[tonic::async_trait]
impl relay_server::Relay for Relay {
    type FetchPolicyStream = Pin<Box<dyn Stream<Item = Result<PolicyBundle, Status>> + Send>>;

    async fn fetch_policy(
        &self,
        request: Request<FetchPolicyRequest>,
    ) -> Result<Response<Self::FetchPolicyStream>, Status> {
        let (snid, _) = tls::require_manager(&request, self.cluster)?;
        let version = request.get_ref().version;
        let mut stock = self.stock.clone();
        // The server announces a policy to both managers at once, so the relay may not have it yet.
        let has = |stock: &RelayState| {
            stock
                .policy
                .as_ref()
                .is_some_and(|it| it.version() >= version)
        };
        let _ = timeout(TIMEOUT, stock.wait_for(has)).await;
        let RelayState { policy, peers } = &*stock.borrow();
        if !peers
            .as_ref()
            .is_some_and(|peers| peers.map.nodes.contains_key(&snid))
        {
            return Err(Status::permission_denied(format!(
                "node {snid} is not in the relay's node map"
            )));
        }
        let policy = policy.clone().filter(|policy| policy.version() == version);
        let policy = policy.ok_or_else(|| {
            Status::not_found(format!("the relay does not have policy {version}"))
        })?;
        self.metrics.policies_relayed.inc();
        let pieces = (0..).map_while(move |number| piece(policy.bundle(), number));
        Ok(Response::new(Box::pin(tokio_stream::iter(pieces.map(Ok)))))
    }
}

/// Piece `number` of each of a policy's files; `None` past the end of all of them.
fn piece(whole: &PolicyBundle, number: usize) -> Option<PolicyBundle> {
    let of = |file: &[u8]| file.chunks(PIECE).nth(number).unwrap_or_default().to_vec();
    let piece = PolicyBundle {
        version: 0,
        image: of(&whole.image),
        source: of(&whole.source),
        signature: of(&whole.signature),
    };
    (piece.encoded_len() > 0).then_some(piece)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_backs_off_while_it_gets_no_usable_ca() {
        let first = Duration::from_secs(5);
        let useless = RenewalError::Pki(dsi_pki::PkiError::Certificate("path length".into()));
        for error in [useless, Status::resource_exhausted("").into()] {
            let failure = Some(Failure::from(error));
            let next = |pause: &Duration| longer(*pause, failure.as_ref());
            let pauses: Vec<_> = std::iter::successors(Some(first), next).take(12).collect();
            assert_eq!((pauses[1], pauses[11]), (first * 2, LONGEST));
        }
        let no_server = RenewalError::Connect(tls::ConnectError::Unreachable(Vec::new()));
        let no_port = io::Error::from(io::ErrorKind::AddrInUse);
        for passing in [no_server.into(), no_port.into()] {
            assert_eq!(longer(LONGEST, Some(&passing)), None);
        }
    }
}
