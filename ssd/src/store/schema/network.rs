//! Rows of the network table. Storing the first row raises the format version.

use redb::WriteTransaction;

use super::tables::{self, NETWORK};
use crate::state::format;

/// The key of the cluster-wide row in the network table. The other rows' keys are the nodes' SnIDs.
pub(crate) const CLUSTER_ROW: u32 = 0;

/// Stores or deletes a row of the network table. Releases without this table refuse the database file from then on.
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
