//! A machine's life as a node: its join, its certificate, its connections to servers and managers, its boot, and its leaving.

pub mod autojoin;
pub mod boot;
pub mod boot_guard;
pub(crate) mod cluster;
pub mod identity;
pub mod leave;
