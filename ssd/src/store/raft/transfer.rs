//! Sends and receives a snapshot in pieces. To and from an arbiter, the pieces are encrypted.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};

use dsi_storage::seal::Seal;
use uuid::Uuid;

use crate::error::StoreError;
use crate::store::disk::Disk;
use crate::store::log::sealing::{Pieces, UnsealError};
use crate::store::log::types::{Snapshot, StateMeta};
use crate::store::snapshot::format::ImageError;

/// Why a snapshot transfer was rejected.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The snapshot is invalid.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The snapshot from an arbiter is not the one that the servers gave it.
    #[error(transparent)]
    Kept(#[from] UnsealError),
    /// The temporary file for the received snapshot cannot be created.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The temporary file for the received snapshot cannot be written.
    #[error(transparent)]
    Write(#[from] io::Error),
}

/// Gives a snapshot for an arbiter a unique id, so that pieces of two snapshots can never be combined.
pub fn name_for_arbiter(meta: &mut StateMeta) {
    meta.snapshot_id = format!("{} {}", meta.snapshot_id, Uuid::new_v4());
}

/// Passes a snapshot to `take` in pieces, until `take` returns false. With a `seal`, the pieces are encrypted.
pub fn send(
    snapshot: &Snapshot,
    seal: Option<&Seal>,
    mut take: impl FnMut(Vec<u8>) -> bool,
) -> Result<(), redb::Error> {
    let Some(seal) = seal else {
        return snapshot.state.send(take);
    };
    let mut pieces = Pieces::new(seal, &snapshot.meta.snapshot_id);
    match take(pieces.close_head(&snapshot.meta)) {
        true => snapshot.state.send(|bytes| take(pieces.close(&bytes))),
        false => Err(redb::Error::Io(io::ErrorKind::BrokenPipe.into())),
    }
}

/// A snapshot that is being received.
pub struct SnapshotReceiver<'a> {
    disk: &'a Disk,
    meta: StateMeta,
    file: BufWriter<File>,
    /// Decrypts the snapshot's pieces, if the sender is an arbiter.
    sealed: Option<Pieces<'a>>,
    begun: bool,
}

impl<'a> SnapshotReceiver<'a> {
    /// Starts to receive a snapshot with the metadata that its sender states. A `seal` means that the sender is an
    /// arbiter.
    ///
    /// # Errors
    /// The temporary file cannot be created.
    pub fn new(
        disk: &'a Disk,
        meta: StateMeta,
        seal: Option<&'a Seal>,
    ) -> Result<Self, TransferError> {
        Ok(Self {
            disk,
            file: BufWriter::new(disk.scratch()?),
            sealed: seal.map(|seal| Pieces::new(seal, &meta.snapshot_id)),
            meta,
            begun: false,
        })
    }

    /// Adds the next piece of the snapshot.
    ///
    /// # Errors
    /// An arbiter sent a piece other than the one it was given, or the temporary file cannot be written.
    pub fn take(&mut self, piece: Vec<u8>) -> Result<(), TransferError> {
        let first = !std::mem::replace(&mut self.begun, true);
        if self.disk.is_arbiters() {
            let length = u32::try_from(piece.len()).map_err(io::Error::other)?;
            self.file.write_all(&length.to_le_bytes())?;
            return Ok(self.file.write_all(&piece)?);
        }
        match &mut self.sealed {
            None => self.file.write_all(&piece)?,
            Some(pieces) if first => self.meta = pieces.open_head(piece)?,
            Some(pieces) => self.file.write_all(&pieces.open(piece)?)?,
        }
        Ok(())
    }

    /// Finishes the transfer and returns the snapshot, without changing the store.
    ///
    /// # Errors
    /// The snapshot is incomplete or invalid.
    pub fn end(self) -> Result<Snapshot, TransferError> {
        let file = self
            .file
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?;
        Ok(Snapshot {
            meta: self.meta,
            state: self.disk.received(file)?,
        })
    }
}
