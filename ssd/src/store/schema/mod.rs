//! The layout of the database, which the file and snapshots share.

pub mod deltas;
pub mod network;
pub mod records;
pub mod tables;
