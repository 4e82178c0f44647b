//! Sums up stored flows. One thread reads the blocks, and two others sum up the rows in tables of bounded size.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::mpsc;

use dsi_api::v1::{Flow, FlowLoss};
use hashbrown::HashMap;
use redb::Error;

use super::block::{Lane, Loss};
use super::file::{Block, Snapshot};
use super::filter::Filter;
use super::row::{Key, Row, Sum};

/// The most flows in a response, which is then under 8 MiB.
const MAX_FLOWS: usize = 50_000;

/// A table takes so many sums from any node. Beyond that it takes as many again, but only from nodes that have less than an
/// equal share, so that a scan of one node does not hide the flows of the others.
const SUMS: usize = 114_000;

const WORKERS: usize = 2;

/// Rows that are handed to a worker at once, and how many such parcels may wait.
const PARCEL: u32 = 4096;
const PARCELS: usize = 8;

/// Which flows to sum up, and how.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    /// The most flows to return; 0 for the maximum.
    pub(crate) limit: usize,
    pub(crate) merge_nodes: bool,
    pub(crate) merge_addresses: bool,
}

/// The sums of one worker.
#[derive(Default)]
struct Sums {
    /// By key and counting node: the sum, and the number of rows in it.
    table: HashMap<(Key, u32), (Sum, u64)>,
    /// How many sums each node has started.
    started: HashMap<u32, usize>,
    /// Rows that match.
    matched: u64,
}

impl Sums {
    fn add(&mut self, query: &Query, block: &Block) {
        let node = block.header.node;
        let share = SUMS / self.started.len().max(1);
        let started = self.started.entry(node).or_default();
        let mut rows = block.payload();
        while let Some(mut row) = Row::read(&mut rows) {
            if !query.filter.matches_row(&row) {
                continue;
            }
            self.matched += 1;
            if query.merge_nodes {
                row.key.clear_nodes();
            }
            if query.merge_addresses {
                row.key.clear_address();
            }
            let key = (row.key, if query.merge_nodes { 0 } else { node });
            if let Some((sum, rows)) = self.table.get_mut(&key) {
                sum.add(&row.sum);
                *rows += 1;
            } else if self.table.len() < if *started < share { 2 * SUMS } else { SUMS } {
                self.table.insert(key, (row.sum, 1));
                *started += 1;
            }
        }
    }
}

impl Snapshot {
    /// The sums with the highest counts, and the number of matching rows that are in none of them.
    pub(super) fn flows(&self, query: &Query) -> Result<(Vec<Flow>, u64), Error> {
        let (mut sums, mut omitted) = (Vec::new(), 0);
        for worker in self.scan(query)? {
            omitted += worker.matched;
            sums.extend(worker.table);
        }
        // Workers have different nodes, so only sums over nodes occur twice.
        if query.merge_nodes {
            sums.sort_unstable_by_key(|(key, _)| *key);
            sums.dedup_by(|(key, (sum, rows)), (kept_key, (kept, kept_rows))| {
                if key == kept_key {
                    kept.add(sum);
                    *kept_rows += *rows;
                }
                key == kept_key
            });
        }
        let limit = match query.limit {
            0 => MAX_FLOWS,
            limit => limit.min(MAX_FLOWS),
        };
        let rank = |(key, (sum, _)): &((Key, u32), (Sum, u64))| (Reverse(sum.count), *key);
        if sums.len() > limit {
            sums.select_nth_unstable_by_key(limit, rank);
            sums.truncate(limit);
        }
        sums.sort_unstable_by_key(rank);
        omitted -= sums.iter().map(|(_, (_, rows))| rows).sum::<u64>();
        let flows = sums.into_iter();
        let flows = flows.map(|((key, node), (sum, _))| Row { key, sum }.flow(node));
        Ok((flows.collect(), omitted))
    }

    fn scan(&self, query: &Query) -> Result<Vec<Sums>, Error> {
        std::thread::scope(|scope| {
            let (mut queues, mut workers) = (Vec::new(), Vec::new());
            for _ in 0..WORKERS {
                let (queue, parcels) = mpsc::sync_channel::<Vec<Block>>(PARCELS);
                queues.push((queue, Vec::new(), 0));
                workers.push(scope.spawn(move || {
                    let mut sums = Sums::default();
                    for block in parcels.into_iter().flatten() {
                        sums.add(query, &block);
                    }
                    sums
                }));
            }
            self.visit(Lane::Flows, query.filter.since_ms, |block| {
                let (queue, parcel, rows) = &mut queues[block.header.node as usize % WORKERS];
                // A small block keeps a whole page in memory.
                *rows += block.header.records.max(PARCEL / 64);
                parcel.push(block);
                if *rows < PARCEL {
                    return true;
                }
                *rows = 0;
                queue.send(std::mem::take(parcel)).is_ok()
            })?;
            for (queue, parcel, _) in queues {
                // A worker that is gone has panicked, which joining it reports.
                let _ = queue.send(parcel);
            }
            let joined = workers.into_iter().map(|worker| worker.join());
            Ok(joined
                .map(|sums| sums.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect())
        })
    }

    /// The losses that were reported in a period, by node. `count` selects what to count of each.
    pub(super) fn losses(
        &self,
        (since_ms, until_ms): (i64, i64),
        count: impl Fn(Loss) -> u64,
    ) -> Result<Vec<FlowLoss>, Error> {
        let mut by_node = BTreeMap::<u32, u64>::new();
        self.visit(Lane::Losses, since_ms, |block| {
            let lost = Loss::read(block.payload()).map_or(0, &count);
            if lost > 0 && block.header.stored_ms <= until_ms {
                let sum = by_node.entry(block.header.node).or_default();
                *sum = sum.saturating_add(lost);
            }
            true
        })?;
        let losses = by_node.into_iter();
        Ok(losses
            .map(|(snid, flows)| FlowLoss { snid, flows })
            .collect())
    }
}
