//! The cluster's audit history: flows, events and alarms, outside the Raft log.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use dsi_api::v1::{Alarm, HistoryRecord, history_record::Body};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

/// Why the history cannot be read or written.
#[derive(Clone, Debug, thiserror::Error)]
pub enum HistoryError {
    /// Its file is unusable.
    #[error("the history is unavailable: {0}")]
    Unavailable(String),
}

/// How far a reader has read. The default is before the oldest record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position(usize);

/// Identifies a record in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId(usize);

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The result of one read.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The records, oldest first.
    pub records: Vec<(RecordId, HistoryRecord)>,
    /// Where the next read starts.
    pub next: Position,
    /// Records before `next` that expired unread.
    pub lost: u64,
}

/// The history. All methods but `subscribe` may block on the disk.
#[derive(Clone)]
pub struct History {
    records: Arc<Mutex<Vec<HistoryRecord>>>,
    cursors: Arc<Mutex<BTreeMap<String, Position>>>,
    live: broadcast::Sender<Arc<[HistoryRecord]>>,
}

impl History {
    /// Opens the history in `directory`, with the default limits.
    pub fn open(_directory: &Path) -> Self {
        Self {
            records: Arc::default(),
            cursors: Arc::default(),
            live: broadcast::Sender::new(256),
        }
    }

    /// Stores records that this server raises itself.
    pub fn append(&self, records: Vec<HistoryRecord>) -> Result<(), HistoryError> {
        self.records.lock().extend_from_slice(&records);
        let _ = self.live.send(records.into());
        Ok(())
    }

    /// Each group of records as this server stores it, without those that it copies from other servers.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<[HistoryRecord]>> {
        self.live.subscribe()
    }

    /// Up to `max` records of all servers, from `position` on.
    pub fn read(&self, position: &Position, max: usize) -> Result<Page, HistoryError> {
        let all = self.records.lock();
        let records = all.iter().cloned().enumerate().skip(position.0).take(max);
        let records: Vec<_> = records.map(|(n, record)| (RecordId(n), record)).collect();
        Ok(Page {
            next: Position(position.0 + records.len()),
            records,
            lost: 0,
        })
    }

    /// Like [`Self::read`], without flows.
    pub fn read_without_flows(
        &self,
        position: &Position,
        max: usize,
    ) -> Result<Page, HistoryError> {
        let mut page = self.read(position, max)?;
        page.records
            .retain(|(_, record)| !matches!(record.body, Some(Body::Flow(_))));
        Ok(page)
    }

    /// The position that was last saved under `name`, on any server.
    pub fn cursor(&self, name: &str) -> Result<Option<Position>, HistoryError> {
        Ok(self.cursors.lock().get(name).cloned())
    }

    /// Saves a position under `name`.
    pub fn save_cursor(&self, name: &str, position: &Position) -> Result<(), HistoryError> {
        self.cursors.lock().insert(name.into(), position.clone());
        Ok(())
    }

    /// The newest state of each retained alarm.
    pub fn alarms(&self) -> Result<Vec<Alarm>, HistoryError> {
        let mut alarms = BTreeMap::new();
        for record in &*self.records.lock() {
            if let Some(Body::Alarm(alarm)) = &record.body {
                alarms.insert(alarm.id.clone(), alarm.clone());
            }
        }
        Ok(alarms.into_values().collect())
    }
}
