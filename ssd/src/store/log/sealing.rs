//! Encrypts what servers give an arbiter, and decrypts what it returns. Each log entry and each piece of a snapshot is
//! bound to its position, so an arbiter cannot read, change or reorder them.
//!
//! An arbiter that leads writes one blank entry of its own. It is the only entry that is accepted unencrypted.

use dsi_api::peers::{self, InstallHead};
use dsi_storage::seal::{self, Seal};
use openraft::EntryPayload;
use prost::Message as _;

use super::types::{Entry, LogId, StateMeta};
use super::wire::{self, WireError};
use crate::state::servers::ServerId;

/// Why data from an arbiter is not what the servers gave it.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    /// The data fails authenticated decryption.
    #[error("data from the arbiter failed verification: {0}")]
    Unsealed(#[from] seal::UnsealError),
    /// The Raft log entry is unencrypted, and is not the arbiter's own blank entry.
    #[error("the arbiter sent entry {0}, which no server sealed")]
    Own(LogId),
    /// The data was decrypted, but cannot be decoded.
    #[error("this release cannot decode the data from the arbiter: {0}")]
    Wire(#[from] WireError),
}

/// The position that encryption binds a Raft log entry to: its own id and the previous entry's, so that entries cannot
/// be reordered.
fn place(previous: Option<&LogId>, at: &LogId) -> Vec<u8> {
    let words = |id: &LogId| [id.leader_id.term, id.leader_id.node_id, id.index];
    let ids = previous.into_iter().chain([at]);
    let words = ids.flat_map(words).flat_map(u64::to_le_bytes);
    b"entry".iter().copied().chain(words).collect()
}

/// Encrypts the Raft log entries that follow `previous`, for an arbiter.
pub fn close(seal: &Seal, mut previous: Option<LogId>, entries: &[Entry]) -> Vec<Entry> {
    let close = |entry: &Entry| {
        let place = place(previous.replace(entry.log_id).as_ref(), &entry.log_id);
        let bytes = wire::entry_to_wire(entry).encode_to_vec();
        Entry {
            log_id: entry.log_id,
            payload: match &entry.payload {
                EntryPayload::Membership(membership) => {
                    EntryPayload::Membership(membership.clone())
                }
                _ => EntryPayload::Blank,
            },
            sealed: seal.close(&place, &bytes),
        }
    };
    entries.iter().map(close).collect()
}

/// Decrypts the Raft log entries that follow `previous`, as received from this arbiter.
///
/// # Errors
/// The arbiter sent something other than what it was given.
pub fn open(
    seal: &Seal,
    arbiter: ServerId,
    mut previous: Option<LogId>,
    entries: Vec<Entry>,
) -> Result<Vec<Entry>, UnsealError> {
    let open = |entry: Entry| {
        let at = entry.log_id;
        let before = previous.replace(at);
        if entry.sealed.is_empty() {
            let follows = at.index == before.map_or(0, |before| before.index + 1);
            let is_own = at.leader_id.node_id == arbiter;
            return match entry.payload {
                EntryPayload::Blank if is_own && follows => Ok(entry),
                _ => Err(UnsealError::Own(at)),
            };
        }
        let bytes = seal.open(&place(before.as_ref(), &at), entry.sealed)?;
        let entry = peers::Entry::decode(bytes.as_slice()).map_err(WireError::from)?;
        Ok(wire::entry_from_wire(entry)?)
    };
    entries.into_iter().map(open).collect()
}

/// Encrypts or decrypts the pieces of one snapshot, in order.
pub struct Pieces<'a> {
    seal: &'a Seal,
    state: String,
    next: u64,
}

impl<'a> Pieces<'a> {
    /// Starts at the first piece of the snapshot with this id.
    pub fn new(seal: &'a Seal, state: &str) -> Self {
        Self {
            seal,
            state: state.to_owned(),
            next: 0,
        }
    }

    fn place(&mut self) -> Vec<u8> {
        let number = self.next.to_le_bytes();
        self.next += 1;
        [b"state", &number[..], self.state.as_bytes()].concat()
    }

    /// Encrypts the next piece of the snapshot for an arbiter.
    pub fn close(&mut self, bytes: &[u8]) -> Vec<u8> {
        let place = self.place();
        self.seal.close(&place, bytes)
    }

    /// Decrypts the next piece from an arbiter.
    ///
    /// # Errors
    /// The piece was modified, or belongs to another position or snapshot.
    pub fn open(&mut self, sealed: Vec<u8>) -> Result<Vec<u8>, UnsealError> {
        let place = self.place();
        Ok(self.seal.open(&place, sealed)?)
    }

    /// Encrypts the snapshot's metadata as the first piece, because an arbiter could forge the unencrypted copy.
    pub fn close_head(&mut self, meta: &StateMeta) -> Vec<u8> {
        let head = wire::state_head(meta).encode_to_vec();
        self.close(&head)
    }

    /// Decrypts the snapshot's metadata from an arbiter's first piece.
    ///
    /// # Errors
    /// The piece is not the encrypted metadata of this snapshot.
    pub fn open_head(&mut self, sealed: Vec<u8>) -> Result<StateMeta, UnsealError> {
        let head = self.open(sealed)?;
        let head = InstallHead::decode(head.as_slice()).map_err(WireError::from)?;
        Ok(wire::state_meta(head)?)
    }
}

#[cfg(test)]
mod tests {
    use dsi_pki::PrivateKey;
    use uuid::Uuid;

    use super::*;
    use crate::store::log::types::{LeaderId, Membership, Proposal, StoredMembership};

    const ARBITER: ServerId = 3;

    fn at(term: u64, server: ServerId, index: u64) -> LogId {
        LogId::new(
            LeaderId {
                term,
                node_id: server,
            },
            index,
        )
    }

    fn part(at: LogId, text: &str) -> Entry {
        let bytes = text.into();
        let part = Proposal::Part { number: 7, bytes };
        Entry::new(at, EntryPayload::Normal(part))
    }

    fn seal() -> Seal {
        Seal::new(&PrivateKey::generate().unwrap(), Uuid::from_u128(7))
    }

    /// The entries in their wire encoding.
    fn bytes(entries: &[Entry]) -> Vec<Vec<u8>> {
        let wire = entries.iter().map(wire::entry_to_wire);
        wire.map(|entry| entry.encode_to_vec()).collect()
    }

    #[test]
    fn arbiter_cannot_forge_skip_or_reorder_the_entries_it_forwards() {
        let seal = seal();
        let before = Some(at(1, 1, 4));
        let membership = Membership::new_with_defaults(vec![[1, 2, ARBITER].into()], []);
        let given = [
            part(at(1, 1, 5), "one"),
            Entry::new(at(2, 2, 6), EntryPayload::Blank),
            Entry::new(at(2, 2, 7), EntryPayload::Membership(membership)),
            part(at(2, 2, 8), "four"),
        ];
        let kept = close(&seal, before, &given);
        assert!(matches!(kept[2].payload, EntryPayload::Membership(_)));
        let open = |before, entries: &[&Entry]| {
            let entries = entries.iter().map(|&entry| entry.clone()).collect();
            open(&seal, ARBITER, before, entries)
        };
        let [one, two, three, four] = kept.as_slice() else {
            panic!("as many as there were")
        };
        let opened = open(before, &[one, two, three, four]).unwrap();
        assert_eq!(bytes(&opened), bytes(&given));
        let opened = open(Some(two.log_id), &[three]).unwrap();
        assert_eq!(bytes(&opened), bytes(&given[2..3]), "some of them");

        // An entry is left out, repeated, or moved to another entry's position.
        let moved = Entry {
            log_id: two.log_id,
            ..one.clone()
        };
        for wrong in [&[one, three][..], &[one, one], &[one, &moved], &[two]] {
            let refused = open(before, wrong);
            assert!(
                matches!(refused, Err(UnsealError::Unsealed(_))),
                "{wrong:?}"
            );
        }
        // The arbiter can forge an entry's unencrypted payload, so only the encrypted one counts.
        let forged = Entry {
            payload: EntryPayload::Membership(Membership::new_with_defaults(
                vec![[ARBITER].into()],
                [],
            )),
            ..three.clone()
        };
        let opened = open(Some(two.log_id), &[&forged]).unwrap();
        assert_eq!(bytes(&opened), bytes(&given[2..3]));
    }

    #[test]
    fn only_an_arbiters_own_blank_entry_is_accepted_unencrypted() {
        let seal = seal();
        let before = Some(at(1, 1, 4));
        let leads = Entry::new(at(2, ARBITER, 5), EntryPayload::Blank);
        assert!(open(&seal, ARBITER, before, vec![leads.clone()]).is_ok());
        let membership = Membership::new_with_defaults(vec![[ARBITER].into()], []);
        for wrong in [
            part(at(2, ARBITER, 5), "a command"),
            Entry::new(at(2, ARBITER, 5), EntryPayload::Membership(membership)),
            // Two blank entries that the arbiter forges: one in a server's name, and one that leaves a gap in the log.
            Entry::new(at(2, 1, 5), EntryPayload::Blank),
            Entry::new(at(2, ARBITER, 6), EntryPayload::Blank),
        ] {
            let refused = open(&seal, ARBITER, before, vec![wrong]);
            assert!(matches!(refused, Err(UnsealError::Own(_))), "{refused:?}");
        }
        // A server's next entry is encrypted with the arbiter's blank entry as its predecessor.
        let next = part(at(3, 1, 6), "next");
        let kept = close(&seal, Some(leads.log_id), std::slice::from_ref(&next));
        let opened = open(&seal, ARBITER, before, [vec![leads], kept].concat());
        assert_eq!(bytes(&opened.unwrap()[1..]), bytes(&[next]));
    }

    #[test]
    fn snapshot_pieces_must_be_in_order_and_from_one_snapshot() {
        let seal = seal();
        let meta = |id: &str| StateMeta {
            last_log_id: Some(at(1, 1, 4)),
            last_membership: StoredMembership::default(),
            snapshot_id: id.into(),
        };
        let sealed = |id: &str| {
            let mut pieces = Pieces::new(&seal, id);
            let head = pieces.close_head(&meta(id));
            [head, pieces.close(b"one"), pieces.close(b"two")]
        };
        let [head, one, two] = sealed("a");
        let mut pieces = Pieces::new(&seal, "a");
        assert_eq!(pieces.open_head(head.clone()).unwrap(), meta("a"));
        assert_eq!(pieces.open(one.clone()).unwrap(), b"one");
        assert_eq!(pieces.open(two.clone()).unwrap(), b"two");
        let [_, of_another, _] = sealed("b");
        for wrong in [two, head.clone(), of_another] {
            let mut pieces = Pieces::new(&seal, "a");
            pieces.open_head(head.clone()).unwrap();
            assert!(pieces.open(wrong).is_err());
        }
    }
}
