//! Feeds systemd's watchdog, but only while every watched part of the daemon makes progress.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sd_notify::NotifyState;
use tokio_util::sync::CancellationToken;

use crate::service::notify;

/// The number of checks in each watchdog timeout. The stalled parts are logged after half of the checks have failed.
const CHECKS: u32 = 12;

/// The parts of a daemon that must make progress. All clones watch the same parts.
#[derive(Clone, Debug, Default)]
pub struct Watchdog(Arc<Mutex<Vec<(&'static str, Progress)>>>);

/// The handle with which one part of a daemon reports progress. A part that drops its handle counts as stalled. The
/// default handle belongs to no watchdog.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicBool>);

impl Progress {
    /// Reports progress to the watchdog. Each watched part of the daemon must do so every few seconds, even when idle.
    pub fn report(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Watchdog {
    /// Adds a part of the daemon to watch, and returns its handle.
    pub fn watch(&self, name: &'static str) -> Progress {
        let progress = Progress::default();
        self.parts().push((name, progress.clone()));
        progress
    }

    fn parts(&self) -> MutexGuard<'_, Vec<(&'static str, Progress)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Succeeds if every watched part of the daemon has reported progress since the last successful check.
    ///
    /// # Errors
    /// The names of the parts that have not.
    pub fn check(&self) -> Result<(), Vec<&'static str>> {
        let parts = self.parts();
        let stalled = parts.iter().filter(|(_, it)| !it.0.load(Ordering::Relaxed));
        let stalled: Vec<_> = stalled.map(|(name, _)| *name).collect();
        if !stalled.is_empty() {
            return Err(stalled);
        }
        for (_, progress) in &*parts {
            progress.0.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Feeds systemd's watchdog, if it is enabled, until shutdown. Run it on the runtime that does the daemon's work.
    pub async fn run(self, shutdown: CancellationToken) {
        if let Some(timeout) = sd_notify::watchdog_enabled() {
            let feeding = self.feed(timeout, || notify(&[NotifyState::Watchdog]));
            shutdown.run_until_cancelled(feeding).await;
        }
    }

    async fn feed(self, timeout: Duration, feed: impl Fn()) {
        let mut failed = 0_u32;
        loop {
            match self.check() {
                Ok(()) => {
                    failed = 0;
                    feed();
                }
                Err(stalled) => {
                    failed = failed.saturating_add(1);
                    if failed == CHECKS / 2 {
                        tracing::error!(
                            ?stalled,
                            "part of this service makes no progress; systemd will restart the service unless it recovers"
                        );
                    }
                }
            }
            tokio::time::sleep(timeout / CHECKS).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn watchdog_is_fed_only_while_every_part_makes_progress() {
        let (watchdog, timeout) = (Watchdog::default(), Duration::from_secs(60));
        let (first, second) = (watchdog.watch("first"), watchdog.watch("second"));
        let (fed, feeds) = std::sync::mpsc::channel();
        tokio::spawn(
            watchdog
                .clone()
                .feed(timeout, move || fed.send(()).unwrap()),
        );
        let feeds_after = async |parts: &[&Progress]| {
            parts.iter().for_each(|part| part.report());
            tokio::time::sleep(timeout).await;
            feeds.try_iter().count()
        };
        assert_eq!(feeds_after(&[&first, &second]).await, 1);
        assert_eq!(feeds_after(&[&first]).await, 0);
        assert_eq!(watchdog.check(), Err(vec!["second"]));
        assert_eq!(feeds_after(&[&second]).await, 1);
    }
}
