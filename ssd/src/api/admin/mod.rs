//! The `Admin` gRPC service, with one module for each resource.

mod administrators;
mod apply;
mod audit;
mod blocking;
mod cluster;
mod defaults;
mod encryption;
mod keys;
mod network;
mod nodes;
mod paths;
mod policies;
mod progress;
mod quarantine;
mod roots;
mod rpc;
mod servers;
pub mod service;
mod signers;
mod tokens;
mod zone_quarantine;

pub(super) use tokens::life_of_token;
