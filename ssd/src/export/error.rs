//! Why an exporter's delivery fails.

use std::io;
use std::time::Duration;

use super::tls;
use crate::error::{ExportSettingError, StoreError};
use crate::history::HistoryError;

/// The longest pause that a receiver can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60 * 60);

/// A failed delivery. The exporter retries it.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportError {
    #[error(transparent)]
    Setting(#[from] ExportSettingError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("cannot read the journal: {0}")]
    Journal(#[from] StoreError),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("cannot connect through the proxy: {}; check the proxy, or add the receiver to NO_PROXY", with_causes(.0))]
    Proxy(io::Error),
    #[error("TLS handshake failed: {}", tls::explain_handshake(.0))]
    Handshake(io::Error),
    #[error("{}", with_causes(.0))]
    Io(#[from] io::Error),
    #[error("HTTP request failed: {}", with_causes(.0.as_ref()))]
    Http(Box<dyn std::error::Error + Send + Sync>),
    /// The receiver's answer, and the pause that it asks for.
    #[error("the receiver answered {0}")]
    Busy(String, Option<Duration>),
    /// The receiver's answer, and the fix.
    #[error("the receiver answered {0}; {1}")]
    Misdirected(String, &'static str),
    #[error(
        "the receiver rejects every record: {0}; check `destination`, `authorization_file` and the receiver's log"
    )]
    RejectsAll(String),
    #[error(
        "the receiver closed the connection early; check that it accepts this client's certificate"
    )]
    ClosedEarly,
    #[error("the receiver did not confirm the delivery within {}s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl ExportError {
    /// Whether the failure is likely to last until an administrator changes a setting.
    pub(super) fn needs_administrator(&self) -> bool {
        matches!(
            self,
            Self::Setting(_) | Self::Misdirected(..) | Self::RejectsAll(_)
        )
    }

    /// How long to wait before the next attempt: `backoff`, or longer if the receiver asks for that.
    pub(super) fn pause(&self, backoff: Duration) -> Duration {
        match self {
            Self::Busy(_, Some(asked)) => backoff.max(MAX_RETRY_AFTER.min(*asked)),
            _ => backoff,
        }
    }
}

/// With TLS 1.3, a receiver refuses a client after the handshake, so any error can have a TLS error as its cause.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let text = |cause: &(dyn std::error::Error + 'static)| {
        let explained = cause.downcast_ref().and_then(tls::explain);
        explained.unwrap_or_else(|| cause.to_string())
    };
    causes.map(text).collect::<Vec<_>>().join(": ")
}
