//! Supervises the manager's internal services: exports their state as metrics, and restarts one that panics.
//!
//! A service must hold no state that its successor cannot get again from the state machine, the disk or the kernel.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use dsi_daemon::watchdog::{Progress, Watchdog};
use tokio::task::JoinSet;

use crate::runtime::metrics::{Metrics, ServiceLabel};

/// The pause between a service's crash and its restart.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);

/// An internal service. The metrics show it as up until this is dropped.
pub(crate) struct Service {
    name: ServiceLabel,
    metrics: Arc<Metrics>,
    progress: Progress,
}

/// A service that runs in its own task. Dropping the handle stops it. The default handle has no service.
#[derive(Default)]
pub(crate) struct ServiceHandle(JoinSet<()>);

impl Service {
    /// Registers a running service of this name in the metrics.
    pub(crate) fn announce(service: &'static str, metrics: &Arc<Metrics>) -> Self {
        tracing::debug!(service, "starting an internal service");
        let (name, metrics) = (ServiceLabel { service }, metrics.clone());
        metrics.services.get_or_create(&name).inc();
        // Export the series at zero, so that Prometheus sees the first crash as an increase.
        metrics.service_deaths.get_or_create(&name).inc_by(0);
        Self {
            name,
            metrics,
            progress: Progress::default(),
        }
    }

    /// Makes the watchdog depend on this service's [progress](Self::progress).
    pub(crate) fn watched_by(mut self, watchdog: &Watchdog) -> Self {
        self.progress = watchdog.watch(self.name.service);
        self
    }

    /// Where the service reports its progress.
    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Logs and counts a crash of the service. The caller restarts it.
    pub(crate) fn died(&self) {
        tracing::error!(
            service = self.name.service,
            "an internal service crashed and is being restarted; this is a bug in smd"
        );
        self.metrics.service_deaths.get_or_create(&self.name).inc();
    }

    /// Runs `work` on this thread; `None` if it panics.
    pub(crate) fn guard<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let done = catch_unwind(AssertUnwindSafe(work));
        done.inspect_err(|_| self.died()).ok()
    }

    /// Runs the future that `start` returns in a task, and starts a new one whenever it panics.
    pub(crate) fn keep<F>(self, start: impl Fn() -> F + Send + 'static) -> ServiceHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut running = ServiceHandle::default();
        running.0.spawn(async move {
            let mut running_task = JoinSet::from_iter([start()]);
            while running_task
                .join_next()
                .await
                .is_some_and(|end| end.is_err_and(|end| end.is_panic()))
            {
                self.died();
                tokio::time::sleep(PAUSE).await;
                running_task.spawn(start());
            }
        });
        running
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.metrics.services.get_or_create(&self.name).dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn task_that_panics_is_restarted_until_it_is_stopped() {
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let running = Service::announce("frail", &Arc::default()).keep(move || {
            started.send(()).unwrap();
            async { panic!("as the test wants") }
        });
        assert_eq!([starts.recv().await, starts.recv().await], [Some(()); 2]);
        drop(running);
        assert_eq!(starts.recv().await, None);
    }
}
