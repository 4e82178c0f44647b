//! The audit log's interface: taking batches, subscribing, and reading the history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dsi_api::AUDIT_BATCH;
use dsi_api::v1::{AuditBatch, AuditEvent, TailAuditRequest};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::buffer::{ALARM_ROOM, DenialFilter, EventBuffer, Subscriber};
use super::file::{Job, LogFile, history};
use super::owners::{self, Owners};
use super::record::EventRecord;
use super::report;
use super::sanitize::{fold_loss, sanitize};
use crate::history::{self as stored, History, Report};
use crate::metrics::Metrics;
use crate::state::{SnId, State};

/// Events that wait for one reader.
pub(super) const READER_QUEUE: usize = 1024;

/// Batches that wait for the file.
const FILE_QUEUE: usize = 256;

/// Batches that are written, and told of, together.
const GROUP: usize = 16;

/// Readers at the same time.
pub(super) const MAX_READERS: usize = 64;

/// Readers of the files at the same time: each may read all of both.
const MAX_READING: usize = 4;

/// How much is kept.
#[derive(Clone, Debug)]
pub struct AuditLimits {
    /// Events kept in memory for replay.
    pub ring: usize,
    /// Size at which the file is put aside; one older file is kept.
    pub file_bytes: u64,
}

/// No more readers are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many audit readers: the server's limit is {MAX_READERS}")]
pub struct TooManyReaders;

/// Why the audit's files are not read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// As many as may read them do.
    #[error("too many clients are reading the audit files (the limit is {MAX_READING}); try again")]
    Busy,
    /// They cannot be.
    #[error("cannot read the audit files: {0}")]
    File(#[from] io::Error),
}

/// The audit ends before the batch was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit writer has stopped")]
pub struct Ended;

/// A manager's batch that waits to be stored.
pub(crate) struct Received {
    /// Without its flow report.
    batch: AuditBatch,
    report: Report,
    /// Until when its events wait for their senders to be reported.
    deadline: Instant,
}

impl Received {
    pub(crate) fn sequence(&self) -> u64 {
        self.batch.sequence
    }

    /// Drops the uses of rules that no policy has. They could push the real ones out of the history.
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
    path: PathBuf,
    /// Places for those who read the files.
    reading: Arc<Semaphore>,
    owners: Arc<Owners>,
    history: Option<History>,
    metrics: Arc<Metrics>,
}

impl Audit {
    /// Starts the audit, with its file in `directory`.
    pub fn start(
        directory: &Path,
        limits: &AuditLimits,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let path = directory.join("audit.jsonl");
        let mut log = LogFile::open(path.clone(), limits.file_bytes)?;
        let (file, mut jobs) = mpsc::channel::<Job>(FILE_QUEUE);
        let counted = metrics.clone();
        std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || {
                while let Some(first) = jobs.blocking_recv() {
                    let mut group = vec![first];
                    while group.len() < GROUP
                        && let Ok(job) = jobs.try_recv()
                    {
                        group.push(job);
                    }
                    log.append_at_last(&group, &counted);
                    for Job { written, .. } in group {
                        // Its manager may have gone.
                        let _ = written.send(());
                    }
                }
            })?;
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
            path,
            reading: Arc::new(Semaphore::new(MAX_READING)),
            owners: Arc::default(),
            history: None,
            metrics,
        })
    }

    /// Stores events and flows in `history` too.
    #[must_use]
    pub fn with_history(mut self, history: History) -> Self {
        self.history = Some(history);
        self
    }

    /// Takes a batch of a node; returns when it is on the disk. A batch that was taken before is not taken twice, as
    /// long as this server runs. The node's id and name are set here, whatever the events say.
    ///
    /// # Errors
    /// The server stops.
    pub async fn take(&self, snid: SnId, name: &str, batch: AuditBatch) -> Result<(), Ended> {
        self.store(name, self.receive(snid, batch)).await
    }

    /// Notes that a node's manager reports the owners of ports, so that events wait for its very first report too.
    pub(crate) fn expect_owners(&self, snid: SnId) {
        self.owners.insert(snid, Vec::new());
    }

    /// The first half of [`Self::take`], which does not wait. Other nodes' events may be waiting for the owners of ports in
    /// this batch, so it must not queue behind the node's earlier batches.
    pub(crate) fn receive(&self, snid: SnId, mut batch: AuditBatch) -> Received {
        let now_ms = self.history.as_ref().map_or(i64::MAX, History::now_ms);
        let (report, owners) = report::split(snid, &mut batch, now_ms);
        if let Some(owners) = owners {
            self.owners.insert(snid, owners);
        }
        // A large batch means a backlog, which waiting would turn into lost events.
        let wait = (batch.events.len() < AUDIT_BATCH / 2).then_some(owners::WAIT);
        Received {
            batch,
            report,
            deadline: Instant::now() + wait.unwrap_or_default(),
        }
    }

    /// The second half of [`Self::take`].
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
            // In one step: whoever is cut off has either left no trace, or the whole batch; and who sends it again is
            // answered after it, not before.
            let mut shared = self.shared.lock();
            let events = if shared.is_news(snid, news) {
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
        // The history recognizes a batch that it has, also from another leader, and logs its own failures.
        while let Some(history) = &self.history
            && history.take(&report).await.is_err()
        {
            tokio::time::sleep(stored::RETRY).await;
        }
        done.await.map_err(|_| Ended)
    }

    /// Takes an event of the server's own. It is lost if the file is far behind.
    pub fn note(&self, event: AuditEvent) {
        let Ok(room) = self.file.try_reserve() else {
            return;
        };
        if let Some(history) = &self.history {
            history.note(event.clone());
        }
        let events = vec![event];
        self.metrics.audit_events.inc();
        let mut shared = self.shared.lock();
        shared.publish(&events);
        let (written, _) = oneshot::channel();
        room.send(Job { events, written });
    }

    /// Events from now on, after up to `replay` older ones; only those that are wanted. A reader who does not keep up
    /// misses events; how many is in `suppressed` of the next one that he gets.
    pub fn subscribe(
        &self,
        request: TailAuditRequest,
    ) -> Result<mpsc::Receiver<AuditEvent>, TooManyReaders> {
        let mut shared = self.shared.lock();
        shared.readers.retain(|reader| !reader.queue.is_closed());
        if shared.readers.len() >= MAX_READERS {
            return Err(TooManyReaders);
        }
        let (queue, events) = mpsc::channel(READER_QUEUE + ALARM_ROOM);
        let replay = usize::try_from(request.replay).unwrap_or(usize::MAX);
        let newest: Vec<_> = shared
            .ring
            .iter()
            .rev()
            .filter(|event| request.wants(event))
            .take(replay.min(READER_QUEUE / 2))
            .collect();
        for event in newest.into_iter().rev() {
            // There is room: the queue is new and twice as long.
            let _ = queue.try_send(event.clone());
        }
        shared.readers.push(Subscriber {
            request,
            queue,
            missed: 0,
        });
        Ok(events)
    }

    /// An event by its id: one of those in memory, which the file may not have yet.
    pub fn recent(&self, id: &str) -> Option<AuditEvent> {
        let shared = self.shared.lock();
        let newest = shared.ring.iter().rev();
        newest.into_iter().find(|event| event.id == id).cloned()
    }

    /// How many refusals these nodes, or all if none is named, have told under a policy since the server was started. One
    /// policy is counted at a time; of another one those in memory are, and then all that come.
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

    /// Reads the files, oldest event first, until `tell` says that it wants no more. Blocks; nobody else waits for it.
    ///
    /// # Errors
    /// No more such readers are taken, or a file cannot be read.
    pub fn read(&self, mut tell: impl FnMut(AuditEvent) -> bool) -> Result<(), HistoryError> {
        let _place = self.reading.try_acquire().map_err(|_| HistoryError::Busy)?;
        for file in history(&self.path)? {
            let len = file.metadata()?.len();
            // What is appended meanwhile is left out: it would go on for ever.
            let mut lines = BufReader::new(file).take(len);
            let mut line = Vec::new();
            while lines.read_until(b'\n', &mut line)? > 0 {
                // A line that a server that was killed has left, or that is being written, is no event.
                if let Ok(event) = serde_json::from_slice::<EventRecord<'_>>(&line)
                    && !tell(event.into())
                {
                    return Ok(());
                }
                line.clear();
            }
        }
        Ok(())
    }

    /// An event from the history, which has those of former leaders too. Blocks.
    ///
    /// # Errors
    /// No more such readers are taken, or the history cannot be read.
    pub fn find(&self, id: &str) -> Result<Option<AuditEvent>, HistoryError> {
        let _place = self.reading.try_acquire().map_err(|_| HistoryError::Busy)?;
        let found = self.history.as_ref().map_or(Ok(None), |it| it.event(id));
        Ok(found.map_err(io::Error::other)?)
    }

    /// Ends all readers.
    pub fn close(&self) {
        self.shared.lock().readers.clear();
    }
}
