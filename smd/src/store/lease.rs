//! When a node without a server will reject all other nodes. The manager notes it for `dsictl doctor`.

use dsi_node::files::LEASE;
use dsi_storage::files::{self, FileError};

use super::directory::Directory;

impl Directory {
    pub(crate) fn note_lease(&self, ends: Option<i64>) -> Result<(), FileError> {
        let path = self.path().join(LEASE);
        match ends {
            Some(ends) => files::write_public(&path, format!("{ends}\n").as_bytes()),
            None => files::remove(&path),
        }
    }
}
