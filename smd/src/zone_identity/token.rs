//! The zones' PKCS #11 tokens, served over p11-kit's remote protocol (docs/integrations/pkcs11.md).
//!
//! This file reads and writes the frames. `calls` answers them, `wire` encodes them, `objects` has a token's contents,
//! and `key` creates and wipes its key.

mod calls;
mod key;
mod objects;
#[cfg(test)]
mod tests;
mod wire;

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use self::calls::Client;
pub(super) use self::key::Token;
use crate::zone_identity::limits::ZoneLimits;

/// The first version of the protocol. Later ones add only calls that this token does not support.
const VERSION: u8 = 0;

/// The largest request. The largest useful one searches for a certificate by its value.
const MAX_REQUEST: usize = 8 << 10;

/// Serves a connection from the token's zone until it closes or sends an oversized request. Must run on the zone's
/// thread, because it signs without yielding.
pub(super) async fn serve(
    mut stream: UnixStream,
    token: &Arc<Token>,
    limits: &ZoneLimits,
) -> io::Result<()> {
    let mut client = Client::new(token.lease());
    let _newest_version = stream.read_u8().await?;
    stream.write_u8(VERSION).await?;
    loop {
        let (serial, request) = match read_frame(&mut stream).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            frame => frame?,
        };
        if calls::is_expensive(&request) {
            limits.turn().await;
        }
        let reply = wire::frame(serial, &client.call(&request));
        stream.write_all(&reply).await?;
    }
}

/// Reads a frame, and returns its serial number and its message. The options before the message are unused.
async fn read_frame(stream: &mut UnixStream) -> io::Result<(u32, Vec<u8>)> {
    let mut header = [[0; 4]; 3];
    stream.read_exact(header.as_flattened_mut()).await?;
    let [serial, options, message] = header.map(u32::from_be_bytes);
    let length = (options as usize).saturating_add(message as usize);
    if length > MAX_REQUEST {
        let error = format!("a request has {length} bytes, and the limit is {MAX_REQUEST}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, error));
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok((serial, body.split_off(options as usize)))
}
