//! Reads the records of all of the history's streams in the order in which they were stored, for export.

use std::fmt;

use dsi_api::v1::{AuditEvent, HistoryRecord, history_record::Body};
use redb::Error;
use serde::{Deserialize, Serialize};

use super::block::{self, Lane, StreamId};
use super::file::{Heads, Snapshot};

/// How far a reader has read the history. The default is before the oldest record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position(Heads);

/// Identifies a record in the cluster: by its block's digest and its index there, so that two leaders' copies of a batch
/// agree, or else by its stream and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId(u64, u64);

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.0, self.1)
    }
}

/// The result of one read of the history.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The records, oldest first.
    pub records: Vec<(RecordId, HistoryRecord)>,
    /// Where the next read starts.
    pub next: Position,
    /// The number of records before the position `next` that expired before they were read.
    pub lost: u64,
}

impl Page {
    /// Counts the unread records of a stream below `number` as lost, and returns the next number to read.
    fn skip_to(&mut self, stream: StreamId, number: u64) -> u64 {
        let next = self.next.0.entry(stream).or_default();
        self.lost += number.saturating_sub(*next);
        *next = number.max(*next);
        *next
    }
}

impl Snapshot {
    /// Up to `max` records of these kinds, from `position` on.
    pub(super) fn page(
        &self,
        lanes: &[Lane],
        position: &Position,
        max: usize,
        now_ms: i64,
    ) -> Result<Page, Error> {
        let mut page = Page {
            next: position.clone(),
            ..Page::default()
        };
        // Keep the position in an unknown stream unless the stream is old enough to have been deleted: the stream may
        // not have been copied yet.
        (page.next.0).retain(|stream, _| {
            self.heads.contains_key(stream) || !block::is_retired(*stream, now_ms)
        });

        // The next block of each stream that has one, and the blocks after it.
        let mut fronts = Vec::new();
        for (&stream, &head) in &self.heads {
            let from = position.0.get(&stream).copied().unwrap_or(0);
            if from < head && lanes.contains(&Lane::of(stream)) {
                let mut rest = self.blocks_from(stream, from)?;
                match rest.next().transpose()? {
                    Some(block) => fronts.push((stream, block, rest)),
                    None => _ = page.skip_to(stream, head),
                }
            }
        }
        while page.records.len() < max
            && let Some(oldest) = (0..fronts.len()).min_by_key(|at| fronts[*at].1.header.stored_ms)
        {
            let (stream, block, mut rest) = fronts.remove(oldest);
            let from = page.skip_to(stream, block.first);
            // Duplicate blocks are read too: servers differ in which copy they mark as the duplicate, and they share
            // the export positions.
            let records = block::records(Lane::of(stream), block.header.node, block.payload());
            for (number, body) in (block.first..block.end()).zip(records) {
                if number < from || body.is_none() {
                    continue;
                }
                if page.records.len() == max {
                    page.next.0.insert(stream, number);
                    return Ok(page);
                }
                let id = match block.header.origin.digest {
                    0 => RecordId(stream, number),
                    digest => RecordId(digest, number - block.first),
                };
                page.records.push((id, HistoryRecord { body }));
            }
            page.next.0.insert(stream, block.end());
            match rest.next().transpose()? {
                Some(block) => fronts.insert(oldest, (stream, block, rest)),
                None => _ = page.skip_to(stream, self.heads[&stream]),
            }
        }
        Ok(page)
    }

    /// The newest event with this ID.
    pub(super) fn event(&self, id: &str) -> Result<Option<AuditEvent>, Error> {
        // The IDs of a node's events start with its SnID.
        let node: Option<u32> = id.split('-').next().and_then(|snid| snid.parse().ok());
        let mut found = None;
        self.visit(Lane::Events, i64::MIN, |block| {
            if node.is_none_or(|node| [0, node].contains(&block.header.node)) {
                let mut records = block::records(Lane::Events, 0, block.payload());
                found = records.find_map(|body| match body {
                    Some(Body::Event(event)) if event.id == id => Some(*event),
                    _ => None,
                });
            }
            found.is_none()
        })?;
        Ok(found)
    }
}
