//! The limits of the workload socket, for each zone and for the node.

use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::runtime::metrics::Metrics;
use crate::runtime::metrics::identity::LimitLabels;

/// The most connections of one zone.
const ZONE_CONNECTIONS: usize = 2048;

/// The most connections of callers without an identity, which only get an error. It is also each zone's limit once
/// three quarters of the node's connections are in use.
const FEW_CONNECTIONS: usize = 64;

/// The most connections of all zones together, if the process's file limit allows that many.
const NODE_CONNECTIONS: usize = 16_384;

/// The most calls of one zone that are in progress, including open streams.
const ZONE_CALLS: usize = 4096;

/// The most calls in progress on one connection.
pub(super) const CONNECTION_CALLS: u32 = 64;

/// The most bytes in a request's message, and in its headers.
pub(super) const MAX_REQUEST: u16 = 16 << 10;

/// Bytes that are buffered for a client that does not read: for each stream in smd, and for each connection in the
/// kernel, which doubles it.
pub(super) const SEND_BUFFER: usize = 32 << 10;

/// The time between a zone's calls and renewals, after a burst.
const INTERVAL: Duration = Duration::from_millis(1);

/// The burst that a zone's rate limit allows, as the idle time that the zone may save up.
const BURST: Duration = Duration::from_millis(100);

/// The connections that all zones share.
pub(super) struct NodeLimit {
    free: Arc<Semaphore>,
    reserve: usize,
}

impl NodeLimit {
    /// Raises the process's file limit as far as it may, and leaves a quarter of it to the rest of the manager.
    pub(super) fn new() -> Self {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let current = maximum;
        if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum }) {
            tracing::warn!(%error, "cannot raise the limit on open files");
        }
        let files = getrlimit(Resource::Nofile).current;
        let files = files.and_then(|files| usize::try_from(files).ok());
        Self::of(NODE_CONNECTIONS.min(files.unwrap_or(usize::MAX) / 4 * 3))
    }

    fn of(connections: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(connections)),
            reserve: connections / 4,
        }
    }
}

/// An admitted connection. It counts against the limits until this is dropped.
pub(super) struct Admission {
    _permits: [OwnedSemaphorePermit; 2],
    metrics: Arc<Metrics>,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.metrics.identity.connections.dec();
    }
}

/// One zone's limits.
pub(super) struct ZoneLimits {
    scid: u32,
    connections: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    next_turn: Mutex<Instant>,
    metrics: Arc<Metrics>,
}

impl ZoneLimits {
    pub(super) fn new(scid: u32, metrics: Arc<Metrics>) -> Self {
        Self {
            scid,
            connections: Arc::new(Semaphore::new(ZONE_CONNECTIONS)),
            calls: Arc::new(Semaphore::new(ZONE_CALLS)),
            next_turn: Mutex::new(Instant::now()),
            metrics,
        }
    }

    pub(super) fn open_connections(&self) -> usize {
        ZONE_CONNECTIONS - self.connections.available_permits()
    }

    /// Admits a connection, unless there are too many.
    pub(super) fn connection(&self, node: &NodeLimit, has_identity: bool) -> Option<Admission> {
        let admit = || {
            let is_scarce = !has_identity || node.free.available_permits() <= node.reserve;
            if is_scarce && self.open_connections() >= FEW_CONNECTIONS {
                return None;
            }
            let own = self.connections.clone().try_acquire_owned().ok()?;
            let shared = node.free.clone().try_acquire_owned().ok()?;
            self.metrics.identity.connections.inc();
            Some(Admission {
                _permits: [own, shared],
                metrics: self.metrics.clone(),
            })
        };
        admit().or_else(|| self.exceeded("connections"))
    }

    /// Admits a call, unless there are too many.
    pub(super) fn call(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.calls.clone().try_acquire_owned().ok();
        permit.or_else(|| self.exceeded("calls"))
    }

    /// Waits until the zone's rate allows one more call or renewal. A wait that is cancelled uses nothing up.
    pub(super) async fn turn(&self) {
        let mut next = self.next_turn.lock().await;
        let now = Instant::now();
        if *next > now {
            self.exceeded::<()>("rate");
            tokio::time::sleep_until(*next).await;
        }
        *next = (*next).max(now.checked_sub(BURST).unwrap_or(now)) + INTERVAL;
    }

    fn exceeded<T>(&self, limit: &'static str) -> Option<T> {
        let (scid, limited) = (self.scid, &self.metrics.identity.limited);
        let before = limited.get_or_create(&LimitLabels { scid, limit }).inc();
        if before == 0 && limit != "rate" {
            tracing::warn!(scid, limit, "a zone exceeds a limit of the workload socket");
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(zone: &ZoneLimits, node: &NodeLimit, has_identity: bool) -> Vec<Admission> {
        std::iter::from_fn(|| zone.connection(node, has_identity)).collect()
    }

    #[test]
    fn greedy_zones_leave_connections_for_the_others() {
        let node = NodeLimit::of(4000);
        let zones = [2, 10, 11, 12].map(|scid| ZoneLimits::new(scid, Arc::default()));
        let held = [0, 1, 2, 3].map(|at| fill(&zones[at], &node, at > 0));
        assert_eq!(held.each_ref().map(Vec::len), [64, 2048, 888, 64]);
        drop(held);
        assert_eq!(fill(&zones[3], &node, true).len(), 2048);
    }

    #[tokio::test]
    async fn calls_are_no_faster_than_the_rate() {
        let zone = ZoneLimits::new(10, Arc::default());
        let start = Instant::now();
        for _ in 0..=200 {
            zone.turn().await;
        }
        assert!(start.elapsed() + BURST >= INTERVAL * 200);
    }
}
