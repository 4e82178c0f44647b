//! Removes `:authority` from a client's requests. Nothing uses it.
//!
//! Over a Unix socket, grpc-java sends the socket's path as the authority, and gRPC's C core (Python, Ruby, PHP and C++)
//! sends it percent-encoded. `h2` resets such streams, and has no setting against it. So its own codec decodes each frame
//! here, and encodes it again for the server.

use std::future::poll_fn;
use std::io;

use h2::Codec;
use h2::frame::{Data, Frame, Headers};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_stream::StreamExt as _;

use crate::zone_identity::limits::MAX_REQUEST;

/// The length of the client's connection preface (RFC 9113, 3.4).
const PREFACE: usize = 24;

/// Passes a client's frames on to the server, until the client closes the connection or sends an invalid frame.
pub(super) async fn relay(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut preface = [0; PREFACE];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    let mut codec = Codec::from(tokio::io::join(client, server));
    codec.set_max_recv_header_list_size(MAX_REQUEST.into());
    while let Some(frame) = codec.next().await {
        let frame = frame.map_err(|error| io::Error::other(error.to_string()))?;
        if let Some(frame) = filter(frame)? {
            codec.buffer(frame).map_err(io::Error::other)?;
            poll_fn(|context| codec.flush(context)).await?;
        }
    }
    Ok(())
}

/// The frame that the server gets. The codec cannot encode padding or priorities, so they are left out. A client that pads
/// its DATA frames therefore does not get that part of its flow-control window back.
fn filter(frame: Frame) -> io::Result<Option<Frame>> {
    Ok(Some(match frame {
        // The codec has dropped some of the fields.
        Frame::Headers(headers) if headers.is_over_size() => {
            return Err(io::Error::other("the request's headers are too large"));
        }
        Frame::Headers(headers) => {
            let (stream, is_last) = (headers.stream_id(), headers.is_end_stream());
            let (mut pseudo, fields) = headers.into_parts();
            pseudo.authority = None;
            let mut headers = Headers::new(stream, pseudo, fields);
            if is_last {
                headers.set_end_stream();
            }
            headers.into()
        }
        Frame::Data(data) => {
            let is_last = data.is_end_stream();
            let mut data = Data::new(data.stream_id(), data.into_payload());
            data.set_end_stream(is_last);
            data.into()
        }
        Frame::PushPromise(_) => return Err(io::Error::other("a client cannot push")),
        Frame::Priority(_) => return Ok(None),
        other => other,
    }))
}
