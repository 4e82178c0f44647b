//! Rows of the identities table. Storing the first row raises the format version.

use std::sync::Arc;

use redb::WriteTransaction;

use super::records::{Damage, record};
use super::tables::{self, IDENTITIES, json};
use crate::state::format;
use crate::state::identities::Record;

/// The kinds of rows in the identities table. A row's key has the kind in its upper 32 bits, and the ScID or SnID in
/// its lower 32 bits.
const EPOCH: u64 = 0;
const ZONE: u64 = 1;
const HOLDER: u64 = 2;

/// Stores or deletes a record of the zones' identities.
pub(crate) fn put(to: &WriteTransaction, record: &Record) -> Result<(), redb::Error> {
    let (kind, id, value) = match record {
        Record::Epoch(epoch) => (EPOCH, 0, Some(json(epoch))),
        Record::Zone(scid, zone) => (ZONE, *scid, zone.as_deref().map(json)),
        Record::Holder(snid, holder) => (HOLDER, *snid, holder.as_deref().map(json)),
    };
    put_row(to, kind << 32 | u64::from(id), value.as_deref())
}

/// Stores or deletes a row of the identities table. Releases without this table refuse the database file from then on.
pub(crate) fn put_row(
    to: &WriteTransaction,
    key: u64,
    value: Option<&[u8]>,
) -> Result<(), redb::Error> {
    let mut table = to.open_table(IDENTITIES)?;
    match value {
        Some(value) => table.insert(key, value)?,
        None => table.remove(key)?,
    };
    tables::raise_format(to, format::IDENTITIES)
}

/// Decodes a row of the identities table.
pub(crate) fn read(key: u64, bytes: &[u8]) -> Result<Record, Damage> {
    let (table, id) = ("identities", key as u32);
    Ok(match key >> 32 {
        EPOCH => Record::Epoch(record(table, key, bytes)?),
        ZONE => Record::Zone(id, Some(Arc::new(record(table, key, bytes)?))),
        HOLDER => Record::Holder(id, Some(Arc::new(record(table, key, bytes)?))),
        _ => return Err(Damage::new(table, key, "unknown kind of record")),
    })
}
