//! Reads the state and this server's Raft metadata in one transaction, and reports damaged records.

use std::path::Path;

use dsi_api::journal::Line;
use redb::{ReadTransaction, ReadableTable as _, TableDefinition};

use crate::error::StoreError;
use crate::state::State;
use crate::store::schema::records::{Damage, Records, record};
use crate::store::schema::tables::{
    FORMAT, GROUP, IDENTITIES, JOURNAL, META, NETWORK, NODES, POLICIES, RECEIPTS, SNIDS, TOKENS,
    optional,
};

pub(super) struct Reader<'a> {
    path: &'a Path,
    transaction: &'a ReadTransaction,
}

impl<'a> Reader<'a> {
    pub(super) fn new(path: &'a Path, transaction: &'a ReadTransaction) -> Self {
        Self { path, transaction }
    }

    pub(super) fn state(&self) -> Result<State, StoreError> {
        let mut records = Records::default();
        self.rows(|transaction| {
            for row in transaction.open_table(META)?.iter()? {
                let (key, value) = row?;
                let (key, value) = (key.value().to_owned(), value.value().to_vec());
                records.meta.insert(key, value);
            }
            for row in transaction.open_table(SNIDS)?.iter()? {
                records.snids.insert(row?.0.value());
            }
            for row in transaction.open_table(TOKENS)?.iter()? {
                let (key, value) = row?;
                let (key, value) = (key.value().to_owned(), value.value().to_vec());
                records.tokens.insert(key, value);
            }
            for row in transaction.open_table(NODES)?.iter()? {
                let (key, value) = row?;
                records.nodes.insert(key.value(), value.value().to_vec());
            }
            for row in transaction.open_table(POLICIES)?.iter()? {
                let (key, value) = row?;
                records.policies.insert(key.value(), value.value().to_vec());
            }
            if let Some(table) = optional(transaction, NETWORK)? {
                for row in table.iter()? {
                    let (key, value) = row?;
                    records.network.insert(key.value(), value.value().to_vec());
                }
            }
            if let Some(table) = optional(transaction, IDENTITIES)? {
                for row in table.iter()? {
                    let (key, value) = row?;
                    let (key, value) = (key.value(), value.value().to_vec());
                    records.identities.insert(key, value);
                }
            }
            if let Some(table) = optional(transaction, RECEIPTS)? {
                for row in table.iter()? {
                    let (key, value) = row?;
                    records.receipts.insert(key.value(), value.value().to_vec());
                }
            }
            if let Some((number, text)) = transaction.open_table(JOURNAL)?.last()? {
                records.journal = Some(Line::kept(number.value(), text.value()));
            }
            Ok(())
        })?;
        records.state().map_err(|damage| self.found(damage))
    }

    /// The format version of this server's store.
    pub(super) fn format(&self) -> Result<u32, StoreError> {
        let bytes = self.value(META, FORMAT)?;
        let bytes =
            bytes.ok_or_else(|| self.damaged("meta", FORMAT, "the record is missing".into()))?;
        record("meta", FORMAT, &bytes).map_err(|damage| self.found(damage))
    }

    pub(super) fn group(&self, key: &'static str) -> Result<Option<Vec<u8>>, StoreError> {
        self.value(GROUP, key)
    }

    fn value(
        &self,
        table: TableDefinition<'_, &'static str, &'static [u8]>,
        key: &'static str,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut found = None;
        self.rows(|transaction| {
            found = transaction
                .open_table(table)?
                .get(key)?
                .map(|value| value.value().to_vec());
            Ok(())
        })?;
        Ok(found)
    }

    fn rows(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), StoreError> {
        read(self.transaction).map_err(|source| StoreError::Database {
            path: self.path.to_owned(),
            source: Box::new(source),
        })
    }

    fn found(&self, damage: Damage) -> StoreError {
        let Damage { table, key, fault } = damage;
        self.damaged(table, &key, fault)
    }

    pub(super) fn damaged(&self, table: &'static str, key: &str, fault: String) -> StoreError {
        StoreError::Damaged {
            path: self.path.to_owned(),
            table,
            key: key.to_owned(),
            fault,
        }
    }
}
