//! An encrypted snapshot, which an arbiter stores and sends without being able to read it.

use std::fs::File;
use std::io::{self, Read as _};

use redb::{ReadTransaction, ReadableTable as _, TableDefinition};

/// The table that holds the pieces of an arbiter's encrypted snapshot.
pub(crate) const STATE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("sealed-state");

/// An encrypted snapshot, as an arbiter holds it.
pub enum SealedSnapshot {
    /// Stored in the arbiter's database.
    Stored(Box<ReadTransaction>),
    /// Received into a file, in which each piece is prefixed with its length.
    Received(File),
}

impl SealedSnapshot {
    /// Passes the snapshot's pieces to `take`, until `take` returns false.
    pub fn send(&self, mut take: impl FnMut(Vec<u8>) -> bool) -> Result<(), redb::Error> {
        let Self::Stored(transaction) = self else {
            return Ok(());
        };
        for row in transaction.open_table(STATE)?.iter()? {
            if !take(row?.1.value().to_vec()) {
                return Err(redb::Error::Io(io::ErrorKind::BrokenPipe.into()));
            }
        }
        Ok(())
    }
}

/// The next piece of a received snapshot; none at its end.
pub(crate) fn next_piece(from: &mut impl io::Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match from.read_exact(&mut length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        other => other?,
    }
    let mut piece = Vec::new();
    let length = u32::from_le_bytes(length).into();
    from.take(length).read_to_end(&mut piece)?;
    Ok(Some(piece))
}
