//! Replication with openraft: the group, its voters, and the traffic between servers.

mod deltas;
pub mod group;
pub mod handover;
mod membership;
pub mod network;
pub mod service;
pub mod storage;
pub mod transfer;
