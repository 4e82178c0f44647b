//! The audit log's interface: taking batches, subscribing, and reading the history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::AUDIT_BATCH;
use dsi_api::v1::{AuditBatch, AuditEvent, TailAuditRequest};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::buffer::{ALARM_ROOM, DenialFilter, EventBuffer, Subscriber};
use super::file::{self, Job};
use super::import::AuditFiles;
use super::owners::{self, Owners};
use super::report;
use super::sanitize::{fold_loss, sanitize};
use crate::history::{self as stored, History, Report};
use crate::metrics::Metrics;
use crate::state::{SnId, State};

/// The number of events that are queued for one subscriber.
pub(super) const READER_QUEUE: usize = 1024;

/// The maximum number of concurrent subscribers.
pub(super) const MAX_READERS: usize = 64;

/// The maximum number of concurrent readers of the stored events. Each may read all of them.
const MAX_READING: usize = 4;

/// The pause between attempts to import the audit files.
const IMPORT_RETRY: Duration = Duration::from_secs(60);

/// The size limits of the audit log.
#[derive(Clone, Debug)]
pub struct AuditLimits {
    /// The number of audit events that are kept in memory for replay.
    pub ring: usize,
    /// The size in bytes at which the audit file is rotated. One older file is kept.
    pub file_bytes: u64,
}

/// The audit log already has the maximum number of subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many audit readers: the server's limit is {MAX_READERS}")]
pub struct TooManyReaders;

/// Why the stored audit events could not be read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The stored events already have the maximum number of concurrent readers.
    #[error("too many clients are reading audit events (the limit is {MAX_READING}); try again")]
    Busy,
    /// The history is unavailable, or an I/O error occurred.
    #[error("cannot read the audit events: {0}")]
    File(#[from] io::Error),
}

/// The audit writer stopped before the batch was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit writer has stopped")]
pub struct Ended;

/// A manager's batch of audit events and flows that waits to be stored.
pub(crate) struct Received {
    /// The manager's batch of audit events, without its flow report.
    batch: AuditBatch,
    report: Report,
    /// How long the batch's events may wait for other nodes to report the sending processes.
    deadline: Instant,
}

impl Received {
    pub(crate) fn sequence(&self) -> u64 {
        self.batch.sequence
    }

    /// Drops reported uses of rules that no policy has. They could push the uses of real rules out of the history.
    pub(crate) fn without_unknown_rules(mut self, state: &State) -> Self {
        self.report.rules.retain(|used| {
            let policy = state.policies().get(&used.policy_version);
            policy.is_some_and(|policy| (1..=policy.rules).contains(&used.rule))
        });
        self
    }
}

/// The cluster's audit log.
#[derive(Clone)]
pub struct Audit {
    shared: Arc<Mutex<EventBuffer>>,
    file: mpsc::Sender<Job>,
    directory: PathBuf,
    /// The audit files of an earlier release, until they are imported into the history.
    unimported: Arc<Mutex<Option<AuditFiles>>>,
    /// Limits the number of concurrent readers of the stored events.
    reading: Arc<Semaphore>,
    owners: Arc<Owners>,
    history: History,
    metrics: Arc<Metrics>,
}

impl Audit {
    /// Starts the audit log, with its file in `directory`. It stores events and flows in `history`.
    pub fn start(
        directory: &Path,
        limits: &AuditLimits,
        history: History,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let unimported = AuditFiles::pending(directory);
        let file = file::start(directory, limits.file_bytes, metrics.clone())?;
        let shared = EventBuffer {
            limit: limits.ring.max(1),
            ring: VecDeque::new(),
            readers: Vec::new(),
            newest: BTreeMap::new(),
            counted: Default::default(),
        };
        Ok(Self {
            shared: Arc::new(Mutex::new(shared)),
            file,
            directory: directory.to_owned(),
            unimported: Arc::new(Mutex::new(unimported)),
            reading: Arc::new(Semaphore::new(MAX_READING)),
            owners: Arc::default(),
            history,
            metrics,
        })
    }

    /// Receives and stores a node's batch.
    #[cfg(test)]
    pub async fn take(&self, snid: SnId, name: &str, batch: AuditBatch) -> Result<(), Ended> {
        self.store(name, self.receive(snid, batch)).await
    }

    /// Notes that a node's manager reports which process uses which port, so that other nodes' events wait even for its
    /// first such report.
    pub(crate) fn expect_owners(&self, snid: SnId) {
        self.owners.insert(snid, Vec::new());
    }

    /// Receives a node's audit batch without waiting. Other nodes' events may be
    /// waiting for the owners of ports in this batch, so it must not queue behind the node's earlier batches.
    pub(crate) fn receive(&self, snid: SnId, mut batch: AuditBatch) -> Received {
        let now_ms = self.history.now_ms();
        let (report, owners) = report::split(snid, &mut batch, now_ms);
        self.owners.expire(now_ms);
        if let Some(owners) = owners {
            self.owners.insert(snid, owners);
        }
        // Do not hold a large batch back for reports of its senders: it means that the node has a backlog, and waiting
        // would lose events.
        let wait = (batch.events.len() < AUDIT_BATCH / 2).then_some(owners::WAIT);
        Received {
            batch,
            report,
            deadline: Instant::now() + wait.unwrap_or_default(),
        }
    }

    /// Stores a received batch, and returns once it is on disk. Duplicate batches are dropped for as long as this server
    /// runs. The node's SnID and name overwrite whatever the events claim.
    pub(crate) async fn store(&self, name: &str, received: Received) -> Result<(), Ended> {
        let Received {
            batch,
            mut report,
            deadline,
        } = received;
        let snid = report.node;
        let (news, dropped) = ((batch.stream, batch.sequence), batch.dropped);
        let mut events = sanitize(snid, name, batch);
        self.owners.complete(&mut events, deadline).await;
        report.events.clone_from(&events);
        fold_loss(&mut events, dropped);
        let room = self.file.reserve().await.map_err(|_| Ended)?;
        let (written, done) = oneshot::channel();
        {
            // Publish and queue under one lock: a cancelled call leaves either the whole batch or no trace, and a
            // resent batch is acknowledged only after the original is written.
            let mut shared = self.shared.lock();
            let events = if shared.is_new(snid, news) {
                self.metrics.audit_events.inc_by(events.len() as u64);
                self.metrics.audit_dropped_by_managers.inc_by(dropped);
                self.metrics.flows_lost.inc_by(report.loss.flows);
                shared.publish(&events);
                events
            } else {
                Vec::new()
            };
            room.send(Job { events, written });
        }
        // The history drops duplicate batches, even those from another leader, and logs its own failures.
        while self.history.take(&report).await.is_err() {
            tokio::time::sleep(stored::RETRY).await;
        }
        done.await.map_err(|_| Ended)
    }

    /// Records an event that the server itself raises. The file misses it if its queue is full.
    pub fn note(&self, event: AuditEvent) {
        self.history.note(event.clone());
        let events = vec![event];
        self.metrics.audit_events.inc();
        let mut shared = self.shared.lock();
        shared.publish(&events);
        let (written, _) = oneshot::channel();
        let _ = self.file.try_send(Job { events, written });
    }

    /// Subscribes to new events that match the request, after up to `replay` older ones. A subscriber that does not
    /// keep up misses events; their number is in `suppressed` of the next event that it gets.
    pub fn subscribe(
        &self,
        request: TailAuditRequest,
    ) -> Result<mpsc::Receiver<AuditEvent>, TooManyReaders> {
        self.subscribe_replaying(request.clone(), |event| request.wants(event))
    }

    /// The same, with another choice of the older events.
    pub(crate) fn subscribe_replaying(
        &self,
        request: TailAuditRequest,
        is_replayed: impl Fn(&AuditEvent) -> bool,
    ) -> Result<mpsc::Receiver<AuditEvent>, TooManyReaders> {
        let mut shared = self.shared.lock();
        shared.readers.retain(|reader| !reader.queue.is_closed());
        if shared.readers.len() >= MAX_READERS {
            return Err(TooManyReaders);
        }
        let replay = usize::try_from(request.replay).unwrap_or(usize::MAX);
        let newest: Vec<_> = shared
            .ring
            .iter()
            .rev()
            .filter(|event| is_replayed(event))
            .take(replay)
            .collect();
        let (queue, events) = mpsc::channel(newest.len() + READER_QUEUE + ALARM_ROOM);
        for event in newest.into_iter().rev() {
            // Sending cannot fail: the subscriber's queue is new, and has room for the replay.
            let _ = queue.try_send(event.clone());
        }
        shared.readers.push(Subscriber {
            request,
            queue,
            missed: 0,
        });
        Ok(events)
    }

    /// Looks up an event by id among the recent events in memory, which may not be stored yet.
    pub fn recent(&self, id: &str) -> Option<AuditEvent> {
        let shared = self.shared.lock();
        let newest = shared.ring.iter().rev();
        newest.into_iter().find(|event| event.id == id).cloned()
    }

    /// The number of denials that these nodes, or all if the set is empty, have reported under a policy since the
    /// server started. Only one policy is counted at a time; a count for another starts from the events in memory.
    pub fn refusals(&self, policy_version: u64, nodes: &BTreeSet<SnId>) -> u64 {
        let mut shared = self.shared.lock();
        let of = &shared.counted.0;
        if of.policy_version != policy_version || of.nodes != *nodes {
            let of = DenialFilter {
                policy_version,
                nodes: nodes.clone(),
            };
            let known = shared.ring.iter().filter(|event| of.has(event)).count();
            shared.counted = (of, known as u64);
        }
        shared.counted.1
    }

    /// Passes the stored events, including those of former leaders, to `visit`, oldest first, until it returns false.
    /// Blocks only the calling thread.
    ///
    /// # Errors
    /// There are too many concurrent readers, or the events cannot be read.
    pub fn read(&self, visit: impl FnMut(AuditEvent) -> bool) -> Result<(), HistoryError> {
        let _place = self.reading.try_acquire().map_err(|_| HistoryError::Busy)?;
        self.finish_import()?;
        Ok(self.history.each_event(visit).map_err(io::Error::other)?)
    }

    /// Looks up an event in the history. Blocks.
    ///
    /// # Errors
    /// There are too many concurrent readers, or the history cannot be read.
    pub fn find(&self, id: &str) -> Result<Option<AuditEvent>, HistoryError> {
        let _place = self.reading.try_acquire().map_err(|_| HistoryError::Busy)?;
        self.finish_import()?;
        Ok(self.history.event(id).map_err(io::Error::other)?)
    }

    /// Imports the audit files of an earlier release, and retries until that succeeds. Only a leader runs this.
    pub(crate) async fn import(self) {
        loop {
            let audit = self.clone();
            match tokio::task::spawn_blocking(move || audit.finish_import()).await {
                Ok(Err(error)) => {
                    tracing::warn!(%error, "failed to import the audit files; retrying");
                }
                _ => return,
            }
            tokio::time::sleep(IMPORT_RETRY).await;
        }
    }

    /// Blocks until the audit files of an earlier release are imported, so that no reader misses their events.
    fn finish_import(&self) -> io::Result<()> {
        // Replacing a damaged history makes the files pending again.
        self.history.wait_until_open().map_err(io::Error::other)?;
        let mut unimported = self.unimported.lock();
        *unimported = unimported
            .take()
            .or_else(|| AuditFiles::pending(&self.directory));
        if let Some(files) = &*unimported {
            files.import(&self.history, &self.directory)?;
            *unimported = None;
        }
        Ok(())
    }

    /// Replaces the recent events in memory with the newest of the history. A new leader does this, so that a replay
    /// includes the events that other leaders have received.
    pub(crate) async fn reload_recent(&self) {
        let limit = {
            let mut shared = self.shared.lock();
            shared.ring.clear();
            shared.limit
        };
        loop {
            match self
                .history
                .blocking(move |it| it.newest_events(limit))
                .await
            {
                Ok(events) => return self.shared.lock().prepend(events),
                // The history logs its own failures.
                Err(_) => tokio::time::sleep(stored::RETRY).await,
            }
        }
    }

    /// Ends all subscriptions.
    pub fn close(&self) {
        self.shared.lock().readers.clear();
    }
}
