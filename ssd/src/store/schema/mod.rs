//! The layout of the database, which the file and snapshots share.

pub mod deltas;
pub(crate) mod identities;
pub mod network;
pub mod records;
pub mod tables;
