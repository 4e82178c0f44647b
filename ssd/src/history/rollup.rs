//! Rollups: the sums of the flows in a span of a stream, which spare a query reading the span's blocks.
//!
//! They are kept in memory only. The writer builds them between commits, and drops one when it removes a block of its span.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::RwLock;
use redb::Error;

use super::block::{Lane, StreamId};
use super::file::{BlockKey, Snapshot};
use super::filter::Filter;
use super::row::{Key, Row, Sum};

/// The number of records in a span, which is the part of a stream that one rollup sums up. A block belongs to the span
/// of its first record.
pub(super) const SPAN: u64 = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// The newest span's rollup is extended once it lacks this many records.
const STEP: u64 = SPAN / 4;

/// A span of a stream with more than this many different flows gets no rollup, which would save little. This many fit a
/// hash table of `SPAN / 4` slots.
const MAX_SUMS: usize = SPAN as usize / 32 * 7;

/// The maximum number of sums in all rollups, which take 96 MiB. Older spans get no rollup.
const BUDGET: usize = (96 << 20) / size_of::<Entry>();

/// The sum of one node's flow records that have the same key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) row: Row,
    pub(super) node: u32,
    pub(super) records: u32,
}

#[derive(Debug)]
pub(super) struct Rollup {
    /// The rollup covers the span's blocks that start below this record number.
    pub(super) end: u64,
    pub(super) entries: Vec<Entry>,
    /// Two times: a query includes all of the rollup's records if it starts no later than the first, and ends no
    /// earlier than the second.
    period: (i64, i64),
}

impl Rollup {
    /// Whether the rollup can replace its blocks for this filter. Sums cannot be split by time.
    fn is_usable_for(&self, filter: &Filter) -> bool {
        filter.since_ms <= self.period.0 && filter.until_ms >= self.period.1
    }

    /// Builds a rollup by adding the blocks from `start` to `end` to the rollup `earlier`. Returns `None` if there are
    /// too many different flows.
    fn build(
        snapshot: &Snapshot,
        (stream, start): BlockKey,
        end: u64,
        earlier: Option<&Self>,
    ) -> Result<Option<Self>, Error> {
        let mut period = earlier.map_or((i64::MAX, i64::MIN), |earlier| earlier.period);
        let entries = earlier.iter().flat_map(|earlier| &earlier.entries);
        let mut sums: HashMap<(Key, u32), (Sum, u32)> = entries
            .map(|entry| ((entry.row.key, entry.node), (entry.row.sum, entry.records)))
            .collect();
        let numbers = earlier.map_or(start, |earlier| earlier.end)..end;
        let is_whole = snapshot.visit_part(stream, numbers, i64::MIN, &mut |block| {
            let mut rows = block.payload();
            while let Some(Row { key, sum }) = Row::read(&mut rows) {
                period.0 = period.0.min(sum.last_ms).min(block.header.stored_ms);
                period.1 = period.1.max(sum.first_ms);
                let key = (key, block.header.node);
                if let Some((total, records)) = sums.get_mut(&key) {
                    total.add(&sum);
                    *records += 1;
                } else if sums.len() < MAX_SUMS {
                    sums.insert(key, (sum, 1));
                } else {
                    return false;
                }
            }
            true
        })?;
        let entries = sums.into_iter().map(|((key, node), (sum, records))| Entry {
            row: Row { key, sum },
            node,
            records,
        });
        Ok(is_whole.then(|| Self {
            end,
            entries: entries.collect(),
            period,
        }))
    }
}

/// The rollups that one query uses, by stream and start of the span.
pub(super) type UsableRollups = BTreeMap<BlockKey, Arc<Rollup>>;

/// The rollups, by stream and start of the span. `None` marks a span that gets no rollup.
#[derive(Debug, Default)]
pub(super) struct Rollups(RwLock<BTreeMap<BlockKey, Option<Arc<Rollup>>>>);

impl Rollups {
    /// The rollups that a query with this filter can use.
    pub(super) fn usable_for(&self, filter: &Filter) -> UsableRollups {
        let spans = self.0.read();
        let built = spans.iter();
        let built = built.filter_map(|(span, rollup)| Some((*span, rollup.clone()?)));
        built
            .filter(|(_, rollup)| rollup.is_usable_for(filter))
            .collect()
    }

    /// Drops the rollup that covers this block.
    pub(super) fn invalidate(&self, (stream, first): BlockKey) {
        self.0.write().remove(&(stream, first - first % SPAN));
    }

    /// Builds or extends the newest rollup that is due. Returns whether there was one.
    pub(super) fn advance(&self, snapshot: &Snapshot) -> Result<bool, Error> {
        for stream in snapshot.streams(Lane::Flows) {
            if self.advance_stream(snapshot, stream)? {
                self.trim();
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn advance_stream(&self, snapshot: &Snapshot, stream: StreamId) -> Result<bool, Error> {
        let head = snapshot.heads[&stream];
        let mut below = head;
        while let Some(last) = snapshot.last_block_below(stream, below)? {
            let start = last - last % SPAN;
            let end = head.min(start.saturating_add(SPAN));
            below = start;
            let earlier = match self.0.read().get(&(stream, start)) {
                Some(None) => continue,
                known => known.cloned().flatten(),
            };
            let missing = end - earlier.as_ref().map_or(start, |earlier| earlier.end);
            if missing >= STEP || (missing > 0 && end < head) {
                let built = Rollup::build(snapshot, (stream, start), end, earlier.as_deref())?;
                self.0.write().insert((stream, start), built.map(Arc::new));
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Keeps the newest rollups that fit the memory budget.
    fn trim(&self) {
        let mut used = 0;
        for rollup in self.0.write().values_mut().rev() {
            used += rollup.as_ref().map_or(0, |rollup| rollup.entries.len());
            if used > BUDGET {
                *rollup = None;
            }
        }
    }
}
