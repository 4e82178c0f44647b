//! When the group may store policies as deltas, and the task that keeps their chains short.

use std::time::Duration;

use super::group::GroupStore;
use super::storage::RaftStorage;
use crate::store::disk::Disk;
use crate::store::interface::{ServerStatus, Store as _};
use crate::store::schema::deltas::has_deltas;

/// How long writing a policy whole waits, so that the managers get it first.
const AFTERWARDS: Duration = Duration::from_secs(3);

impl GroupStore {
    /// Whether every server can be sent deltas. Once one is stored, each has to be of such a release, also one that is away.
    pub(super) async fn all_take_deltas(&self) -> bool {
        // One that is away may come back with another release.
        let says_so = |it: &ServerStatus| !it.away && self.network.takes_deltas(it.id);
        let is_other = |it: &&ServerStatus| it.id != self.disk.own() && !it.server.arbiter;
        let all_say_so = self.servers().iter().filter(is_other).all(says_so);
        let disk = RaftStorage(self.disk.clone());
        all_say_so || matches!(disk.on_disk(|disk| disk.read(has_deltas)).await, Ok(true))
    }

    /// Sees to it that the policy in force is made of few deltas, as long as the server runs.
    pub async fn keep_chains_short(&self) {
        let (disk, mut news) = (RaftStorage(self.disk.clone()), self.news());
        loop {
            tokio::time::sleep(AFTERWARDS).await;
            news.mark_unchanged();
            // A failure is logged, and loses nothing.
            if let Ok(true) = disk.on_disk(Disk::shorten_chain).await {
                tracing::info!("stored the active policy in full to shorten its chain of deltas");
            }
            if news.changed().await.is_err() {
                return;
            }
        }
    }
}
