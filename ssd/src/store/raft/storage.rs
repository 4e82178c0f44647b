//! openraft's log and state machine traits, implemented on the database file. Nothing is decided here.

use std::fmt::Debug;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    AnyError, LogState, OptionalSend, RaftLogReader, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageError, StorageIOError,
};
use tokio::time::{Instant, sleep};

use crate::error::StoreError;
use crate::state::servers::ServerId;
use crate::store::disk::Disk;
use crate::store::log::types::{Answer, Entry, LogId, Member, StoredMembership, Types, Vote};
use crate::store::snapshot::format::StateSnapshot;

type Result<T> = std::result::Result<T, StorageError<ServerId>>;

/// How long an append waits for the snapshot that precedes its entries to be written.
const GAP: Duration = Duration::from_secs(60);

fn failed(error: StoreError) -> StorageError<ServerId> {
    tracing::error!(%error, "store operation failed");
    StorageIOError::write(AnyError::new(&error)).into()
}

/// openraft's log and state machine. Both are in one file.
#[derive(Clone)]
pub struct RaftStorage(pub Arc<Disk>);

impl RaftStorage {
    /// Runs blocking work on the database file, outside the async worker threads.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Disk) -> std::result::Result<T, StoreError> + Send + 'static,
    ) -> Result<T> {
        let disk = self.0.clone();
        #[cfg(test)]
        if crate::store::tests::runtime::in_order() {
            return work(&disk).map_err(failed);
        }
        let done = tokio::task::spawn_blocking(move || work(&disk)).await;
        done.unwrap_or(Err(StoreError::Stopped)).map_err(failed)
    }

    /// Waits until the log entry `first` can be appended without a gap. openraft appends the entries after a received
    /// snapshot while the snapshot is still being written, and a crash at that moment must not leave a gap between the
    /// snapshot and the log.
    async fn wait_for_state_before(&self, first: u64) -> Result<()> {
        let until = Instant::now() + GAP;
        loop {
            let late = Instant::now() > until;
            let follows = self.on_disk(move |disk| disk.is_followed_by(first, late));
            if follows.await? {
                return Ok(());
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

impl RaftLogReader<Types> for RaftStorage {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.on_disk(move |disk| disk.entries(range, false)).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>> {
        self.on_disk(move |disk| disk.entries(start..end, true))
            .await
    }
}

impl RaftLogStorage<Types> for RaftStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>> {
        let (last_purged_log_id, last_log_id) = self.on_disk(Disk::log_state).await?;
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<()> {
        let vote = *vote;
        self.on_disk(move |disk| disk.save_vote(&vote)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>> {
        self.on_disk(Disk::vote_at_start).await
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(first) = entries.first() {
            self.wait_for_state_before(first.log_id.index).await?;
        }
        self.on_disk(move |disk| disk.append(&entries)).await?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<()> {
        self.on_disk(move |disk| disk.truncate(from.index)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<()> {
        self.on_disk(move |disk| disk.purge(&upto)).await
    }
}

impl RaftStateMachine<Types> for RaftStorage {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership)> {
        self.on_disk(Disk::applied).await
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Answer>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.on_disk(move |disk| disk.apply(entries)).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    /// Never called: openraft is only given complete snapshots.
    async fn begin_receiving_snapshot(&mut self) -> Result<Box<StateSnapshot>> {
        let error = AnyError::error("receiving a snapshot in chunks is not supported");
        Err(StorageIOError::write_snapshot(None, error).into())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<ServerId, Member>,
        snapshot: Box<StateSnapshot>,
    ) -> Result<()> {
        let meta = meta.clone();
        self.on_disk(move |disk| disk.import(&meta, *snapshot))
            .await
    }

    /// The database is the snapshot: its current content can be sent at any time.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>> {
        let exported = self.on_disk(Disk::export).await?;
        Ok(exported.map(|(meta, image)| Snapshot {
            meta,
            snapshot: Box::new(image),
        }))
    }
}

impl RaftSnapshotBuilder<Types> for RaftStorage {
    /// Builds no snapshot, because the database serves as one. openraft only learns how much of the log it can purge.
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>> {
        match self.get_current_snapshot().await? {
            Some(snapshot) => Ok(snapshot),
            None => {
                let error = AnyError::error("no snapshot exists yet");
                Err(StorageIOError::read_state_machine(error).into())
            }
        }
    }
}
