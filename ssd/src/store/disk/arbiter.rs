//! What an arbiter's file holds instead of the state: the encrypted snapshot, as it was sent. Its log is stored like a
//! server's, but never applied.

use std::io::{BufReader, Seek as _};

use dsi_api::peers::InstallHead;
use openraft::EntryPayload;
use prost::Message as _;
use redb::{Durability, ReadableTable};

use super::{Disk, log};
use crate::error::StoreError;
use crate::store::log::types::{Answer, Entry, StateMeta};
use crate::store::log::wire::{self, WireError};
use crate::store::schema::tables::{GROUP, MEMBERSHIP};
use crate::store::snapshot::format::StateSnapshot;
use crate::store::snapshot::sealed::{STATE, SealedSnapshot, next_piece};

/// What it includes, as it was said by who has sent it.
const HEAD: &str = "sealed-state";

/// A log with so many entries more than the state includes is long: it is at most 64 MiB then.
const LONG: u64 = 1_000;

/// What the state includes that is kept, if there is one.
fn head_in(
    group: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Option<Result<StateMeta, WireError>>, redb::Error> {
    let meta = |head: &[u8]| wire::state_meta(InstallHead::decode(head)?);
    Ok(group.get(HEAD)?.map(|head| meta(head.value())))
}

/// What an arbiter does where a server applies and reads.
impl Disk {
    /// Notes what the group has agreed on. What it says is not for this server.
    pub(super) fn pass(&self, entries: &[Entry]) -> Result<Vec<Answer>, StoreError> {
        self.write(Durability::Immediate, |transaction| {
            for entry in entries {
                if let EntryPayload::Membership(membership) = &entry.payload {
                    log::put_membership(transaction, &entry.log_id, membership)?;
                }
            }
            match entries.last() {
                Some(last) => log::applied(transaction, &last.log_id),
                None => Ok(()),
            }
        })?;
        Ok(vec![Answer::None; entries.len()])
    }

    /// Keeps a state in place of the one before. With `follow`, this server lacks the entries up to it, and goes on from there.
    pub(crate) fn keep_state(
        &self,
        meta: &StateMeta,
        image: StateSnapshot,
        follow: bool,
    ) -> Result<(), StoreError> {
        let (StateSnapshot::Sealed(SealedSnapshot::Received(mut file)), Some(upto)) =
            (image, &meta.last_log_id)
        else {
            let fault = "not a snapshot received from another server";
            return Err(self.damaged("group", HEAD, fault));
        };
        self.write(Durability::Immediate, |transaction| {
            // The log before a newer one may be gone.
            let kept = head_in(&transaction.open_table(GROUP)?)?;
            if let Some(Ok(kept)) = kept
                && kept.last_log_id >= meta.last_log_id
            {
                return Ok(());
            }
            transaction.delete_table(STATE)?;
            let mut state = transaction.open_table(STATE)?;
            file.rewind().map_err(redb::Error::Io)?;
            let mut pieces = BufReader::new(&file);
            let mut number = 0;
            while let Some(piece) = next_piece(&mut pieces).map_err(redb::Error::Io)? {
                state.insert(number, piece.as_slice())?;
                number += 1;
            }
            drop(state);
            let head = wire::state_head(meta).encode_to_vec();
            log::put(transaction, HEAD, &head)?;
            if follow {
                let members = wire::stored_members(&meta.last_membership).encode_to_vec();
                log::put(transaction, MEMBERSHIP, &members)?;
                log::applied(transaction, upto)?;
                log::purge(transaction, upto)?;
            }
            Ok(())
        })
    }

    /// The state that it keeps; none before the first.
    pub(super) fn kept_state(&self) -> Result<Option<(StateMeta, StateSnapshot)>, StoreError> {
        let view = self.view()?;
        let head = || head_in(&view.open_table(GROUP)?);
        let head = head().map_err(|source| self.error(source))?;
        let meta = head
            .transpose()
            .map_err(|fault| self.damaged("group", HEAD, fault))?;
        Ok(meta.map(|meta| {
            (
                meta,
                StateSnapshot::Sealed(SealedSnapshot::Stored(Box::new(view))),
            )
        }))
    }

    /// Whether the log has become long since the state that it keeps.
    pub fn wants_state(&self) -> Result<bool, StoreError> {
        if !self.is_arbiters() {
            return Ok(false);
        }
        let (applied, _) = self.applied()?;
        let kept = self.kept_state()?.and_then(|(meta, _)| meta.last_log_id);
        let both = applied.zip(kept);
        Ok(both.is_some_and(|(now, then)| now.index > then.index + LONG))
    }
}
