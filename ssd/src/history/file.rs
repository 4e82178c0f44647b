//! The history's database file: its tables, how it is opened, and snapshots for reading.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use redb::backends::FileBackend;
use redb::{
    Database, Error, OwnedAccessGuard, ReadOnlyTable, ReadTransaction, ReadableTable, StorageError,
    TableDefinition,
};

use super::block::{HEADER, Header, Lane, StreamId};

/// The size of redb's cache for the history. Scans are served from the kernel's page cache.
const CACHE: usize = 32 << 20;

/// The key of a history block: its stream, and the number of its first record.
pub(super) type BlockKey = (StreamId, u64);

/// The index key of a history block: its kind of record, the time and hash of the batch that it came from, and its
/// block key.
pub(super) type IndexKey = (u8, i64, u64, StreamId, u64);

/// The table with the number of each stream's next record. Lower numbers are stored or have expired.
pub(super) type Heads = BTreeMap<StreamId, u64>;

pub(super) const BLOCKS: TableDefinition<'_, BlockKey, &[u8]> = TableDefinition::new("blocks");

/// The table with each block's node and the room that the block takes. It finds batches that are already stored, and a
/// node's oldest blocks.
pub(super) const INDEX: TableDefinition<'_, IndexKey, (u32, u32)> = TableDefinition::new("index");

pub(super) const HEADS: TableDefinition<'_, StreamId, u64> = TableDefinition::new("heads");

/// The table with the version and value of each fact.
pub(super) const FACTS: TableDefinition<'_, &[u8], (i64, &[u8])> = TableDefinition::new("facts");

pub(super) fn index_key((stream, first): BlockKey, header: &Header) -> IndexKey {
    let (lane, origin) = (Lane::of(stream) as u8, header.origin);
    (lane, origin.unix_ms, origin.digest, stream, first)
}

/// Opens or creates the history's file, and verifies its checksums.
pub(super) fn open(path: &Path) -> Result<Database, Error> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).mode(0o600);
    let file = options.open(path)?;
    let is_new = file.metadata()?.len() == 0;
    let mut database = Database::builder()
        .set_cache_size(CACHE)
        .create_with_backend(FileBackend::new(file))?;
    if !is_new && !database.check_integrity()? {
        tracing::warn!(path = %path.display(), "the history was damaged and has been repaired");
    }
    let transaction = database.begin_write()?;
    transaction.open_table(BLOCKS)?;
    transaction.open_table(INDEX)?;
    transaction.open_table(HEADS)?;
    transaction.open_table(FACTS)?;
    transaction.commit()?;
    Ok(database)
}

/// Turns a panic into an error: redb panics on some kinds of damage.
pub(super) fn guarded<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(Error::Corrupted("the database is unreadable".to_owned())))
}

/// Whether an error will last until the history's file is replaced, unlike a full disk.
pub(super) fn is_damage(error: &Error) -> bool {
    match error {
        Error::Io(error) => {
            let unusable = [ErrorKind::PermissionDenied, ErrorKind::IsADirectory];
            error.raw_os_error().is_none() || unusable.contains(&error.kind())
        }
        Error::DatabaseAlreadyOpen | Error::DatabaseClosed | Error::PreviousIo => false,
        _ => true,
    }
}

pub(super) fn heads(table: &impl ReadableTable<StreamId, u64>) -> Result<Heads, Error> {
    let heads = table.iter()?;
    heads
        .map(|entry| Ok(entry.map(|(stream, head)| (stream.value(), head.value()))?))
        .collect()
}

pub(super) fn header(block: &[u8]) -> Result<Header, Error> {
    Header::read(block).ok_or_else(|| Error::Corrupted("a block has an invalid header".to_owned()))
}

/// A block of records as it is stored in the history.
pub(super) struct Block {
    pub(super) first: u64,
    pub(super) header: Header,
    data: OwnedAccessGuard<&'static [u8]>,
}

type Entry = (OwnedAccessGuard<BlockKey>, OwnedAccessGuard<&'static [u8]>);

impl Block {
    fn new(entry: Result<Entry, StorageError>) -> Result<Self, Error> {
        let (key, data) = entry?;
        Ok(Self {
            first: key.value().1,
            header: header(data.value())?,
            data,
        })
    }

    /// The number that follows the block's last record.
    pub(super) fn end(&self) -> u64 {
        self.first + u64::from(self.header.records)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.data.value()
    }

    pub(super) fn payload(&self) -> &[u8] {
        &self.bytes()[HEADER..]
    }
}

/// A consistent, read-only view of the history's blocks.
pub(super) struct Snapshot {
    pub(super) heads: Heads,
    blocks: ReadOnlyTable<BlockKey, &'static [u8]>,
}

impl Snapshot {
    pub(super) fn new(transaction: &ReadTransaction) -> Result<Self, Error> {
        Ok(Self {
            heads: heads(&transaction.open_table(HEADS)?)?,
            blocks: transaction.open_table(BLOCKS)?,
        })
    }

    /// The blocks of a stream that hold records from `number` on, oldest first.
    pub(super) fn blocks_from(
        &self,
        stream: StreamId,
        number: u64,
    ) -> Result<impl Iterator<Item = Result<Block, Error>> + use<>, Error> {
        let before = self
            .blocks
            .range_owned((stream, 0)..(stream, number))?
            .next_back();
        let before = before.map(Block::new).transpose()?;
        let rest = self
            .blocks
            .range_owned((stream, number)..=(stream, u64::MAX))?;
        let begun = before.filter(|block| block.end() > number);
        Ok(begun.map(Ok).into_iter().chain(rest.map(Block::new)))
    }

    /// Visits the blocks of one kind of record that were stored from `since_ms` on, newest first and without
    /// duplicates, while `visit` returns true.
    pub(super) fn visit(
        &self,
        lane: Lane,
        since_ms: i64,
        mut visit: impl FnMut(Block) -> bool,
    ) -> Result<(), Error> {
        for stream in self.streams(lane) {
            if !self.visit_part(stream, 0..u64::MAX, since_ms, &mut visit)? {
                break;
            }
        }
        Ok(())
    }

    /// Like [`Self::visit`], for the blocks of a stream that start within `numbers`. Returns false if `visit` did.
    pub(super) fn visit_part(
        &self,
        stream: StreamId,
        numbers: Range<u64>,
        since_ms: i64,
        visit: &mut impl FnMut(Block) -> bool,
    ) -> Result<bool, Error> {
        let keys = (stream, numbers.start)..(stream, numbers.end);
        for entry in self.blocks.range_owned(keys)?.rev() {
            let block = Block::new(entry)?;
            if block.header.stored_ms < since_ms {
                break;
            }
            if !block.header.duplicate && !visit(block) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The streams of one kind of record, newest first.
    pub(super) fn streams(&self, lane: Lane) -> impl Iterator<Item = StreamId> {
        let streams = self.heads.keys().rev().copied();
        streams.filter(move |stream| Lane::of(*stream) == lane)
    }

    /// The highest record number below `number` at which a block of the stream starts.
    pub(super) fn last_block_below(
        &self,
        stream: StreamId,
        number: u64,
    ) -> Result<Option<u64>, Error> {
        let mut blocks = self.blocks.range((stream, 0)..(stream, number))?;
        let last = blocks.next_back().transpose()?;
        Ok(last.map(|(key, _)| key.value().1))
    }
}
