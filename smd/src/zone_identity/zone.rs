//! Serves each zone's connections on a thread of its own. The kernel's scheduler then shares the processors between the
//! zones, and nothing that a client sends can occupy the threads that install policies.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use rustix::net::RecvFlags;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::sync::mpsc;

use crate::runtime::metrics::Metrics;
use crate::zone_identity::api::Caller;
use crate::zone_identity::limits::{Admission, NodeLimit, SEND_BUFFER, ZoneLimits};
use crate::zone_identity::token::{self, Token};
use crate::zone_identity::{Issuer, Refusal, grpc};

/// The first byte of HTTP/2's connection preface.
const HTTP2: u8 = b'P';

/// Runs a future on a new thread with its own runtime. The tasks that it spawns end with it.
pub(super) fn spawn_runtime(
    name: String,
    future: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let (started, result) = std::sync::mpsc::channel();
    std::thread::Builder::new().name(name).spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        match builder.enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(()));
                runtime.block_on(future);
            }
            Err(error) => drop(started.send(Err(error))),
        }
    })?;
    result.recv().map_err(io::Error::other)?
}

/// A zone's thread. Dropping this closes the zone's connections.
pub(super) struct ZoneThread {
    limits: Arc<ZoneLimits>,
    token: Arc<Token>,
    /// Passes connections to the thread. The admissions bound the queue.
    connections: mpsc::UnboundedSender<(UnixStream, Result<u32, Refusal>, Admission)>,
}

impl ZoneThread {
    pub(super) fn start(scid: u32, issuer: &Issuer, metrics: &Arc<Metrics>) -> io::Result<Self> {
        let (connections, mut accepted) = mpsc::unbounded_channel();
        let limits = Arc::new(ZoneLimits::new(scid, metrics.clone()));
        let token = Token::new(scid, issuer, metrics);
        let zone = Self {
            limits: limits.clone(),
            token: token.clone(),
            connections,
        };
        let (issuer, metrics) = (issuer.clone(), metrics.clone());
        spawn_runtime(format!("zone-{scid}"), async move {
            while let Some((stream, scid, admission)) = accepted.recv().await {
                let caller = Caller {
                    scid,
                    issuer: issuer.clone(),
                    limits: limits.clone(),
                    metrics: metrics.clone(),
                };
                let token = token.clone();
                tokio::spawn(async move {
                    if let Err(error) = serve(stream, caller, &token).await {
                        tracing::debug!(%error, "a connection to the workload socket failed");
                    }
                    drop(admission);
                });
            }
        })?;
        Ok(zone)
    }

    /// Serves a connection, or closes it if there are too many.
    pub(super) fn take(
        &self,
        stream: UnixStream,
        scid: Result<u32, Refusal>,
        node: &NodeLimit,
        has_identity: bool,
    ) {
        if let Some(admission) = self.limits.connection(node, has_identity) {
            // The thread runs until the sender is dropped.
            let _ = self.connections.send((stream, scid, admission));
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.limits.open_connections() == 0 && !self.token.is_active()
    }
}

/// Serves one connection, in the protocol that its first byte indicates.
async fn serve(stream: UnixStream, caller: Caller, token: &Arc<Token>) -> io::Result<()> {
    SockRef::from(&stream).set_send_buffer_size(SEND_BUFFER)?;
    let stream = tokio::net::UnixStream::from_std(stream)?;
    let mut first = [0];
    let peek = || Ok(rustix::net::recv(&stream, &mut first, RecvFlags::PEEK)?);
    stream.async_io(Interest::READABLE, peek).await?;
    match first {
        [HTTP2] => grpc::serve(stream, caller).await,
        _ => token::serve(stream, token, &caller.limits).await,
    }
}
