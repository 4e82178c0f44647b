//! When a node without a server will reject all other nodes. The manager notes it for `dsictl doctor`.

use dsi_storage::files::{self, FileError};

use super::directory::Directory;

const FILE: &str = "lease-ends";

impl Directory {
    /// When the node rejects, or began to reject, all other nodes, in seconds since 1970. `None` if it has a server.
    pub fn lease_ends(&self) -> Option<i64> {
        let bytes = files::read(&self.path().join(FILE), 32).ok()?;
        str::from_utf8(&bytes).ok()?.trim().parse().ok()
    }

    pub(crate) fn note_lease(&self, ends: Option<i64>) -> Result<(), FileError> {
        let path = self.path().join(FILE);
        match ends {
            Some(ends) => files::write_public(&path, format!("{ends}\n").as_bytes()),
            None => files::remove(&path),
        }
    }
}
