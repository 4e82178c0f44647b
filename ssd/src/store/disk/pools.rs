//! Applies a committed request about a pool.

use std::sync::atomic::Ordering;

use redb::{Durability, WriteTransaction};

use super::Disk;
use super::apply::persist;
use super::log::applied;
use super::policies::PolicyPayload;
use crate::error::StoreError;
use crate::state::pools::{PoolRequest, Row};
use crate::state::{Change, format};
use crate::store::log::types::{Answer, LogId};
use crate::store::schema::pools;
use crate::store::schema::tables::raise_format;

impl Disk {
    pub(super) fn apply_to_pools(
        &self,
        request: &PoolRequest,
        at: &LogId,
        durability: Durability,
    ) -> Result<Answer, StoreError> {
        let decided = self.state.read().decide_pools(request);
        self.write(durability, |transaction| {
            raise_format(transaction, format::POOLS)?;
            if let Ok(decided) = &decided {
                persist_all(transaction, decided)?;
            }
            applied(transaction, at)
        })?;
        self.format.fetch_max(format::POOLS, Ordering::Relaxed);
        Ok(Answer::Pools(decided.map(|(changes, rows)| {
            // A released SnID leaves the list of revoked nodes.
            let is_news =
                |it: &Change| it.concerns_managers() || matches!(it, Change::ReleaseSnId { .. });
            let concerns_managers = changes.iter().any(is_news);
            let mut state = self.state.write();
            changes.into_iter().for_each(|change| state.absorb(change));
            rows.into_iter().for_each(|row| state.absorb_row(row));
            drop(state);
            self.notify(concerns_managers);
        })))
    }
}

pub(super) fn persist_all(
    transaction: &WriteTransaction,
    (changes, rows): &(Vec<Change>, Vec<Row>),
) -> Result<(), redb::Error> {
    for change in changes {
        persist(transaction, change, &PolicyPayload::default())?;
    }
    rows.iter().try_for_each(|row| pools::put(transaction, row))
}
