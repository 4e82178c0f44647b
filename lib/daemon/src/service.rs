//! A daemon's dealings with the service manager: ready, alive, stopping, and the wish to stop.

use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::watchdog::Watchdog;

pub(crate) fn notify(states: &[NotifyState<'_>]) {
    // Without a service manager there is nobody to tell.
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!(%error, "cannot notify the service manager");
    }
}

/// Tells that the daemon does its work from now on, and how it is.
pub fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Tells how the daemon is.
pub fn status(status: &str) {
    notify(&[NotifyState::Status(status)]);
}

/// Feeds systemd's watchdog while the runtime runs. Kept for released programs; a [`Watchdog`] also watches their work.
pub async fn watchdog(shutdown: CancellationToken) {
    Watchdog::default().run(shutdown).await;
}

/// A token that is cancelled at SIGTERM or SIGINT, of which the service manager is told. To be called within the runtime.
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
