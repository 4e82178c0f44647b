//! Gossip of revocations between managers, so that a removed node gains nothing by cutting others off from the servers.
//!
//! A manager without a server queries a few other managers at random. The answer is one message, signed by a server, and then the
//! connection is closed. The answering side reads nothing and sends no secret.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::revocation::MAX_LENGTH;
use dsi_api::v1::Revocations;
use dsi_node::files::NodeDescription;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::peers::Peers;
use crate::runtime::time::Clock;
use crate::store::directory::Directory;

/// The number of other managers that are asked for revocations in one round.
const ASKED: usize = 3;

/// The most requests for revocations that this manager answers concurrently.
const ANSWERED: usize = 32;

/// The time limit for sending revocations to another manager, or for fetching them from one.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The part of the manager's state that gossip needs.
#[derive(Default)]
pub(crate) struct GossipState {
    /// The nodes that may be queried; `None` while a server is connected.
    pub(crate) others: Option<Arc<Peers>>,
    /// The revocations that this manager serves.
    pub(crate) revocations: Option<Revocations>,
}

/// The service that requests and serves revocations.
#[derive(Clone)]
pub(crate) struct Gossip {
    /// The TCP port on which all managers exchange revocations.
    pub(crate) port: u16,
    /// This node's SnID and cluster.
    pub(crate) node: NodeDescription,
    /// The node's directory, which has the root certificates.
    pub(crate) directory: Directory,
    /// The wall clock, for verifying revocations.
    pub(crate) clock: Clock,
    /// The pause between two rounds of queries.
    pub(crate) pause: Duration,
    /// The manager's current peers and revocations.
    pub(crate) known: watch::Receiver<GossipState>,
    /// Passes verified revocations to the driver.
    pub(crate) heard: mpsc::Sender<Revocations>,
}

impl Gossip {
    /// Queries other managers and answers their queries. Never returns.
    pub(crate) async fn run(self) {
        tokio::join!(self.answer(), self.ask());
    }

    async fn listen(&self) -> TcpListener {
        let any = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        let any = any.map(|address| SocketAddr::new(address, self.port));
        let mut failures = 0_u32;
        loop {
            match TcpListener::bind(&any[..]).await {
                Ok(listener) => return listener,
                // The first failure is not logged: this manager's socket from before a module reload may still hold the port.
                Err(error) if failures == 1 => {
                    tracing::warn!(port = self.port, %error, "cannot listen for revocation requests from other \
                         managers; retrying");
                }
                Err(_) => {}
            }
            failures = failures.saturating_add(1);
            sleep(self.pause).await;
        }
    }

    async fn answer(&self) {
        let listener = self.listen().await;
        let mut answering = JoinSet::new();
        loop {
            if answering.len() >= ANSWERED {
                answering.join_next().await;
            }
            let Ok((mut asker, _)) = listener.accept().await else {
                sleep(self.pause).await;
                continue;
            };
            let answer = self
                .known
                .borrow()
                .revocations
                .as_ref()
                .map(Revocations::encode_to_vec);
            if let Some(answer) = answer {
                answering.spawn(async move { timeout(TIMEOUT, asker.write_all(&answer)).await });
            }
        }
    }

    async fn ask(&self) {
        loop {
            sleep(self.pause).await;
            let mut asking: JoinSet<_> = self
                .some()
                .into_iter()
                .map(|other| async move { (other, timeout(TIMEOUT, fetch(other)).await) })
                .collect();
            while let Some(answer) = asking.join_next().await {
                // The other manager may be offline, or know of no revocation.
                let Ok((other, Ok(Ok(answer)))) = answer else {
                    continue;
                };
                if !answer.is_empty()
                    && let Err(error) = self.take(&answer).await
                {
                    tracing::warn!(%other, %error, "rejected the revocations from another manager");
                }
            }
        }
    }

    fn some(&self) -> Vec<SocketAddr> {
        let others = self.known.borrow().others.clone();
        let others = others.iter().flat_map(|peers| &peers.map.nodes);
        let others = others.filter(|(snid, _)| **snid != self.node.snid);
        let chosen = fastrand::choose_multiple(others, ASKED).into_iter();
        let chosen = chosen.filter_map(|(_, addresses)| fastrand::choice(addresses));
        chosen
            .map(|address| SocketAddr::new(*address, self.port))
            .collect()
    }

    async fn take(&self, answer: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let roots = self.directory.credentials()?.ca_der;
        let revocations = Revocations::verified(answer, self.node.cluster, &roots, (self.clock)())?;
        Ok(self.heard.send(revocations).await?)
    }
}

async fn fetch(other: SocketAddr) -> io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    let connection = TcpStream::connect(other).await?;
    connection.take(MAX_LENGTH).read_to_end(&mut answer).await?;
    Ok(answer)
}
