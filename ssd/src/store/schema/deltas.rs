//! Rows of the table of policy deltas. Storing the first row raises the store's format version.

use dsi_api::v1::PolicyDelta;
use prost::Message as _;
use redb::WriteTransaction;

use super::tables::{self, DELTAS};
use crate::state::format;

/// Stores an encoded policy delta. Releases without deltas refuse the database file from then on.
pub(crate) fn put_delta(
    to: &WriteTransaction,
    version: u64,
    delta: &[u8],
) -> Result<(), redb::Error> {
    to.open_table(DELTAS)?.insert(version, delta)?;
    tables::raise_format(to, format::DELTAS)
}

/// Decodes a policy delta; none unless it produces this policy version from an earlier one.
pub(crate) fn delta_to(version: u64, bytes: &[u8]) -> Option<PolicyDelta> {
    let delta = PolicyDelta::decode(bytes).ok()?;
    (delta.version == version && delta.base_version < version).then_some(delta)
}
