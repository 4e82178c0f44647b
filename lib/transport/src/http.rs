//! One HTTP/1.1 request on a connection of its own, for services outside the cluster.

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// A response's body, or why it could not be read. For one that is too long, that is an
/// [`http_body_util::LengthLimitError`].
pub type Body = Result<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// Sends a request as it is, and reads a response whose body has at most `limit` bytes. Dropping the future closes the
/// connection.
///
/// # Errors
/// The response's head has not arrived.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    limit: usize,
) -> hyper::Result<Response<Body>> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, limit).collect().await;
        Ok(Response::from_parts(head, body.map(|body| body.to_bytes())))
    };
    // The request reports the connection's errors.
    let drive = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        response = response => response,
        never = drive => never,
    }
}
