//! The thread that receives the module's audit events, and subscribes again when the module is reloaded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use dsi_daemon::watchdog::Progress;
use dsi_netlink::{NetlinkError, Notice};
use tokio::sync::mpsc;

use crate::kernel::{Events, KernelAccess};
use crate::runtime::supervisor::{self, Service};

/// Capacity of the notice queue from the listening thread to the driver.
const NOTICES: usize = 1024;

/// The receive timeout, after which the listening thread checks whether to stop or subscribe again.
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(250);

/// The pause before the listening thread tries to subscribe again.
const RETRY: Duration = Duration::from_secs(1);

/// The thread that listens to the kernel.
pub(crate) struct Listener {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    generation: AtomicU64,
    lost: AtomicU64,
    stop: AtomicBool,
}

impl Listener {
    /// Starts the listening thread, and returns it with the receiver of its notices.
    pub(crate) fn start(
        access: Arc<dyn KernelAccess>,
        service: Service,
    ) -> std::io::Result<(Self, mpsc::Receiver<Notice>)> {
        let (notices, receiver) = mpsc::channel(NOTICES);
        let shared = Arc::new(Shared::default());
        let ours = shared.clone();
        let thread = thread::Builder::new().name("audit".into()).spawn(move || {
            while service
                .guard(|| listen(&*access, &shared, &notices, service.progress()))
                .is_none()
            {
                // The number of events lost in the panic is unknown, so count one.
                shared.lost.fetch_add(1, Ordering::Relaxed);
                thread::park_timeout(supervisor::PAUSE);
            }
        })?;
        let listener = Self {
            shared: ours,
            thread: Some(thread),
        };
        Ok((listener, receiver))
    }

    /// Makes the thread subscribe again after the module was set up: the current subscription may belong to an unloaded
    /// module.
    pub(crate) fn renew(&self) {
        self.shared.generation.fetch_add(1, Ordering::Relaxed);
    }

    /// Asks the thread to stop. Once it is joined, it has passed on every notice that it read from the kernel.
    pub(crate) fn end(&mut self) -> Option<JoinHandle<()>> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take()?;
        thread.thread().unpark();
        Some(thread)
    }

    /// The number of events lost between the kernel and the driver since the last call.
    pub(crate) fn take_lost(&self) -> u64 {
        self.shared.lost.swap(0, Ordering::Relaxed)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.end();
    }
}

fn listen(
    access: &dyn KernelAccess,
    shared: &Shared,
    notices: &mpsc::Sender<Notice>,
    progress: &Progress,
) {
    let ended = || shared.stop.load(Ordering::Relaxed) || notices.is_closed();
    let forward = |notice| {
        let events = match notice {
            Notice::Dropped(count) => count,
            _ => 1,
        };
        if notices.try_send(notice).is_err() {
            shared.lost.fetch_add(events, Ordering::Relaxed);
        }
    };
    let mut former: Option<Box<dyn Events>> = None;
    let mut refused = false;
    while !ended() {
        progress.report();
        let generation = shared.generation.load(Ordering::Relaxed);
        let current = || shared.generation.load(Ordering::Relaxed) == generation;
        let mut events = match access.subscribe() {
            Ok(events) => {
                refused = false;
                // Drain the old subscription, which alone has the earlier events. Events that reached both
                // subscriptions are reported twice rather than lost.
                if let Some(mut former) = former.take() {
                    while let Ok(Some(notice)) = former.receive(Duration::ZERO) {
                        forward(notice);
                    }
                }
                events
            }
            Err(error) => {
                // Warn only once, because the subscription is retried every second.
                if !refused && !matches!(error, NetlinkError::ModuleNotLoaded) {
                    refused = true;
                    tracing::warn!(%error, "cannot subscribe to the kernel's audit events");
                }
                thread::park_timeout(RETRY);
                continue;
            }
        };
        while current() && !ended() {
            progress.report();
            match events.receive(RECEIVE_TIMEOUT) {
                Ok(None) => {}
                Ok(Some(notice)) => forward(notice),
                Err(error) => {
                    tracing::warn!(%error, "cannot read an audit event from the kernel");
                    shared.lost.fetch_add(1, Ordering::Relaxed);
                    if matches!(error, NetlinkError::Socket { .. }) {
                        thread::park_timeout(RETRY);
                        break;
                    }
                }
            }
        }
        former = Some(events);
    }
}
