//! A simulated manager's stream. A tonic stream keeps a buffer as large as its largest message, which adds up to
//! gigabytes over all managers.

use dsi_api::v1::FromManager;
use http_body_util::BodyExt as _;
use prost::Message;
use prost::bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codec::{BufferSettings, EncodeBody};
use tonic::codegen::http;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;
use tower::ServiceExt as _;

/// The server's side of the stream.
pub struct Incoming {
    body: Body,
    /// The bytes of the last HTTP/2 frame that have not been read yet.
    rest: Bytes,
}

impl Incoming {
    /// Calls `Manager.Sync`. Returns `None` if the call fails.
    pub async fn open(channel: Channel, outgoing: mpsc::Receiver<FromManager>) -> Option<Self> {
        let buffers = BufferSettings::new(256, 32 << 10);
        let encoder = ProstCodec::<FromManager, ()>::raw_encoder(buffers);
        let outgoing = ReceiverStream::new(outgoing).map(Ok);
        let request = http::Request::post("/dsi.v1.Manager/Sync")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Body::new(EncodeBody::new_client(
                encoder, outgoing, None, None,
            )));
        let body = channel.oneshot(request.ok()?).await.ok()?.into_body();
        let rest = Bytes::new();
        Some(Self { body, rest })
    }

    /// The next message, or `None` when the stream has ended for any reason.
    pub async fn message<M: Message + Default>(&mut self) -> Option<Result<M, prost::DecodeError>> {
        // A gRPC message starts with a compression flag of one byte and a length of four.
        let length = self.read(5).await?.split_off(1).get_u32();
        Some(M::decode(self.read(length as usize).await?))
    }

    async fn read(&mut self, length: usize) -> Option<Bytes> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            if self.rest.is_empty() {
                self.rest = self.body.frame().await?.ok()?.into_data().ok()?;
            }
            let taken = self.rest.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.rest.split_to(taken));
        }
        if self.rest.is_empty() {
            self.rest = Bytes::new();
        }
        Some(bytes.into())
    }
}
