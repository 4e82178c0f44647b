//! The manager's state on disk.

pub mod directory;
mod lease;
pub mod pending;
pub mod rollback;
pub mod selectors;
#[cfg(test)]
mod tests;

use dsi_api::v1;

use self::rollback::StoredRollback;
use crate::peers::StoredPeers;

/// What was on the disk when the manager started.
#[derive(Debug, Default)]
pub struct Stored {
    /// All changes of the policy signer set.
    pub signers: v1::SignerChanges,
    /// The last good policy.
    pub policy: Option<v1::PolicyBundle>,
    /// The node map and the label keys.
    pub peers: StoredPeers,
    /// Audit events that no server had acknowledged.
    pub audit: v1::AuditBatch,
    /// The rollback policy of an unconfirmed policy.
    pub trial: Option<StoredRollback>,
}
