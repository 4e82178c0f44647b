//! The manager's state on disk.

pub mod directory;
pub mod pending;
pub mod rollback;
pub mod selectors;
