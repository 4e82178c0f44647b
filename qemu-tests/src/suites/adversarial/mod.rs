//! Suites in which a local user or a network peer attacks a node.

pub mod attack;
pub mod escape;
pub mod forgery;
pub mod memory;
