//! A database file in memory. After a simulated power failure, unsynced writes are present, absent or partial, as on a
//! disk.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

/// How many bytes a disk writes atomically.
const SECTOR: usize = 512;

/// A file in memory. Its clones share the content.
#[derive(Clone, Debug)]
pub struct MemoryFile(Arc<Mutex<Content>>);

#[derive(Debug)]
struct Content {
    now: Vec<u8>,
    synced: Vec<u8>,
    /// The writes since the last sync, in order.
    since: Vec<Write>,
}

#[derive(Clone, Debug)]
enum Write {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

impl Write {
    fn put(&self, file: &mut Vec<u8>) {
        match self {
            Self::Length(length) => file.resize(*length, 0),
            Self::Bytes(at, bytes) => {
                let end = at + bytes.len();
                file.resize(file.len().max(end), 0);
                file[*at..end].copy_from_slice(bytes);
            }
        }
    }
}

impl MemoryFile {
    /// A file with this content, fully synced.
    pub fn new(content: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(Content {
            now: content.clone(),
            synced: content,
            since: Vec::new(),
        })))
    }

    /// A new file with the content that survives a power failure. Later writes to this file do not affect it.
    pub fn after_power_loss(&self, random: &mut fastrand::Rng) -> Self {
        let content = self.0.lock();
        let mut file = content.synced.clone();
        for write in &content.since {
            match (write, random.u8(..4)) {
                (_, 0) => {}
                (Write::Bytes(at, bytes), 1) => {
                    let whole = random.usize(..=bytes.len()) / SECTOR * SECTOR;
                    Write::Bytes(*at, bytes[..whole].to_vec()).put(&mut file);
                }
                (write, _) => write.put(&mut file),
            }
        }
        Self::new(file)
    }

    fn change(&self, write: Write) {
        let mut content = self.0.lock();
        write.put(&mut content.now);
        content.since.push(write);
    }
}

fn place(at: u64) -> io::Result<usize> {
    usize::try_from(at).map_err(io::Error::other)
}

impl StorageBackend for MemoryFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().now.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let at = place(offset)?;
        let content = self.0.lock();
        let bytes = content.now.get(at..at + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.change(Write::Length(place(len)?));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut content = self.0.lock();
        let content = &mut *content;
        for write in content.since.drain(..) {
            write.put(&mut content.synced);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(Write::Bytes(place(offset)?, data.to_vec()));
        Ok(())
    }
}
