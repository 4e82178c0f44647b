//! Both sides of a pull, by which one server copies another's history, and the leader's wait for a second copy.

use std::time::Duration;

use dsi_api::peers::{HistoryBlock, PullRequest, PullResponse};
use redb::Error;

use super::block::{self, StreamId};
use super::file::{Heads, Snapshot};
use super::writer::{Change, Opened};
use super::{History, HistoryError};

/// How long a server that answers another's pull of the history waits for new records.
const POLL: Duration = Duration::from_secs(3);

/// How long the acknowledgement of a manager's batch waits for a second server to copy the batch.
pub(super) const SECOND_COPY: Duration = Duration::from_secs(2);

/// The response to a pull of the history takes no further block once its blocks have this many bytes. The same holds
/// for its facts.
const RESPONSE_BYTES: usize = 1 << 20;

/// How much of this server's history streams the other servers have copied.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// For each of this server's streams, the highest record number from which another server has pulled. Empty until
    /// one pulls.
    heads: Heads,
    /// The stream positions that no server copied in time. Acknowledgements do not wait for a second copy until a
    /// server has reached these positions.
    missed: Heads,
}

impl Copies {
    fn cover(&self, heads: &Heads) -> bool {
        // A stream that is not listed was closed, and counts as copied.
        let covers = |(stream, head)| self.heads.get(stream).is_none_or(|copied| copied >= head);
        heads.iter().all(covers)
    }
}

/// How far this server has copied the facts in another server's history.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// Identifies this server's current opening of its history file. After a reopening, the file may be a new one.
    own_run: u64,
    run: u64,
    change: u64,
}

impl History {
    /// Waits until another server has copied this server's history streams up to the record numbers `heads`, unless no
    /// server is keeping up.
    pub(super) async fn second_copy(&self, heads: Heads) {
        let mut copies = self.0.copies.subscribe();
        let copied =
            copies.wait_for(|copies| !copies.cover(&copies.missed) || copies.cover(&heads));
        if tokio::time::timeout(SECOND_COPY, copied).await.is_err() {
            self.0.copies.send_modify(|copies| copies.missed = heads);
        }
    }

    /// Answers another server's pull of the history.
    pub(crate) async fn serve_pull(
        &self,
        request: PullRequest,
    ) -> Result<PullResponse, HistoryError> {
        let mut appended = self.0.shared.appended.subscribe();
        let first = request.clone();
        let response = self.blocking(move |history| {
            history.with_snapshot(|opened, snapshot| {
                history.note_copies(&opened.streams, &first);
                history.lacking(opened, snapshot, &first, |_| true)
            })
        });
        let response = response.await?;
        if !(response.blocks.is_empty() && response.facts.is_empty())
            || tokio::time::timeout(POLL, appended.changed())
                .await
                .is_err()
        {
            return Ok(response);
        }
        // Send only this server's own streams: by now the caller may have the others' new blocks from those servers.
        self.blocking(move |history| {
            history.with_snapshot(|opened, snapshot| {
                let is_own = |stream| opened.streams.contains(&stream);
                history.lacking(opened, snapshot, &request, is_own)
            })
        })
        .await
    }

    fn note_copies(&self, own: &[StreamId], request: &PullRequest) {
        self.0.copies.send_modify(|copies| {
            let head = |stream| request.heads.get(stream).max(copies.heads.get(stream));
            let heads = own
                .iter()
                .map(|stream| (*stream, *head(stream).unwrap_or(&0)));
            copies.heads = heads.collect();
        });
    }

    /// The facts, and the blocks of the selected streams, that the calling server lacks.
    fn lacking(
        &self,
        opened: &Opened,
        snapshot: &Snapshot,
        request: &PullRequest,
        is_selected: impl Fn(StreamId) -> bool,
    ) -> Result<PullResponse, Error> {
        let run = opened.run();
        let since = if request.run == run {
            request.change
        } else {
            0
        };
        let (facts, change) = opened.facts.read().since(since, RESPONSE_BYTES);
        let mut response = PullResponse {
            facts,
            run,
            change,
            ..PullResponse::default()
        };
        let (now_ms, mut bytes) = (self.0.shared.clock.unix_ms(), 0);
        // Send the newest streams first, and flows after the other kinds of record.
        for (&stream, &head) in snapshot.heads.iter().rev() {
            let known = request.heads.get(&stream).copied();
            if !is_selected(stream) || known >= Some(head) {
                continue;
            }
            let before = response.blocks.len();
            for block in snapshot.blocks_from(stream, known.unwrap_or(0))? {
                let block = block?;
                if bytes >= RESPONSE_BYTES {
                    return Ok(response);
                }
                bytes += block.bytes().len();
                response.blocks.push(HistoryBlock {
                    stream,
                    first: block.first,
                    data: block.bytes().to_vec(),
                });
            }
            let is_forgotten = known.is_none() && block::is_retired(stream, now_ms);
            if !is_forgotten || response.blocks.len() > before {
                response.heads.insert(stream, head);
            }
        }
        Ok(response)
    }

    /// Builds the next request to pull another server's history.
    pub(crate) async fn pull_request(
        &self,
        progress: &mut Progress,
    ) -> Result<PullRequest, HistoryError> {
        let own = self.blocking(|history| {
            history.with_snapshot(|opened, snapshot| Ok((opened.run(), snapshot.heads.clone())))
        });
        let (own_run, heads) = own.await?;
        if progress.own_run != own_run {
            *progress = Progress {
                own_run,
                ..Progress::default()
            };
        }
        Ok(PullRequest {
            heads: heads.into_iter().collect(),
            run: progress.run,
            change: progress.change,
        })
    }

    /// Stores the response to [`Self::pull_request`].
    pub(crate) async fn store_pulled(
        &self,
        response: PullResponse,
        progress: &mut Progress,
    ) -> Result<(), HistoryError> {
        let (run, change) = (response.run, response.change);
        if !(response.blocks.is_empty() && response.heads.is_empty() && response.facts.is_empty()) {
            let copied = Change {
                copied: Some((progress.own_run, response)),
                ..Change::default()
            };
            self.store(copied).await?;
        }
        (progress.run, progress.change) = (run, change);
        Ok(())
    }
}
