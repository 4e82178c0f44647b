//! Carries the Workload API's calls over HTTP/2.
//!
//! tonic's server would copy each response into a buffer that the stream keeps, and a response holds the bundles of all
//! zones. Here a response is a list of shared parts, so a client costs the same however many zones there are.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::bytes::Bytes;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::Codec as _;
use tonic::{Code, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::zone_identity::api::Caller;
use crate::zone_identity::authority_filter;
use crate::zone_identity::limits::{CONNECTION_CALLS, MAX_REQUEST, SEND_BUFFER};

/// The header that the SPIFFE Workload Endpoint requires, against requests that a program is tricked into forwarding.
const SECURITY_HEADER: &str = "workload.spiffe.io";

/// Bytes of requests that may wait between the filter and the server.
const PIPE: usize = 4096;

type Frames = Result<Frame<Bytes>, Infallible>;

/// Serves a connection until it closes.
pub(super) async fn serve(stream: UnixStream, caller: Caller) -> io::Result<()> {
    let (reader, writer) = stream.into_split();
    let (filtered, pipe) = tokio::io::duplex(PIPE);
    let caller = Arc::new(caller);
    let service = service_fn(|request| {
        std::future::ready(Ok::<_, Infallible>(start(caller.clone(), request)))
    });
    let server = http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(CONNECTION_CALLS)
        .max_header_list_size(MAX_REQUEST.into())
        .initial_connection_window_size(u32::from(u16::MAX))
        .max_send_buf_size(SEND_BUFFER)
        .serve_connection(TokioIo::new(tokio::io::join(filtered, writer)), service);
    tokio::select! {
        result = authority_filter::relay(reader, pipe) => result,
        result = server => result.map_err(io::Error::other),
    }
}

/// Starts a call, whose task then produces the response's body.
fn start(
    caller: Arc<Caller>,
    request: Request<Incoming>,
) -> Response<StreamBody<ReceiverStream<Frames>>> {
    let (frames, body) = mpsc::channel(1);
    if let Some(permit) = caller.limits.call() {
        tokio::spawn(async move {
            let reply = Reply(frames);
            let status = tokio::select! {
                () = reply.0.closed() => return,
                result = caller.answer(request, &reply) => result.err().unwrap_or_else(|| Status::ok("")),
            };
            match status.code() {
                Code::PermissionDenied => drop(caller.metrics.identity.denied.inc()),
                Code::Unavailable => drop(caller.metrics.identity.unavailable.inc()),
                _ => {}
            }
            let _ = reply.0.send(trailers(&status)).await;
            drop(permit);
        });
    } else {
        let status = Status::resource_exhausted("this zone has too many calls in progress");
        // The send cannot fail, because the response's queue is still empty.
        let _ = frames.try_send(trailers(&status));
    }
    let mut response = Response::new(StreamBody::new(ReceiverStream::new(body)));
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, grpc);
    response
}

fn trailers(status: &Status) -> Frames {
    let mut trailers = HeaderMap::new();
    // Encoding the gRPC status as trailers fails only if it has details, and none here has any.
    let _ = status.add_header(&mut trailers);
    Ok(Frame::trailers(trailers))
}

/// Reads a request's message, and checks its security header.
pub(super) async fn read<T>(request: Request<Incoming>) -> Result<T, Status>
where
    T: prost::Message + Default + 'static,
{
    let is_marked = (request.headers().get(SECURITY_HEADER)).is_some_and(|value| value == "true");
    let decoder = ProstCodec::<(), T>::default().decoder();
    let limit = Some(MAX_REQUEST.into());
    let mut messages = Streaming::new_request(decoder, request.into_body(), None, limit);
    match messages.message().await? {
        _ if !is_marked => Err(Status::invalid_argument(format!(
            "the request lacks the header `{SECURITY_HEADER}: true`"
        ))),
        Some(message) => Ok(message),
        None => Err(Status::invalid_argument("the request has no message")),
    }
}

/// The sending end of a gRPC call's response stream.
pub(super) struct Reply(mpsc::Sender<Frames>);

impl Reply {
    /// Sends the message that consists of these parts. It waits while the client does not read.
    pub(super) async fn send(&self, parts: &[Bytes]) -> Result<(), Status> {
        let length = u32::try_from(parts.iter().map(Bytes::len).sum::<usize>());
        let length = length.map_err(|_| Status::internal("the response is too long"))?;
        // The first byte says that the message is not compressed.
        let prefix = Bytes::from([&[0][..], &length.to_be_bytes()].concat());
        for part in [&prefix].into_iter().chain(parts) {
            if !part.is_empty() && self.0.send(Ok(Frame::data(part.clone()))).await.is_err() {
                return Err(Status::cancelled("the client has gone"));
            }
        }
        Ok(())
    }
}
