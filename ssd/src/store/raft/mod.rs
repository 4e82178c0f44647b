//! Replication with openraft: the group, its voters, and the traffic between servers.

#![expect(clippy::result_large_err, reason = "the errors are those of openraft")]

mod deltas;
pub mod election;
pub mod fence;
pub mod group;
pub mod handover;
mod membership;
pub mod network;
pub mod pings;
pub mod service;
pub mod storage;
mod thread;
pub mod transfer;
