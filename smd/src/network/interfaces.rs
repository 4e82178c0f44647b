//! Follows this node's interfaces: reports their addresses to the server, and loads its private networks into the module.

mod classify;
pub(crate) mod rtnetlink;
mod watcher;

pub(crate) use self::watcher::{AddressChange, Watcher};
