//! Rows of the network table. The first one raises the format version.

use redb::{ReadOnlyTable, ReadTransaction, WriteTransaction};

use super::tables::{self, NETWORK};
use crate::state::format;

/// The key of the cluster's row. The other keys are SnIDs.
pub(crate) const CLUSTER_ROW: u32 = 0;

/// Stores or deletes a row. Releases without this table refuse the file from then on.
pub(crate) fn put_row(
    to: &WriteTransaction,
    key: u32,
    value: Option<&[u8]>,
) -> Result<(), redb::Error> {
    let mut table = to.open_table(NETWORK)?;
    match value {
        Some(value) => table.insert(key, value)?,
        None => table.remove(key)?,
    };
    tables::raise_format(to, format::NETWORK)
}

/// The table, if it exists.
pub(crate) fn table(
    from: &ReadTransaction,
) -> Result<Option<ReadOnlyTable<u32, &'static [u8]>>, redb::Error> {
    match from.open_table(NETWORK) {
        Ok(table) => Ok(Some(table)),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
