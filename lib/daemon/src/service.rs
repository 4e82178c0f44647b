//! A daemon's interface to the service manager: readiness, status and shutdown signals.

use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

pub(crate) fn notify(states: &[NotifyState<'_>]) {
    // A failure is harmless, because the daemon also runs without a service manager.
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!(%error, "cannot notify the service manager");
    }
}

/// Notifies the service manager that the daemon is ready, with a status line.
pub fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Sends a status line to the service manager.
pub fn status(status: &str) {
    notify(&[NotifyState::Status(status)]);
}

/// A token that is cancelled on SIGTERM or SIGINT, when the service manager is also notified. Call this within the runtime.
///
/// # Errors
/// The signals cannot be caught.
pub fn shutdown_signals() -> std::io::Result<CancellationToken> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let token = CancellationToken::new();
    let cancelled = token.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("received a shutdown signal");
        notify(&[NotifyState::Stopping]);
        cancelled.cancel();
    });
    Ok(token)
}
