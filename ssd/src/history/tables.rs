//! Changes to the history's tables within one transaction: appending, copying and expiring.

use std::collections::BTreeMap;

use dsi_api::peers::{HistoryBlock, HistoryFact};
use parking_lot::RwLock;
use redb::{Error, ReadableTable, Table, WriteTransaction};

use super::block::{self, Header, Lane, NewBlock, Origin, StreamId};
use super::facts::{Facts, Kind};
use super::file::{self, BLOCKS, BlockKey, FACTS, HEADS, Heads, INDEX, IndexKey};
use super::rollup::Rollups;

/// The room that the blocks of one kind of record take in the history.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) total: u64,
    by_node: BTreeMap<u32, u64>,
}

impl Usage {
    /// Loads from the history's index how much room each kind of record takes.
    pub(super) fn load(
        index: &impl ReadableTable<IndexKey, (u32, u32)>,
    ) -> Result<[Self; 4], Error> {
        let mut all = <[Self; 4]>::default();
        for entry in index.iter()? {
            let (key, value) = entry?;
            all[Lane::of(key.value().3) as usize].add(value.value());
        }
        Ok(all)
    }

    fn add(&mut self, (node, cost): (u32, u32)) {
        self.total += u64::from(cost);
        *self.by_node.entry(node).or_default() += u64::from(cost);
    }

    fn remove(&mut self, (node, cost): (u32, u32)) {
        self.total -= u64::from(cost);
        *self.by_node.entry(node).or_default() -= u64::from(cost);
    }

    /// How many bytes each node must give up for the blocks of all nodes to fit into `room`. The nodes that use the
    /// most are all cut to the same size.
    fn excess(&self, mut room: u64) -> BTreeMap<u32, u64> {
        let mut nodes: Vec<_> = self.by_node.iter().collect();
        nodes.sort_unstable_by_key(|(_, used)| **used);
        let mut excess = BTreeMap::new();
        for (index, &(&node, &used)) in nodes.iter().enumerate() {
            let level = room / (nodes.len() - index) as u64;
            room -= used.min(level);
            if used > level {
                excess.insert(node, used - level);
            }
        }
        excess
    }
}

/// The open tables of a transaction, with what mirrors them in memory. If the transaction fails, the mirrors must be
/// loaded again.
pub(super) struct Tables<'a> {
    blocks: Table<'a, BlockKey, &'static [u8]>,
    index: Table<'a, IndexKey, (u32, u32)>,
    heads: Table<'a, StreamId, u64>,
    stored_facts: Table<'a, &'static [u8], (i64, &'static [u8])>,
    usage: &'a mut [Usage; 4],
    facts: &'a RwLock<Facts>,
    rollups: &'a Rollups,
    /// Whether there is anything to commit.
    pub(super) changed: bool,
    /// The number of records that were removed for lack of room.
    pub(super) evicted: u64,
}

impl<'a> Tables<'a> {
    pub(super) fn open(
        transaction: &'a WriteTransaction,
        usage: &'a mut [Usage; 4],
        facts: &'a RwLock<Facts>,
        rollups: &'a Rollups,
    ) -> Result<Self, Error> {
        Ok(Self {
            blocks: transaction.open_table(BLOCKS)?,
            index: transaction.open_table(INDEX)?,
            heads: transaction.open_table(HEADS)?,
            stored_facts: transaction.open_table(FACTS)?,
            usage,
            facts,
            rollups,
            changed: false,
            evicted: 0,
        })
    }

    pub(super) fn head(&self, stream: StreamId) -> Result<u64, Error> {
        Ok(self.heads.get(stream)?.map_or(0, |head| head.value()))
    }

    /// Raises the number of a stream's next record to `head`, if it is lower.
    pub(super) fn advance(&mut self, stream: StreamId, head: u64) -> Result<(), Error> {
        if head > self.head(stream)? {
            self.heads.insert(stream, head)?;
            self.changed = true;
        }
        Ok(())
    }

    fn contains(&self, lane: Lane, Origin { unix_ms, digest }: Origin) -> Result<bool, Error> {
        let key = |place| (lane as u8, unix_ms, digest, place, place);
        Ok(digest != 0 && self.index.range(key(0)..=key(u64::MAX))?.next().is_some())
    }

    fn insert(&mut self, key: BlockKey, header: &Header, bytes: &mut [u8]) -> Result<(), Error> {
        header.write(bytes);
        self.blocks.insert(key, &*bytes)?;
        let entry = (header.node, block::cost(bytes.len()));
        self.index.insert(file::index_key(key, header), entry)?;
        self.usage[Lane::of(key.0) as usize].add(entry);
        self.advance(key.0, key.1.saturating_add(header.records.into()))
    }

    /// Appends a block to one of this server's streams. Returns false if its records are already stored.
    pub(super) fn append(&mut self, stream: StreamId, block: &mut NewBlock) -> Result<bool, Error> {
        if self.contains(block.lane, block.header.origin)? {
            return Ok(false);
        }
        let key = (stream, self.head(stream)?);
        self.insert(key, &block.header, &mut block.bytes)?;
        Ok(true)
    }

    /// Stores a block from another server, unless this server's copy of the stream is already past that block.
    pub(super) fn copy(&mut self, block: &mut HistoryBlock) -> Result<(), Error> {
        if let Some(mut header) = Header::read(&block.data)
            && header.records > 0
            && block.first >= self.head(block.stream)?
        {
            header.duplicate = self.contains(Lane::of(block.stream), header.origin)?;
            self.insert((block.stream, block.first), &header, &mut block.data)?;
        }
        Ok(())
    }

    /// Stores a fact, unless a newer one is known.
    pub(super) fn merge(&mut self, fact: &HistoryFact) -> Result<(), Error> {
        if self.facts.write().merge(fact) {
            let value = (fact.version, &*fact.value);
            self.stored_facts.insert(&*fact.key, value)?;
            self.changed = true;
        }
        Ok(())
    }

    /// Stores a fact with a version that is higher than that of the stored fact with the same key.
    pub(super) fn replace(&mut self, fact: &mut HistoryFact) -> Result<(), Error> {
        if let Some(known) = self.facts.read().get(&fact.key) {
            fact.version = fact.version.max(known.version.saturating_add(1));
        }
        self.merge(fact)
    }

    /// Removes blocks, and returns how many records they held.
    fn remove(&mut self, keys: Vec<BlockKey>) -> Result<u64, Error> {
        let (mut records, mut horizon) = (0, None);
        for key in keys {
            let Some(block) = self.blocks.remove(key)? else {
                continue;
            };
            let (header, lane) = (file::header(block.value())?, Lane::of(key.0));
            if let Some(entry) = self.index.remove(file::index_key(key, &header))? {
                self.usage[lane as usize].remove(entry.value());
            }
            if lane == Lane::Flows {
                self.rollups.invalidate(key);
                horizon = horizon.max(Some(header.stored_ms.saturating_add(1)));
            }
            records += u64::from(header.records);
            self.changed = true;
        }
        if let Some(horizon) = horizon {
            self.merge(&Kind::FlowHorizon.at(horizon))?;
        }
        Ok(records)
    }

    /// Brings each kind of record that exceeds its share of `limit` down to 95 % of that share, by removing the oldest
    /// blocks of the nodes that use the most.
    pub(super) fn evict(&mut self, limit: u64) -> Result<(), Error> {
        for lane in Lane::ALL {
            let (usage, share) = (&self.usage[lane as usize], lane.share(limit));
            if usage.total <= share {
                continue;
            }
            let mut excess = usage.excess(share - share / 20);
            let mut keys = Vec::new();
            let start = |lane| (lane, i64::MIN, 0, 0, 0);
            for entry in self.index.range(start(lane as u8)..start(lane as u8 + 1))? {
                let (key, value) = entry?;
                let ((_, _, _, stream, first), (node, cost)) = (key.value(), value.value());
                if let Some(left) = excess.remove(&node) {
                    keys.push((stream, first));
                    if left > u64::from(cost) {
                        excess.insert(node, left - u64::from(cost));
                    } else if excess.is_empty() {
                        break;
                    }
                }
            }
            self.evicted += self.remove(keys)?;
        }
        Ok(())
    }

    /// Removes the blocks that were stored before `oldest_ms`, empty retired streams, and excess facts.
    pub(super) fn expire(&mut self, oldest_ms: i64, now_ms: i64, own: &Heads) -> Result<(), Error> {
        let mut keys = Vec::new();
        for stream in file::heads(&self.heads)?.into_keys() {
            let mut is_empty = true;
            for entry in self.blocks.range((stream, 0)..=(stream, u64::MAX))? {
                let (key, block) = entry?;
                is_empty = false;
                if file::header(block.value())?.stored_ms >= oldest_ms {
                    break;
                }
                keys.push(key.value());
            }
            if is_empty && block::is_retired(stream, now_ms) && !own.contains_key(&stream) {
                self.heads.remove(stream)?;
                self.changed = true;
            }
        }
        self.remove(keys)?;

        let (mut keys, horizon) = self.facts.read().excess(oldest_ms);
        keys.extend(self.facts.read().excess_enforcement(now_ms));
        for key in keys {
            self.facts.write().remove(&key);
            self.stored_facts.remove(&*key)?;
            self.changed = true;
        }
        horizon.map_or(Ok(()), |horizon| self.merge(&horizon))
    }
}
