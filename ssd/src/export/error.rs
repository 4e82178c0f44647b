//! Why an exporter's delivery fails.

use std::io;
use std::time::Duration;

use crate::error::ExportSettingError;
use crate::history::HistoryError;

/// A failed delivery. The exporter retries it.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportError {
    #[error(transparent)]
    Setting(#[from] ExportSettingError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("TLS handshake failed: {0}")]
    Handshake(io::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("HTTP request failed: {}", with_causes(.0.as_ref()))]
    Http(Box<dyn std::error::Error + Send + Sync>),
    #[error("the receiver answered {0}")]
    Refused(String),
    #[error(
        "the receiver closed the connection early; check that it accepts this client's certificate"
    )]
    ClosedEarly,
    #[error("the receiver did not confirm the delivery within {}s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let causes: Vec<_> = causes.map(ToString::to_string).collect();
    causes.join(": ")
}
