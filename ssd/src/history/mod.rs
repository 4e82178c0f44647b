//! The cluster's audit history: flows, events and alarms, in a bounded file outside the Raft log (docs/internals/history.md).
//!
//! ```text
//! Report ──▶ block ──▶ writer ──▶ tables ──▶ history.redb ──▶ query (Flows), events, reader (export)
//!                        ▲                        │
//!                        └──── other servers ◀── replication
//! ```
//!
//! A server appends only to streams of its own and copies all others, so no two servers ever write the same record number
//! and they need no consensus. Alarm states, rule uses, export cursors and the expiries of
//! administrators' certificates are `facts`, which merge by version.

mod backup;
mod block;
mod enforcement;
mod events;
mod facts;
mod file;
mod filter;
mod query;
mod reader;
mod replication;
mod rollup;
mod row;
mod tables;
#[cfg(test)]
mod tests;
mod writer;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use dsi_api::peers::HistoryFact;
use dsi_api::v1::{
    Alarm, AuditEvent, Flow, HistoryRecord, ListRuleUsesResponse, QueryFlowsResponse, RuleUse,
    history_record::Body,
};
use parking_lot::{Mutex, RwLock};
use prost::Message as _;
use redb::ReadableDatabase as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, broadcast, oneshot, watch};

use self::block::{Header, Lane, Packer};
pub(crate) use self::block::{Loss, Origin};
use self::facts::Kind;
use self::file::{Heads, Snapshot};
pub(crate) use self::filter::Filter;
pub(crate) use self::query::{Query, Scopes};
pub(crate) use self::reader::{Page, Position};
use self::replication::Copies;
pub(crate) use self::replication::Progress;
pub(crate) use self::writer::RETRY;
use self::writer::{Change, Done, Message, Opened, Shared, Writer};
use crate::clock::Clock;
use crate::metrics::Metrics;

/// The history's file, in the server's directory.
pub const FILE: &str = "history.redb";

/// The empty file beside it that marks the server's audit files as imported.
pub(crate) const IMPORTED: &str = "audit.imported";

/// The number of messages by which a subscriber to the history may lag.
const LIVE_QUEUE: usize = 256;

/// The maximum number of threads that may wait for the history at once. The Raft log needs the same thread pool.
const MAX_THREADS: usize = 32;

/// The maximum number of managers' flows and rule uses that may be waiting for the history's writer. An event counts as
/// [`EVENT_WEIGHT`] of them.
const MAX_QUEUED: usize = 65_536;
const EVENT_WEIGHT: usize = 8;

/// The size and age limits of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryLimits {
    /// The maximum size of all records, in bytes.
    pub max_bytes: u64,
    /// The age at which records expire.
    pub max_age: Duration,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            max_bytes: 1 << 30,
            max_age: Duration::from_secs(30 * 24 * 60 * 60),
        }
    }
}

/// Why the history cannot be read or written.
#[derive(Clone, Debug, thiserror::Error)]
pub enum HistoryError {
    /// The history's file is unusable for now.
    #[error("the history is unavailable: {0}")]
    Unavailable(String),
}

fn stopped() -> HistoryError {
    HistoryError::Unavailable("its writer is not running".to_owned())
}

/// A manager's batch of events and flows, sanitized for the history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) node: u32,
    pub(crate) origin: Origin,
    pub(crate) events: Vec<AuditEvent>,
    /// Whether the batch had a flow report, even an empty one.
    pub(crate) records_flows: bool,
    pub(crate) flows: Vec<Flow>,
    pub(crate) rules: Vec<RuleUse>,
    pub(crate) loss: Loss,
}

/// A handle to the history. The public methods, except for `subscribe`, may block on the disk.
#[derive(Clone)]
pub(crate) struct History(Arc<Handle>);

struct Handle {
    shared: Arc<Shared>,
    writer: mpsc::Sender<Message>,
    thread: Mutex<Option<JoinHandle<()>>>,
    copies: watch::Sender<Copies>,
    threads: Arc<Semaphore>,
    queued: Arc<Semaphore>,
    /// How far this server's newest watch of the nodes has come.
    watching: Mutex<dsi_api::v1::Watch>,
}

impl Handle {
    fn close(&self) {
        if let Some(thread) = self.thread.lock().take() {
            // The send and the join fail only if the history's writer thread has panicked.
            let _ = self.writer.send(Message::Close);
            let _ = thread.join();
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

impl History {
    /// Starts the history, with its file in `directory`. The file is opened in the background, and its errors do not stop
    /// the server.
    pub(crate) fn start(
        directory: &Path,
        limits: HistoryLimits,
        clock: Clock,
        metrics: Arc<Metrics>,
    ) -> Self {
        let shared = Arc::new(Shared {
            file: RwLock::new(Err(stopped())),
            started: false.into(),
            live: broadcast::Sender::new(LIVE_QUEUE),
            appended: watch::Sender::new(()),
            clock,
        });
        let (sender, messages) = mpsc::channel();
        let writer = Writer::new(directory.join(FILE), limits, shared.clone(), metrics);
        let thread = std::thread::Builder::new()
            .name("history".into())
            .spawn(move || writer.run(&messages))
            .inspect_err(|error| tracing::error!(%error, "cannot start the history's writer"));
        Self(Arc::new(Handle {
            shared,
            writer: sender,
            thread: Mutex::new(thread.ok()),
            copies: watch::Sender::default(),
            threads: Arc::new(Semaphore::new(MAX_THREADS)),
            queued: Arc::new(Semaphore::new(MAX_QUEUED)),
            watching: Mutex::default(),
        }))
    }

    /// Like [`Self::start`], with the default limits and the system's clock.
    #[cfg(test)]
    pub(crate) fn open(directory: &Path) -> Self {
        let limits = HistoryLimits::default();
        Self::start(directory, limits, Clock::system(), Arc::default())
    }

    /// Stores the queued changes, and closes the history's file.
    pub(crate) fn close(&self) {
        self.0.close();
    }

    /// Stores records that this server raises itself.
    pub(crate) fn append(&self, records: Vec<HistoryRecord>) -> Result<(), HistoryError> {
        self.store_blocking(self.own_change(records))
    }

    /// Subscribes to each group of records as this server stores it. Records copied from other servers are left out.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Arc<[HistoryRecord]>> {
        self.0.shared.live.subscribe()
    }

    /// Like [`Self::read_dated`], with flows and without the times.
    #[cfg(test)]
    pub(crate) fn read(&self, position: &Position, max: usize) -> Result<Page, HistoryError> {
        Ok(self.read_dated(position, max, true)?.0)
    }

    /// Up to `max` records of all servers, from `position` on, each with a time for those that have none. A record that two
    /// leaders stored occurs twice, with one ID. Without `flows`, the position in the flow streams does not move.
    pub(crate) fn read_dated(
        &self,
        position: &Position,
        max: usize,
        flows: bool,
    ) -> Result<(Page, Vec<i64>), HistoryError> {
        let lanes: &[Lane] = match flows {
            true => &Lane::ALL,
            false => &[Lane::Events, Lane::Alarms, Lane::Losses],
        };
        // Duplicate blocks are read too: servers differ in which copy they mark as the duplicate, and they share the
        // export positions.
        let is_new = |header: &Header| !header.is_imported();
        self.with_snapshot(|_, snapshot| snapshot.page(lanes, is_new, position, max, self.now_ms()))
    }

    /// The export position that was last saved under `name`, on any server.
    pub(crate) fn cursor<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, HistoryError> {
        let opened = self.opened()?;
        let facts = opened.facts.read();
        let saved = facts.get(&Kind::Cursor.key(name.as_bytes()));
        Ok(saved.and_then(|fact| serde_json::from_slice(&fact.value).ok()))
    }

    /// Saves an export position under `name`.
    pub(crate) fn save_cursor<T>(&self, name: &str, position: &T) -> Result<(), HistoryError>
    where
        T: DeserializeOwned + PartialEq + Serialize,
    {
        if self.cursor::<T>(name)?.as_ref() == Some(position) {
            return Ok(());
        }
        let value = serde_json::to_vec(position);
        let cursor = HistoryFact {
            key: Kind::Cursor.key(name.as_bytes()),
            version: self.now_ms(),
            value: value.map_err(|error| HistoryError::Unavailable(error.to_string()))?,
        };
        self.store_blocking(Change {
            replaced: vec![cursor],
            ..Change::default()
        })
    }

    /// The newest state of each retained alarm, from all servers.
    pub(crate) fn alarms(&self) -> Result<Vec<Alarm>, HistoryError> {
        Ok(self.opened()?.facts.read().alarms().collect())
    }

    /// Sums up the stored flows that match a query. This call blocks the thread.
    pub(crate) fn query(&self, query: &Query) -> Result<QueryFlowsResponse, HistoryError> {
        self.with_snapshot(|opened, snapshot| {
            // Get the rollups before the time since which the flows are complete, because a rollup may be newer than
            // the snapshot.
            let rollups = opened.rollups.usable_for(&query.filter);
            let complete_since_unix_ms = opened.facts.read().complete_since(Kind::FlowHorizon);
            let (flows, omitted) = snapshot.flows(query, &rollups)?;
            let period = (query.filter.since_ms, query.filter.until_ms);
            Ok(QueryFlowsResponse {
                flows,
                omitted,
                losses: snapshot.losses(period, |loss| loss.flows)?,
                complete_since_unix_ms,
            })
        })
    }

    /// The rules that were used from `since_ms` on. The reported losses include lost details, which may have been rule
    /// uses. This call blocks the thread.
    pub(crate) fn rule_uses(&self, since_ms: i64) -> Result<ListRuleUsesResponse, HistoryError> {
        self.with_snapshot(|opened, snapshot| {
            let count = |loss: Loss| loss.flows.saturating_add(loss.details);
            let losses = snapshot.losses((since_ms, i64::MAX), count)?;
            let facts = opened.facts.read();
            let uses = facts.rule_uses();
            Ok(ListRuleUsesResponse {
                uses: uses.filter(|used| used.last_unix_ms >= since_ms).collect(),
                complete_since_unix_ms: facts.complete_since(Kind::RuleHorizon),
                losses,
            })
        })
    }

    /// Stores a manager's batch, unless it is already stored. Returns when the batch is on this server's disk, and on a
    /// second server's if one is keeping up.
    pub(crate) async fn take(&self, report: &Report) -> Result<(), HistoryError> {
        let weight =
            1 + report.flows.len() + report.rules.len() + EVENT_WEIGHT * report.events.len();
        let room = self
            .0
            .queued
            .clone()
            .acquire_many_owned(weight.min(MAX_QUEUED) as u32)
            .await;
        let mut packer = Packer::new(report.origin);
        let events = report.events.iter().cloned().map(Box::new).map(Body::Event);
        for body in events.chain(report.flows.iter().cloned().map(Body::Flow)) {
            packer.push(report.node, HistoryRecord { body: Some(body) });
        }
        packer.push_loss(report.node, report.loss);
        let began = report.records_flows.then(|| Kind::Began.at(-self.now_ms()));
        let change = Change {
            blocks: packer.blocks,
            merged: (report.rules.iter().map(facts::rule_use).chain(began)).collect(),
            ..Change::default()
        };
        let (done, stored) = oneshot::channel();
        // The change stays queued if its manager disconnects, so it is the history's writer that frees the change's
        // room in the queue.
        self.submit(
            change,
            Box::new(move |result| drop((room, done.send(result)))),
        );
        let heads = stored.await.map_err(|_| stopped())??;
        self.second_copy(heads).await;
        Ok(())
    }

    /// Queues an audit event that the server itself raises for the history.
    pub(crate) fn note(&self, event: AuditEvent) {
        let body = Some(Body::Event(Box::new(event)));
        let change = self.own_change(vec![HistoryRecord { body }]);
        // The history's writer thread logs and counts its failures.
        self.submit(change, Box::new(drop));
    }

    /// When the last certificate that a server has issued or seen for an administrator's key expires.
    pub(crate) fn expiry_of(&self, key: &str) -> Option<i64> {
        let opened = self.0.shared.file.read().clone().ok()?;
        let facts = opened.facts.read();
        Some(facts.get(&Kind::Expiry.key(key.as_bytes()))?.version)
    }

    /// Queues the expiry of an administrator's certificate, unless a later one is known.
    pub(crate) fn note_expiry(&self, key: &str, ends: i64) {
        if self.expiry_of(key) < Some(ends) {
            let mut fact = Kind::Expiry.at(ends);
            fact.key.extend(key.as_bytes());
            let change = Change {
                merged: vec![fact],
                ..Change::default()
            };
            self.submit(change, Box::new(drop));
        }
    }

    /// The same for a certificate that was just issued.
    pub(crate) fn note_issued(&self, der: &[u8]) {
        if let (Ok(key), Ok(ends)) = (dsi_pki::key_sha256(der), dsi_pki::not_after(der)) {
            self.note_expiry(&hex::encode(key), ends);
        }
    }

    /// Runs a blocking method on a thread where that is allowed.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        let history = self.clone();
        let place = self.0.threads.clone().acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            // The work goes on if the caller is cancelled.
            let _place = place;
            work(&history)
        });
        done.await
            .map_err(|error| HistoryError::Unavailable(error.to_string()))?
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.0.shared.clock.unix_ms()
    }

    fn own_change(&self, records: Vec<HistoryRecord>) -> Change {
        let unix_ms = self.now_ms();
        let mut packer = Packer::new(Origin { unix_ms, digest: 0 });
        let mut replaced = Vec::new();
        for record in records {
            if let Some(Body::Alarm(alarm)) = &record.body {
                replaced.push(HistoryFact {
                    key: Kind::Alarm.key(alarm.id.as_bytes()),
                    version: unix_ms,
                    value: alarm.encode_to_vec(),
                });
            }
            packer.push(0, record);
        }
        Change {
            blocks: packer.blocks,
            replaced,
            ..Change::default()
        }
    }

    /// Queues a change for the history's writer thread. If the writer has stopped, `done` is dropped.
    fn submit(&self, change: Change, done: Done) {
        let _ = self.0.writer.send(Message::Store(Box::new(change), done));
    }

    async fn store(&self, change: Change) -> Result<Heads, HistoryError> {
        let (done, stored) = oneshot::channel();
        self.submit(change, Box::new(move |result| drop(done.send(result))));
        stored.await.map_err(|_| stopped())?
    }

    fn store_blocking(&self, change: Change) -> Result<(), HistoryError> {
        let (done, stored) = mpsc::channel();
        self.submit(change, Box::new(move |result| drop(done.send(result))));
        stored.recv().map_err(|_| stopped())?.map(drop)
    }

    /// The history's open file. Waits for the first attempt to open it.
    fn opened(&self) -> Result<Arc<Opened>, HistoryError> {
        if !self.0.shared.started.load(Ordering::Acquire) {
            self.store_blocking(Change::default())?;
        }
        self.0.shared.file.read().clone()
    }

    fn with_snapshot<T>(
        &self,
        read: impl FnOnce(&Opened, &Snapshot) -> Result<T, redb::Error>,
    ) -> Result<T, HistoryError> {
        let opened = self.opened()?;
        let result =
            file::guarded(move || read(&opened, &Snapshot::new(&opened.database.begin_read()?)?));
        result.map_err(|error| {
            if file::is_damage(&error) {
                let _ = self.0.writer.send(Message::Verify);
            }
            HistoryError::Unavailable(error.to_string())
        })
    }
}
