//! One-off operations on a server's directory.

pub mod backup;
pub mod join;
pub mod recover;
pub mod renew_administrator;
