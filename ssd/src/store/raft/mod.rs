//! Replication with openraft: the group, its voters, and the traffic between servers.

mod deltas;
pub mod election;
pub mod group;
pub mod handover;
mod membership;
pub mod network;
pub(super) mod old_leader;
pub mod pings;
pub mod service;
pub mod storage;
mod thread;
pub mod transfer;
pub mod writes;
