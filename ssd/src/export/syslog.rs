//! RFC 5424 messages over TLS, framed as in RFC 5425.
//!
//! Syslog has no acknowledgements. Each batch therefore has its own connection, and counts as delivered only if the
//! receiver reads it to the end and then closes.

use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::connection::{Connection, Connector};
use super::error::ExportError;
use super::names::BatchNames;
use super::ocsf::{Event, Severity};
use super::record::rfc3339;

/// The facility "log audit".
const FACILITY: u8 = 13;

/// A syslog receiver that refuses a client after the handshake may discard a batch below this size while it closes.
const SMALL_BATCH: usize = 64 << 10;

/// How long to wait before sending a small batch, so that a receiver that refuses this client closes first.
const REFUSAL_WAIT: Duration = Duration::from_millis(250);

/// How often a closing socket is checked.
const CLOSE_POLL: Duration = Duration::from_millis(5);

pub(super) fn encode(events: impl Iterator<Item = Event>, names: &BatchNames) -> Vec<u8> {
    let mut frames = Vec::new();
    for event in events {
        let severity = match event.severity {
            Severity::Informational => 6,
            Severity::Low => 5,
            Severity::Medium => 4,
            Severity::High => 3,
            Severity::Critical => 2,
        };
        let host = names.node(event.snid).unwrap_or(&names.cluster);
        let is_valid =
            (1..=255).contains(&host.len()) && host.bytes().all(|b| b.is_ascii_graphic());
        let message = format!(
            "<{}>1 {} {} dsi - {} - {}",
            FACILITY * 8 + severity,
            rfc3339(event.unix_ms),
            if is_valid { host } else { "-" },
            event.code,
            event.line()
        );
        let _ = write!(frames, "{} {message}", message.len());
    }
    frames
}

pub(super) async fn send(connector: &Connector, frames: &[u8]) -> Result<(), ExportError> {
    let Connection::Tls(mut stream) = connector.connect().await? else {
        unreachable!("syslog is always configured with TLS");
    };
    if frames.len() < SMALL_BATCH
        && let Ok(read) = tokio::time::timeout(REFUSAL_WAIT, stream.read(&mut [0])).await
    {
        return Err(match read {
            Err(alert) if alert.kind() == ErrorKind::InvalidData => ExportError::Handshake(alert),
            _ => ExportError::ClosedEarly,
        });
    }
    stream.write_all(frames).await?;
    stream.shutdown().await?;
    match tokio::io::copy(&mut stream, &mut tokio::io::sink()).await {
        // rsyslog's GnuTLS driver closes without a close_notify of its own.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error.into()),
        _ => {}
    }
    // The receiver's close may have crossed the batch on the wire. Its kernel then resets the connection, instead of
    // acknowledging the last byte. The socket has a peer until one of the two happens.
    let (tcp, _) = stream.get_ref();
    while tcp.peer_addr().is_ok() {
        tokio::time::sleep(CLOSE_POLL).await;
    }
    tcp.take_error()?
        .map_or(Ok(()), |_| Err(ExportError::ClosedEarly))
}
