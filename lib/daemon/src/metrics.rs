//! The endpoint from which Prometheus scrapes: `GET /metrics`, plain HTTP, on loopback unless configured otherwise.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// Defines a struct of metrics, and its method `register`, which adds each field with the attribute
/// `#[metric("name", "help text")]` to a registry. `make reference` reads the same attributes.
#[macro_export]
macro_rules! define_metrics {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident {
            $($(#[metric($metric:literal, $help:literal)])? $field_vis:vis $field:ident: $type:ty,)+
        }
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[doc = $help])? $field_vis $field: $type,)+
        }

        impl $name {
            pub(crate) fn register(&self, registry: &mut ::prometheus_client::registry::Registry) {
                $($(registry.register($metric, $help, self.$field.clone());)?)+
            }
        }
    };
}

/// Media type of the exposition format.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The pause between attempts to bind the endpoint's address.
const RETRY: Duration = Duration::from_secs(5);

/// Retries binding the address, and then answers scrapes until shutdown. At boot the address may not exist yet, and a
/// node's policy must not wait for it.
pub async fn keep(address: SocketAddr, registry: Arc<Registry>, shutdown: CancellationToken) {
    let mut logged = false;
    let listener = loop {
        match bind(address).await {
            Ok(listener) => break listener,
            Err(error) if !logged => {
                logged = true;
                tracing::warn!(%address, %error, "cannot bind the metrics endpoint; retrying");
            }
            Err(_) => {}
        }
        let pause = shutdown.run_until_cancelled(tokio::time::sleep(RETRY));
        if pause.await.is_none() {
            return;
        }
    };
    if let Err(error) = serve(listener, registry, shutdown).await {
        tracing::warn!(%address, %error, "the metrics endpoint stopped");
    }
}

/// Binds the endpoint's socket.
///
/// # Errors
/// The address is taken, or not this machine's.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// Answers scrapes until shutdown.
///
/// # Errors
/// The listener failed.
pub async fn serve(
    listener: TcpListener,
    registry: Arc<Registry>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let router = Router::new().route(
        "/metrics",
        get(move || std::future::ready(exposition(&registry))),
    );
    axum::serve(listener, router)
        .with_graceful_shutdown(async move { shutdown.cancelled().await })
        .await
}

fn exposition(registry: &Registry) -> Response {
    let mut text = String::new();
    match encode(&mut text, registry) {
        Ok(()) => ([(header::CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn metrics_are_served_as_soon_as_their_address_can_be_bound() {
        let other = bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = other.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let kept = tokio::spawn(keep(address, Arc::default(), shutdown.clone()));
        tokio::time::sleep(3 * RETRY).await;
        assert!(!kept.is_finished());
        drop(other);
        let answer = async {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await?;
            Ok::<_, io::Error>(answer)
        };
        tokio::time::sleep(2 * RETRY).await;
        let answer = answer.await.unwrap();
        assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
        shutdown.cancel();
        kept.await.unwrap();
    }
}
