//! Incoming connections: the accept loop and its TLS handshakes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::callers::{AcceptObserver, Caller, Callers};
use super::config::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};

/// How long a client may take for its part of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Accepts callers on a listener; each item is a connection whose handshake is done.
///
/// Handshakes run concurrently, bounded in number ([`callers`](super::callers)) and time, so that a caller who stalls delays nobody. The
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
                        // Accepting fails if descriptors run out or the client has already disconnected. Neither may
                        // stop the service.
                        observer.refused(&error);
                        tokio::time::sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                },
            };
            // Setting `TCP_NODELAY` fails only if the client has already disconnected, and then the handshake fails
            // too.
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
                            "the TLS handshake timed out",
                        ))
                    });
                match outcome {
                    Ok(mut tls) => {
                        let (caller, session) = tls.get_mut();
                        if let Some([own, ..]) = session.peer_certificates() {
                            caller.has_shown(own);
                        }
                        observer.accepted();
                        // Sending fails only when the server is shutting down and takes no more connections.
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
