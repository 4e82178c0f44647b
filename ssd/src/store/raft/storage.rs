//! openraft's log and state machine traits, implemented on the database file. Nothing is decided here.

use std::fmt::Debug;
use std::io::{self, Result};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::SnapshotMetaOf;
use openraft::{LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader, RaftSnapshotBuilder};
use tokio::time::{Instant, sleep};

use crate::error::StoreError;
use crate::store::disk::Disk;
use crate::store::log::types::{
    Entry, LogId, RaftSnapshot, Snapshot, StoredMembership, Types, Vote,
};

/// How long an append waits for the snapshot that precedes its entries to be written.
const GAP: Duration = Duration::from_secs(60);

fn failed(error: StoreError) -> io::Error {
    tracing::error!(%error, "store operation failed");
    io::Error::other(error)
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

    async fn read_vote(&mut self) -> Result<Option<Vote>> {
        self.on_disk(Disk::vote).await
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

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(first) = entries.first() {
            self.wait_for_state_before(first.log_id.index).await?;
        }
        self.on_disk(move |disk| disk.append(&entries)).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<()> {
        self.on_disk(move |disk| disk.truncate(last.next_index()))
            .await
    }

    async fn purge(&mut self, upto: LogId) -> Result<()> {
        self.on_disk(move |disk| disk.purge(&upto)).await
    }
}

impl RaftStateMachine<Types> for RaftStorage {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership)> {
        self.on_disk(Disk::applied).await
    }

    async fn apply<S>(&mut self, entries: S) -> Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let answers = self.on_disk(move |disk| disk.apply(entries)).await?;
        for (responder, answer) in responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMetaOf<Types>,
        snapshot: Snapshot,
    ) -> Result<()> {
        self.on_disk(move |disk| disk.import(&snapshot.meta, snapshot.state))
            .await
    }

    /// The database is the snapshot: its current content can be sent at any time.
    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>> {
        let exported = self.on_disk(Disk::export).await?;
        Ok(exported.map(|(meta, state)| Snapshot { meta, state }.into()))
    }
}

impl RaftSnapshotBuilder<Types> for RaftStorage {
    type SnapshotData = Snapshot;

    /// Builds no snapshot, because the database serves as one. openraft only learns how much of the log it can purge.
    async fn build_snapshot(&mut self) -> Result<RaftSnapshot> {
        let snapshot = self.get_current_snapshot().await?;
        snapshot.ok_or_else(|| io::Error::other("no snapshot exists yet"))
    }
}
