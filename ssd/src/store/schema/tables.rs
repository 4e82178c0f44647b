//! The database's tables, the keys of this server's own rows, and the format version.

use redb::{Key, ReadOnlyTable, ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use serde::Serialize;

/// What there is one of: [`FORMAT`], and what [`crate::store::schema::records`] names.
pub const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// By SnID.
pub const NODES: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("nodes");
/// Of nodes that are to join, by name.
pub const TOKENS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("tokens");
/// SnIDs that were given out.
pub const SNIDS: TableDefinition<'_, u32, ()> = TableDefinition::new("snids");
/// By version, like the tables of their files.
pub const POLICIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policies");
/// What is enforced.
pub const IMAGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-images");
/// The XML.
pub const SOURCES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-sources");
/// Over the images.
pub const SIGNATURES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-signatures");
/// Beside these three or instead of them: what changes an earlier policy into it. The table is made with its first row.
pub const DELTAS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("policy-deltas");
/// The cluster's network under key 0, and the nodes' by SnID. The table is created with its first row.
pub const NETWORK: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("network");
/// The zones' identities and their holders. The table is created with its first row.
pub const IDENTITIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("identities");
/// The outcomes of recent requests, by number. The table is created with its first row.
pub const RECEIPTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("receipts");
/// The beginning of what a command brings that has not come yet.
pub const PARTS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("file-parts");
/// What administrators did, by number: [`crate::state::journal`].
pub const JOURNAL: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("journal");
/// This server's alone, and never sent: what it is in the group.
pub(crate) const GROUP: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("group");
/// This server's alone: the log, by index.
pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// The file's [format](crate::state::format).
pub const FORMAT: &str = "format";

/// The id of this server.
pub(crate) const OWN: &str = "own";
/// There if this server is an arbiter, and all that it keeps is sealed.
pub(crate) const ARBITER: &str = "arbiter";
/// Whom it has promised to follow.
pub(crate) const VOTE: &str = "vote";
/// The last entry that the state includes.
pub(crate) const APPLIED: &str = "applied";
/// The last entry that was deleted from the log, all before it being deleted as well.
pub(crate) const PURGED: &str = "purged";
/// Who belonged to the group at [`APPLIED`].
pub(crate) const MEMBERSHIP: &str = "membership";

/// Opens a table that is created with its first row.
pub(crate) fn optional<K: Key + 'static>(
    from: &ReadTransaction,
    table: TableDefinition<'_, K, &'static [u8]>,
) -> Result<Option<ReadOnlyTable<K, &'static [u8]>>, redb::Error> {
    match from.open_table(table) {
        Ok(table) => Ok(Some(table)),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn open_state_tables(transaction: &WriteTransaction) -> Result<(), redb::Error> {
    transaction.open_table(META)?;
    transaction.open_table(NODES)?;
    transaction.open_table(TOKENS)?;
    transaction.open_table(SNIDS)?;
    transaction.open_table(POLICIES)?;
    transaction.open_table(IMAGES)?;
    transaction.open_table(SOURCES)?;
    transaction.open_table(SIGNATURES)?;
    transaction.open_table(PARTS)?;
    transaction.open_table(JOURNAL)?;
    Ok(())
}

pub(crate) fn clear_state_tables(transaction: &WriteTransaction) -> Result<(), redb::Error> {
    transaction.delete_table(META)?;
    transaction.delete_table(NODES)?;
    transaction.delete_table(TOKENS)?;
    transaction.delete_table(SNIDS)?;
    transaction.delete_table(POLICIES)?;
    transaction.delete_table(IMAGES)?;
    transaction.delete_table(SOURCES)?;
    transaction.delete_table(SIGNATURES)?;
    transaction.delete_table(DELTAS)?;
    transaction.delete_table(NETWORK)?;
    transaction.delete_table(IDENTITIES)?;
    transaction.delete_table(RECEIPTS)?;
    transaction.delete_table(PARTS)?;
    transaction.delete_table(JOURNAL)?;
    open_state_tables(transaction)
}

pub(crate) fn put_format(transaction: &WriteTransaction, format: u32) -> Result<(), redb::Error> {
    let mut meta = transaction.open_table(META)?;
    meta.insert(FORMAT, json(&format).as_slice())?;
    Ok(())
}

/// The format of a store, from its table [`META`].
pub(crate) fn format_in(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Option<u32>, redb::Error> {
    let row = meta.get(FORMAT)?;
    Ok(row.and_then(|bytes| serde_json::from_slice(bytes.value()).ok()))
}

/// Sets the format, unless the file has a newer one.
pub(crate) fn raise_format(transaction: &WriteTransaction, format: u32) -> Result<(), redb::Error> {
    let current = format_in(&transaction.open_table(META)?)?;
    match current < Some(format) {
        true => put_format(transaction, format),
        false => Ok(()),
    }
}

/// As records are kept.
pub fn json<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have string keys and finite numbers only")
}
