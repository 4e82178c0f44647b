//! Sums up stored flows. One thread reads the blocks that no rollup covers, and two others sum up the rows in tables of bounded size.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use dsi_api::v1::{Flow, FlowLoss};
use dsp_schema::policy::Scope;
use hashbrown::HashMap;
use redb::Error;

use super::block::{Lane, Loss};
use super::file::{Block, Snapshot};
use super::filter::Filter;
use super::rollup::{Entry, Rollup, UsableRollups};
use super::row::{Key, Row, Sum};

/// The most flows in a response, which is then under 8 MiB.
const MAX_FLOWS: usize = 50_000;

/// A query worker's table takes this many sums of flows from any node. Beyond that it takes as many again, but only
/// from nodes that have less than an equal share, so that a scan of one node does not hide the flows of the others.
const SUMS: usize = 114_000;

const WORKERS: usize = 2;

/// The number of flow rows that are handed to a query worker at once, and how many such parcels may wait.
const PARCEL: u32 = 4096;
const PARCELS: usize = 8;

/// What a limited administrator may see.
pub(crate) trait Scopes: std::fmt::Debug + Send + Sync {
    /// The scope under a policy version. This call blocks the thread.
    fn scope_blocking(&self, version: u64) -> Arc<Scope>;
}

/// Which flows to sum up, and how.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    /// The most flows to return; 0 for the maximum.
    pub(crate) limit: usize,
    pub(crate) merge_nodes: bool,
    pub(crate) merge_addresses: bool,
    /// The zones that the caller is limited to.
    pub(crate) zones: Option<Arc<dyn Scopes>>,
}

/// The sums of flows that one worker thread of a query has computed.
#[derive(Default)]
struct Sums {
    /// For each flow key and the node that counted it: the sum, and the number of rows in that sum.
    table: HashMap<(Key, u32), (Sum, u64)>,
    /// How many sums in this worker's table belong to each node.
    started: HashMap<u32, usize>,
    /// The number of rows that match the filter.
    matched: u64,
    /// The caller's scope under each policy version so far.
    scopes: HashMap<u64, Arc<Scope>>,
}

impl Sums {
    fn add(
        &mut self,
        query: &Query,
        Entry {
            mut row,
            node,
            records,
        }: Entry,
    ) {
        if let Some(limit) = &query.zones {
            let scope = self.scopes.entry(row.key.policy_version());
            let scope = scope.or_insert_with_key(|version| limit.scope_blocking(*version));
            let Some(key) = row.key.redact(scope) else {
                return;
            };
            row.key = key;
        }
        if !query.filter.matches_row(&row) {
            return;
        }
        let records = u64::from(records);
        self.matched += records;
        if query.merge_nodes {
            row.key.clear_nodes();
        }
        if query.merge_addresses {
            row.key.clear_address();
        }
        let key = (row.key, if query.merge_nodes { 0 } else { node });
        if let Some((sum, rows)) = self.table.get_mut(&key) {
            sum.add(&row.sum);
            *rows += records;
            return;
        }
        let share = SUMS / self.started.len().max(1);
        let started = self.started.entry(node).or_default();
        if self.table.len() < if *started < share { 2 * SUMS } else { SUMS } {
            self.table.insert(key, (row.sum, records));
            *started += 1;
        }
    }

    /// Adds the flows in a parcel of blocks, or in this worker's share of a rollup, to the worker's sums.
    fn work(&mut self, query: &Query, worker: usize, work: Work<'_>) {
        match work {
            Work::Blocks(blocks) => {
                for block in blocks {
                    let (node, records, mut rows) = (block.header.node, 1, block.payload());
                    while let Some(row) = Row::read(&mut rows) {
                        self.add(query, Entry { row, node, records });
                    }
                }
            }
            Work::Rollup(rollup) => {
                let entries = rollup.entries.iter();
                for entry in entries.filter(|entry| worker_of(entry.node) == worker) {
                    self.add(query, *entry);
                }
            }
        }
    }
}

enum Work<'a> {
    Blocks(Vec<Block>),
    Rollup(&'a Rollup),
}

fn worker_of(node: u32) -> usize {
    node as usize % WORKERS
}

/// The queue to a query's worker thread. A closed queue means that the worker has panicked, which joining it reports.
struct Queue<'a> {
    sender: mpsc::SyncSender<Work<'a>>,
    parcel: Vec<Block>,
    rows: u32,
}

impl Queue<'_> {
    fn push(&mut self, block: Block) -> bool {
        // Give each block a minimum weight in its parcel, because even a small one keeps a whole page in memory.
        self.rows += block.header.records.max(PARCEL / 64);
        self.parcel.push(block);
        self.rows < PARCEL || self.flush()
    }

    fn flush(&mut self) -> bool {
        self.rows = 0;
        let parcel = std::mem::take(&mut self.parcel);
        self.sender.send(Work::Blocks(parcel)).is_ok()
    }
}

impl Snapshot {
    /// The sums of flows with the highest counts, and the number of matching rows that are in none of them.
    pub(super) fn flows(
        &self,
        query: &Query,
        rollups: &UsableRollups,
    ) -> Result<(Vec<Flow>, u64), Error> {
        let (mut sums, mut omitted) = (Vec::new(), 0);
        for worker in self.scan(query, rollups)? {
            omitted += worker.matched;
            sums.extend(worker.table);
        }
        // Each worker sums up different nodes, so two workers have the same key only if the query merges nodes.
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

    fn scan(&self, query: &Query, rollups: &UsableRollups) -> Result<Vec<Sums>, Error> {
        std::thread::scope(|scope| {
            let (mut queues, mut workers) = (Vec::new(), Vec::new());
            for worker in 0..WORKERS {
                let (sender, works) = mpsc::sync_channel(PARCELS);
                let (parcel, rows) = (Vec::new(), 0);
                queues.push(Queue {
                    sender,
                    parcel,
                    rows,
                });
                workers.push(scope.spawn(move || {
                    let mut sums = Sums::default();
                    for work in works {
                        sums.work(query, worker, work);
                    }
                    sums
                }));
            }
            let read = |queues: &mut [Queue<'_>], stream, numbers| {
                self.visit_part(stream, numbers, query.filter.since_ms, &mut |block| {
                    queues[worker_of(block.header.node)].push(block)
                })?;
                queues.iter_mut().for_each(|queue| _ = queue.flush());
                Ok::<_, Error>(())
            };
            for stream in self.streams(Lane::Flows) {
                let mut below = u64::MAX;
                for (&(_, start), rollup) in rollups.range((stream, 0)..(stream, below)).rev() {
                    read(&mut queues, stream, rollup.end..below)?;
                    for queue in &queues {
                        let _ = queue.sender.send(Work::Rollup(rollup));
                    }
                    below = start;
                }
                read(&mut queues, stream, 0..below)?;
            }
            drop(queues);
            let joined = workers.into_iter().map(|worker| worker.join());
            Ok(joined
                .map(|sums| sums.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect())
        })
    }

    /// The losses of records that nodes reported in a period, by node. `count` selects what to count of each.
    pub(super) fn losses(
        &self,
        (since_ms, until_ms): (i64, i64),
        count: impl Fn(Loss) -> u64,
    ) -> Result<Vec<FlowLoss>, Error> {
        let mut by_node = BTreeMap::<u32, u64>::new();
        self.visit(Lane::Losses, since_ms, |block| {
            let loss = Loss::read(block.payload()).unwrap_or_default();
            let lost = count(loss);
            let has_begun =
                block.header.stored_ms <= until_ms || (1..=until_ms).contains(&loss.since_ms);
            if lost > 0 && has_begun {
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
