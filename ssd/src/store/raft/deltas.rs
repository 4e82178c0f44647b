//! The task that keeps the chains of policy deltas short, and deletes the files of dropped policies.

use std::time::Duration;

use super::group::GroupStore;
use super::storage::RaftStorage;
use crate::store::disk::Disk;
use crate::store::interface::Store as _;

/// The delay before a policy that is stored as a delta is rewritten whole, so that the managers get the policy first.
const AFTERWARDS: Duration = Duration::from_secs(3);

impl GroupStore {
    /// Keeps the active policy's chain of deltas short, for as long as the server runs.
    pub(crate) async fn keep_chains_short(&self) {
        let (disk, mut news) = (RaftStorage(self.disk.clone()), self.news());
        loop {
            tokio::time::sleep(AFTERWARDS).await;
            news.mark_unchanged();
            // A failure to shorten the chain of deltas is logged, and loses nothing.
            if let Ok(true) = disk.on_disk(Disk::shorten_chain).await {
                tracing::info!("stored the active policy in full to shorten its chain of deltas");
            }
            let _ = disk.on_disk(Disk::delete_dropped_files).await;
            if news.changed().await.is_err() {
                return;
            }
        }
    }
}
